package schedule

import (
	"cmp"
	"slices"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// If two programs loop over models that do not fit together, each of their requests evicts the other's model. So one program's request
// is held in the queue while the other program has a time slice of several requests.
//
// A request continues a streak if it arrives right after a response of the same model to the same caller. A streak counts as a loop from
// its fifth request, so that a person's question and up to three follow-ups are never held.

const (
	// unheldRequests is the number of requests of a streak that are never held.
	unheldRequests = 4
	// loopPause is the longest time between a response and the next request of its streak.
	loopPause = time.Second
	// longestHeld is the most that a held request should take until the end of its response. Many clients give up after 30 s.
	longestHeld = 25 * time.Second
	// holdsPerLoad bounds a hold by what it saves, as a multiple of the load's time.
	holdsPerLoad = 3
	// maxStreaks is the number of callers of one model above which their streaks are forgotten.
	maxStreaks = 64
)

// pausedStreak is a streak between a response and its next request.
type pausedStreak struct {
	cluster.Streak
	priority cluster.Priority
	until    time.Time // the next request must arrive before this
}

// slicing is what is known of the loops over one model in one engine.
type slicing struct {
	lastLoop     pausedStreak
	leftMemoryAt time.Time // when a View last showed that the model was gone
}

// continueStreak gives a new request the streak that has led up to it. Only one request can follow each response, so that a person does
// not inherit the streak of a script on the same machine.
func (s *Scheduler) continueStreak(r *cluster.Claim, now time.Time) {
	m := s.models[r.Key()]
	isNew := r.Purpose == cluster.ForFirstAttempt && r.Queued.IsZero()
	if m == nil || !isNew || !mayLoop(r) {
		return
	}

	if last := m.streaks[r.Caller]; now.Before(last.until) {
		r.Streak = last.Streak
	}
	delete(m.streaks, r.Caller)
}

// mayLoop reports whether a request is a client's own, leaves its model loaded for the next one, and has time to wait.
func mayLoop(r *cluster.Claim) bool {
	isOwn := r.Infers && !r.Piece && r.Gateway == ""
	managesModel := r.Loads || r.Unloads
	return isOwn && !managesModel && r.Deadline.IsZero()
}

func isInLoop(r *cluster.Claim) bool { return r.Streak.Requests >= unheldRequests }

// extendStreak records a complete response.
func (s *Scheduler) extendStreak(a *attempt, outcome cluster.Outcome, now time.Time) {
	r := a.r
	if a.synthetic || !mayLoop(r) {
		return
	}

	// It does not pay to wait about as long for the next request as a load takes.
	pause := min(loopPause, cmp.Or(duration(a.stats.loadTime/2), loopPause))
	next := pausedStreak{
		priority: r.Priority, until: now.Add(pause),
		Requests: r.Streak.Requests + 1,
		Longest:  max(r.Streak.Longest, a.timeWithoutLoad(outcome, now)),
		WasHeld:  r.WasHeld,
	}

	// A loop that has been held, and has then got no slice of its own, starts over. Somebody who cannot be held has evicted its model.
	if r.Streak.WasHeld && a.cold {
		next.Requests = 0
	}
	if isInLoop(r) {
		a.stats.lastLoop = next
	}

	m := s.model(r.Key())
	if m.streaks == nil || len(m.streaks) >= maxStreaks {
		m.streaks = map[string]pausedStreak{}
	}
	m.streaks[r.Caller] = next
}

// timeWithoutLoad returns how long the engine has worked on a response.
func (a *attempt) timeWithoutLoad(outcome cluster.Outcome, now time.Time) time.Duration {
	if reported := outcome.Prefill + outcome.Eval; reported > 0 {
		return reported
	}
	if !a.loading {
		return now.Sub(a.sentAt)
	}

	// The load began when the response of the evicted model had ended, if there was one.
	loadBegan := cmp.Or(a.firstEndAt, a.sentAt)
	return now.Sub(loadBegan) - duration(a.expectedLoad)
}

// holdFor returns how much longer a request that would load its model is held, as far as is known now. It is not held if that is 0.
func (s *Scheduler) holdFor(round *round, o *offer, r *cluster.Claim) time.Duration {
	// The victims are only a guess, so the model must have been seen to leave the memory.
	if !isInLoop(r) || !s.mayHold(round, r) || round.now.Sub(o.stats.leftMemoryAt) > 2*longestHeld {
		return 0
	}

	var rival pausedStreak
	for _, victim := range o.victims {
		if loop := victim.loop(round.now); victim != o.stats && loop.priority >= r.Priority && loop.until.After(rival.until) {
			rival = loop
		}
	}
	if !rival.until.After(round.now) {
		return 0
	}

	// After the hold, the other loop ends a response, the model is loaded, and the request is served.
	const margin = 1.2
	response := max(r.Streak.Longest.Seconds(), o.prefill+o.generation)
	afterHold := duration(margin * (rival.Longest.Seconds() + o.load + response))

	limit := min(longestHeld-afterHold, duration(holdsPerLoad*o.load))
	waited := round.now.Sub(cmp.Or(r.Since, r.Queued))
	return max(min(limit-waited, rival.until.Sub(round.now)), 0)
}

// mayHold reports whether a request has only one engine to wait for, and whether a wait can cost it nothing but time.
func (s *Scheduler) mayHold(round *round, r *cluster.Claim) bool {
	settings := s.settings.Load()
	hasAlternative := len(round.eligible) > 1 || len(round.sleepers) > 0
	mayFallBack := r.FallbackPolicy != cluster.NeverFallBack && len(round.view.InFallbacks(r.Key())) > 0
	mayTimeOut := settings.queue.Wait > 0
	costsOnlyTime := !hasAlternative && !mayFallBack && !mayTimeOut
	return settings.Slices && r.Purpose == cluster.ForFirstAttempt && costsOnlyTime
}

// loop returns the loop that uses the model, or has used it last. One whose request is running cannot end before a pause from now.
func (stats *modelStats) loop(now time.Time) pausedStreak {
	running := stats.engine.running
	i := slices.IndexFunc(running, func(a *attempt) bool { return a.stats == stats && isInLoop(a.r) })
	if i < 0 {
		return stats.lastLoop
	}
	return pausedStreak{Streak: running[i].r.Streak, priority: running[i].r.Priority, until: now.Add(loopPause)}
}
