package schedule

import (
	"cmp"
	"math"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

const (
	guessWake = 15.0 // seconds until a machine that slept answers
	// wakeGain is how many times as long a response must take without a sleeping machine. Waking costs power, and the estimates are rough.
	wakeGain = 1.5
)

// wakeFor wakes one of round.sleepers if there are no offers, or if it would complete the response much sooner. It returns that node, or nil.
// The request is not bound to that machine: it takes the first good slot.
func (s *Scheduler) wakeFor(round *round, r *cluster.Claim, since time.Time, offers []offer) *cluster.Node {
	nobody := len(offers) == 0
	if len(round.sleepers) == 0 || !r.Infers && !(nobody && needsModel(r)) {
		return nil
	}
	var best *cluster.Node
	soonest := math.Inf(1)
	for _, replica := range round.sleepers {
		if !replica.Node.Wakeable() {
			if nobody {
				s.deps.Wake(replica.Node) // it may work this time, but nobody waits for that
			}
		} else if takes := s.afterWaking(round, replica, r); takes < soonest {
			best, soonest = replica.Node, takes
		}
	}
	worth := func(seconds float64) bool { return seconds > wakeGain*soonest }
	sooner := len(offers) > 0
	for i := range offers {
		sooner = sooner && (offers[i].stats.gap > 0 || offers[i].blocked > 0) && worth(offers[i].total()-offers[i].penalty) // a guess wakes nobody
	}
	if best == nil || !nobody && !sooner && !worth(round.now.Sub(since).Seconds()) {
		return nil
	}
	s.deps.Wake(best)
	return best
}

// waking is the node that is being woken for a waiting request, and the first and last time that the request saw it asleep.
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

// asleep returns how long the request saw a node asleep.
func (w *waking) asleep(n *cluster.Node) time.Duration {
	if n.ID != w.node {
		return 0
	}
	return w.last.Sub(w.first)
}

// needsModel reports whether a request that takes no slot is worth waking a machine. `ollama run` begins with a load,
// and agents count tokens before they send a prompt.
func needsModel(r *cluster.Claim) bool {
	return r.Loads || cluster.ModelRouteAt(r.Path).Extra
}

// afterWaking estimates the seconds until a sleeping node would have completed the response.
func (s *Scheduler) afterWaking(round *round, replica cluster.Replica, r *cluster.Claim) float64 {
	n, m := s.engineState(replica.ID()), s.model(r.Key())
	o := offer{Target: replica.Target, state: n, stats: n.statsOf(r.Key())}
	if len(round.able) > 0 { // a guess about its hardware wakes nobody
		o.onCPU = round.able[0].onCPU
	}
	needs := work{read: float64(r.PromptBytes) / cmp.Or(m.bytesPerToken, guessBytes), written: m.expectedTokens(r)}
	return guessWake + s.expectedLoad(o.stats, &round.peers, replica.Model.Size) + needs.at(o.expectedSpeed(m, &round.peers, false, round.now))
}

// wakeAwaited wakes the nodes that have fallen asleep with a request that no other node has taken over.
func (s *Scheduler) wakeAwaited() {
	for _, n := range s.deps.View().Nodes {
		for t := range n.Targets() {
			if n.Wakeable() && len(s.engineState(t.ID()).running) > 0 {
				s.deps.Wake(n)
			}
		}
	}
}
