package schedule

import (
	"cmp"
	"math"
	"slices"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/dialect"
)

// This file decides whether a request wakes a sleeping node, and which one.
//
// A sleeper is a replica of the model on a node that is offline and may only be asleep. A bid is the estimate of how an engine that
// is awake would serve the request. The candidate is the sleeper that would complete the response first, including the time to wake up
// and to load the model. It is woken in three cases:
//
//  1. There is no bid.
//  2. Every bid would take much longer than the candidate, which means more than wakeGain times as long.
//  3. The request has already waited much longer than the candidate would take.
//
// The request is not bound to the node that it wakes. It takes the first good slot on any node.

const (
	// guessWake is the assumed time until a sleeping machine responds, in seconds.
	guessWake = 15.0
	// wakeGain is how many times as long a response must take without the sleeping node before that node is woken.
	// The margin is there because waking costs power, and the estimates are rough.
	wakeGain = 1.5
)

// wakeFor wakes the best of round.sleepers if the request is worth it. It returns that node, or nil.
// since is the time at which the request began to wait.
func (s *Scheduler) wakeFor(round *round, r *cluster.Claim, since time.Time, bids []bid) *cluster.Node {
	// A stalled response may yet go on, so it is not worth a wake-up.
	if len(round.sleepers) == 0 || r.HasStalled {
		return nil
	}
	noBids := len(bids) == 0
	mayWake := r.Infers || (noBids && needsModel(r))
	if !mayWake {
		return nil
	}

	if noBids {
		s.wakeUnreliable(round)
	}
	candidate, seconds := s.fastestSleeper(round, r, noBids)
	if candidate == nil {
		return nil
	}

	tolerable := wakeGain * seconds
	waitedTooLong := round.now.Sub(since).Seconds() > tolerable
	hasHealthyBid := slices.ContainsFunc(bids, func(b bid) bool { return !generatesGarbage(b.Target, r) })
	if !hasHealthyBid || allTakeLonger(bids, tolerable) || waitedTooLong {
		s.deps.Wake(candidate)
		return candidate
	}
	return nil
}

// needsModel reports whether a request that runs no inference still justifies waking a node. `ollama run` begins with a load,
// and agents count tokens before they send a prompt.
func needsModel(r *cluster.Claim) bool {
	// The extra routes are those that not every Ollama has, such as the ones that count tokens.
	isExtraRoute := dialect.RouteAt(r.Path).IsExtra()
	return r.Loads || isExtraRoute
}

// wakeUnreliable makes another attempt at the sleepers that are not Wakeable, such as those that have failed to wake before. Wakeable
// means that a request may count on the node and wait for it. No request waits for these nodes, but an attempt may still succeed.
// Deps.Wake skips a node whose owner does not allow it.
func (s *Scheduler) wakeUnreliable(round *round) {
	for _, replica := range round.sleepers {
		if !replica.Node.Wakeable() {
			s.deps.Wake(replica.Node)
		}
	}
}

// fastestSleeper returns the wakeable node that would complete the response first, and the seconds that it would need.
// The node is nil if no sleeper is wakeable. One that generates garbage counts only as a last resort.
func (s *Scheduler) fastestSleeper(round *round, r *cluster.Claim, isLastResort bool) (fastest *cluster.Node, seconds float64) {
	seconds = math.Inf(1)
	for _, replica := range round.sleepers {
		isUseless := generatesGarbage(replica.Target, r) && !isLastResort
		if !replica.Node.Wakeable() || isUseless {
			continue
		}
		takes := s.afterWaking(round, replica, r)
		if takes < seconds {
			fastest = replica.Node
			seconds = takes
		}
	}
	return fastest, seconds
}

// afterWaking estimates the seconds until a sleeping node would have woken up, loaded the model and completed the response.
func (s *Scheduler) afterWaking(round *round, replica cluster.Replica, r *cluster.Claim) float64 {
	engine := s.engineState(replica.ID())
	m := s.model(r.Key())
	b := bid{Target: replica.Target, state: engine, stats: engine.statsOf(r.Key())}
	if len(round.eligible) > 0 {
		// Assume that it runs as much of the model on the CPU as a node that is awake, so that it is not woken for a GPU that it may lack.
		// This is only a rough guess, so the first bid serves as well as any other.
		b.onCPU = round.eligible[0].onCPU
	}

	promptTokens := float64(r.PromptBytes) / cmp.Or(m.bytesPerToken, guessBytes)
	needs := work{processed: promptTokens, generated: m.expectedTokens(r)}
	loadSeconds := s.expectedLoad(b.stats, &round.peers, replica.Model.Size)

	// No speed probe can measure a node that is asleep.
	const probesAllowed = false
	expected := b.expectedSpeed(m, &round.peers, probesAllowed, round.now)
	return guessWake + loadSeconds + needs.at(expected)
}

// allTakeLonger reports whether every bid is known to take longer than the given seconds. A bid whose speed is only a guess is not
// known to be slow, unless it must wait until other models can be evicted. Penalties do not count.
func allTakeLonger(bids []bid, seconds float64) bool {
	for i := range bids {
		b := &bids[i]
		isMeasured := b.stats.tokenGap > 0
		awaitsEviction := b.blocked > 0
		known := isMeasured || awaitsEviction
		takesLonger := known && b.total()-b.penalty > seconds
		if !takesLonger {
			return false
		}
	}
	return true
}

// waking records which node is being woken for a waiting request, and the first and the last time that the request saw it asleep.
type waking struct {
	node        cluster.NodeID
	first, last time.Time
}

// note records the result of wakeFor.
func (w *waking) note(n *cluster.Node, now time.Time) {
	if n == nil {
		return
	}
	if n.ID != w.node {
		*w = waking{node: n.ID, first: now}
	}
	w.last = now
}

// asleep returns how long the request has waited for a node to wake up.
func (w *waking) asleep(n *cluster.Node) time.Duration {
	if n.ID != w.node {
		return 0
	}
	return w.last.Sub(w.first)
}

// wakeAwaited wakes the nodes that fell asleep while they were serving a request which no other node has taken over.
func (s *Scheduler) wakeAwaited() {
	for _, n := range s.deps.View().Nodes {
		for t := range n.Targets() {
			if n.Wakeable() && len(s.engineState(t.ID()).running) > 0 {
				s.deps.Wake(n)
			}
		}
	}
}
