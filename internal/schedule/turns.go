package schedule

import (
	"cmp"
	"math"
	"slices"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// If models do not fit together on the only engine that is worth using, they take turns. Ollama alone lets the loaded model work off its
// requests, because it evicts only an idle model, and sends requests for a loaded model past all others. Requests that wait in the
// gateway's queue would lose that advantage. So a request that would evict a model with work stays in the queue until that model's turn
// is over: see turnLeft. Unlike in Ollama, a turn has an end. An eviction that the scheduler does not predict waits for no turn, but
// teaches it the engine's limit: see memory_limit.go.
//
// The swap time is the time for loading both models. A job is a caller with several waiting requests for one model.

const (
	// swapsPerTurn is the length of a turn, in swap times from the model's load, or from the start of a job that found it loaded.
	swapsPerTurn = 4
	// swapsForOneRequest is the longest wait of a caller with one waiting request, such as a person.
	swapsForOneRequest = 2
	// maxMissedTurns is how often in a row a client may time out during its load, before its retry waits for no turn.
	maxMissedTurns = 3
	// longestGuess is how long a request waits for an eviction that may not be needed at all.
	longestGuess = 10 * time.Second
	// tooSlowFactor is how many times as long a response must take on another engine, for that engine to be no alternative.
	tooSlowFactor = 4
)

// takesTurns reports whether turns decide when the request may evict the offer's victims. isKept says that one of them should stay
// loaded even while it is idle, which only matters if the request has another engine.
func (s *Scheduler) takesTurns(round *round, o *offer, r *cluster.Claim, isKept bool) bool {
	if len(round.eligible) <= 1 {
		return true
	}

	// One request does not repay a swap if a slow engine has its model loaded.
	if round.peers.loaded > 0 && !s.isFromJob(r, o.state) {
		return false
	}

	hasTurn := func(victim *modelStats) bool {
		return (victim.tookFromBacklog() || s.hasBacklog(victim, r)) && o.isOnlyChoice(round, o.swapTime(victim))
	}
	return !isKept && slices.ContainsFunc(o.victims, hasTurn)
}

// isOnlyChoice reports whether all other engines are so slow that even a swap for this one request would beat them.
func (o *offer) isOnlyChoice(round *round, swap time.Duration) bool {
	request := work{processed: float64(o.promptTokens), generated: o.responseTokens}
	here := request.at(o.speed)
	tooSlow := max(tooSlowFactor*here, here+swap.Seconds())

	for i := range round.eligible {
		other := &round.eligible[i]
		if other.state != o.state && request.at(other.speed) < tooSlow {
			return false
		}
	}
	return true
}

func (o *offer) swapTime(victim *modelStats) time.Duration {
	return duration(o.load + cmp.Or(victim.loadTime, o.load))
}

// turnLeft returns the longest time for which the request may still have to wait for a victim's turn, or 0 if it may evict the victim now.
// It also plans the round in which that changes. hasEvicted says that the engine has been seen to evict a model.
func (s *Scheduler) turnLeft(round *round, o *offer, r *cluster.Claim, victim *modelStats, hasEvicted bool) time.Duration {
	if o.stats.isStarving(r, round.now) {
		return 0
	}

	now := round.now
	swap := o.swapTime(victim)
	isJob := s.isFromJob(r, o.state)
	awaitsBacklog := s.hasBacklog(victim, r)

	lasted := now.Sub(victim.loadBeganAt)
	if awaitsBacklog || victim.tookFromBacklog() {
		lasted = min(lasted, now.Sub(victim.busySince))
	}

	// A third model's wait does not start over whenever two others swap.
	waited := now.Sub(cmp.Or(r.Queued, now))
	if victim != o.stats {
		lasted = min(max(lasted, waited), now.Sub(o.stats.usedAt))
	}
	left := min(swapsPerTurn*swap-lasted, s.longestWait(r, isJob, swap)-waited)

	// The engine may have room for both models. Waiting still pays if a job waits beside a backlog, or while a victim that is known to be
	// in the way is being loaded or finishes one response after another.
	isAdvancing := now.Sub(victim.readyAt) < longestGuess || now.Sub(victim.servedAt) < longestGuess
	isJobBesideBacklog := isJob && awaitsBacklog
	gainsFromWait := isJobBesideBacklog || (hasEvicted && isAdvancing)
	if !gainsFromWait && !o.cannotFitBeside(victim, r) {
		left = min(left, longestGuess-waited)
	}

	// An idle victim keeps its turn only for the moment that its next request needs to get the slot.
	var idleLeft time.Duration
	if awaitsBacklog {
		idleLeft = slotGrace - now.Sub(victim.usedAt)
	}
	nextChange := left
	if !o.keepsRunning(victim, r) {
		nextChange = min(left, idleLeft)
	}
	if nextChange <= 0 {
		return 0
	}

	round.recheckIn = min(round.recheckIn, nextChange)
	return left
}

// isStarving reports whether the model's turns keep coming so late that the request's client times out before its first response. The next
// retry then does not wait. An earlier one would cut short the turns of a job that soon ends anyway, and make its requests time out too.
func (stats *modelStats) isStarving(r *cluster.Claim, now time.Time) bool {
	last := stats.abandonment
	return last.missedTurns >= maxMissedTurns && last.leftAt.After(stats.loadBeganAt) && last.appliesTo(r, now)
}

// cannotFitBeside reports whether the request's model and another one need more than the whole VRAM, so that the eviction is no guess.
func (o *offer) cannotFitBeside(victim *modelStats, r *cluster.Claim) bool {
	taken := victim.size
	if victim.loaded != nil {
		taken = victim.loaded.VRAM
	}

	vram := o.Machine().ForModels().Fast.Total
	isInTheWay := victim != o.stats && taken > 0
	return isInTheWay && vram > 0 && taken+o.model.VRAMNeeded(r.NumCtx) > vram
}

// tookFromBacklog reports whether a waiting request has just taken the slot of the previous one. The backlog may then be empty
// for a moment.
func (stats *modelStats) tookFromBacklog() bool {
	return stats.busy > 0 && stats.usedAt.Equal(stats.servedAt)
}

// hasBacklog reports whether requests wait for a victim as it is loaded now. Those with a lower priority than r do not count.
func (s *Scheduler) hasBacklog(victim *modelStats, r *cluster.Claim) bool {
	return slices.ContainsFunc(s.queue.waiters, func(w *waiter) bool {
		if w.kind.model != victim.name || w.r.Priority < r.Priority {
			return false
		}
		needsSameLoad := victim.name == r.Key() && w.r.Runner == r.Runner && w.r.NumCtx == r.NumCtx
		return !needsSameLoad
	})
}

// longestWait returns how long a request may wait for turns, from its arrival. A job's requests also wait for each other, so only the
// length of a turn bounds their wait. Half of a deadline or of the queue's timeout is left for the running responses and the load.
func (s *Scheduler) longestWait(r *cluster.Claim, isJob bool, swap time.Duration) time.Duration {
	longest := time.Duration(math.MaxInt64)
	if !isJob || r.Priority > cluster.Normal {
		longest = swapsForOneRequest * swap
	}
	if timeout := s.settings.Load().queue.Wait; timeout > 0 {
		longest = min(longest, timeout/2)
	}
	if !r.Deadline.IsZero() {
		longest = min(longest, r.Deadline.Sub(cmp.Or(r.Queued, r.Since))/2)
	}
	return longest
}

// isFromJob reports whether the request's caller has another waiting request for the same model, in the queue or inside the engine.
func (s *Scheduler) isFromJob(r *cluster.Claim, engine *engineState) bool {
	isQueued := func(w *waiter) bool { return isSibling(w.r, r) }
	waitsInside := func(a *attempt) bool { return a.awaitsLoad() && isSibling(a.r, r) }
	return slices.ContainsFunc(s.queue.waiters, isQueued) || slices.ContainsFunc(engine.running, waitsInside)
}

// isSibling reports whether two different requests have the same caller and model.
func isSibling(a, b *cluster.Claim) bool { return a != b && a.Caller == b.Caller && a.Key() == b.Key() }

// awaitsLoad reports whether nothing shows yet that the engine has loaded the request's model.
func (a *attempt) awaitsLoad() bool { return a.beganAt.IsZero() && a.stats.loaded == nil }
