package schedule

import (
	"slices"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// Where an engine's concurrency is neither configured nor reported, and it has no gauges (slots_gauges.go), the scheduler learns it for
// each model. This file decides how many requests such an engine gets at once. It uses these terms:
//
//   - A slot is the engine's room for one request. A request that finds no free slot waits inside the engine.
//   - The limit is the number of requests that the engine is proven to serve at once. It starts at 1. overlap.go finds the proofs.
//   - A trial is a request that is sent although the limit is reached, to find out whether there is another slot.
//   - The first sign of a response is the first token of a stream, or the end of a response that is not streamed.
//     The silence is the time from sending the request until then.
//
// The rules are:
//
//  1. When more requests than the limit are proven to have run at once, the limit rises to that number, and as many trials may run on
//     top of it. So the requests in flight double as long as the engine keeps up: see raiseLimit.
//  2. When a trial has waited inside the engine, or many trials have proven nothing, trials pause. The pause doubles each time:
//     see slots_trials.go.
//  3. A proof takes long if prompts are long or responses are not streamed. If a wrong guess would cost little, the requests in flight
//     double without a proof: see slots_growth.go.
//  4. An engine that responds within milliseconds gets more requests for as long as it stays that quick: see learnQuick.
//  5. When many responses in a row of a full engine have proven at most half of the limit, the limit is halved: see learnSlots.
//     A small limit falls at once if a request has clearly waited for its slot: see checkLimit.
//
// An engine's own node knows it best. If that node reports a limit (modelStats.reported, see report.go), this node uses it and learns
// none itself. engine_refusals.go deals with engines that refuse a request instead of queueing it.

const (
	// The pause of the trials starts at firstBackoff, and doubles up to maxBackoff.
	firstBackoff = 5 * time.Second
	maxBackoff   = 5 * time.Minute
	// fewSlots is the highest limit that counts as small. An engine with a higher one probably has more slots than it can prove,
	// so trials that merely prove nothing do not pause there.
	fewSlots = 4
	// lateAfter is how much later than expected, in seconds, a first token must come to show that the request waited.
	lateAfter = 0.25
	// loadEndsWithin is how far apart similar responses may end if they have waited for the same load of the model.
	loadEndsWithin = 300 * time.Millisecond

	// A response is quick if it takes less than quickResponse. Such a short wait inside an engine harms no client.
	quickResponse = 20 * time.Millisecond
	// If a recent response took no more than instantResponse, longer times are caused by busy CPUs.
	// A response then counts as quick up to busyResponse.
	instantResponse = 5 * time.Millisecond
	busyResponse    = 100 * time.Millisecond
	// quickLasts is how long an engine counts as quick after its last quick response. It is short, because the next requests may be long.
	quickLasts = 250 * time.Millisecond
)

// capacity is what is known about the number of requests for one model that an engine takes at once.
type capacity struct {
	limit    int // number of requests that the engine is proven or reported to serve at once
	extra    int // number of trials that may run at once; 0 also allows one
	unproven int // consecutive responses of the full engine that have proven at most half of the limit

	source     limitSource
	usualLimit int // the limit that is assumed until the gauges show one

	fruitless       float64       // number of trials that have proven nothing, each weighted by how much it could have proven
	trialAt         time.Time     // end of the pause of the trials
	trialBackoff    time.Duration // length of the next pause
	trialsStoppedAt time.Time     // when trials were last stopped; the zero time if the limit has risen since

	timers        []*time.Timer // pending calls of Scheduler.after
	growthPlanned bool          // a timer of planGrowth is pending
	silence       time.Duration // silence of the last response that did not wait for a slot
	loadSilence   time.Duration // silence of the last response that may have waited for the model to load

	quick   int       // number of requests at once to which the engine has recently responded quickly
	quickAt time.Time // end of the last quick response
	instant bool      // one of these responses took no more than instantResponse
}

// slots returns the number of requests that the engine takes without a noticeable wait.
func (c *capacity) slots(now time.Time) int {
	if c.quick > c.limit && c.isQuick(now) {
		return c.quick
	}
	return c.limit
}

// isQuick reports whether the engine has recently given a quick response.
func (c *capacity) isQuick(now time.Time) bool { return now.Sub(c.quickAt) < quickLasts }

// maxInFlight returns the greatest number of requests inside the engine, trials included.
func (c *capacity) maxInFlight() int { return c.limit + max(c.extra, 1) }

// trialsWereStopped reports whether trials have been stopped since the limit last rose.
func (c *capacity) trialsWereStopped() bool { return !c.trialsStoppedAt.IsZero() }

// mayTrial reports whether the engine may get a trial now.
func (engine *engineState) mayTrial(stats *modelStats, now time.Time) bool {
	if stats.reported {
		return stats.reportAllowsTrial || stats.extra > 0
	}
	if stats.source != byTrials {
		return engine.mayExceedLimit(stats, now)
	}

	hasForeignRequests := engine.foreign != 0
	paused := now.Before(stats.trialAt)
	if hasForeignRequests || paused {
		return false
	}

	// The request that has caused a load may be about to end. A trial would then run alone, and prove nothing.
	loadEnds := !stats.loadingSince.IsZero() && now.Sub(stats.servedAt) < loadEndsWithin
	return !loadEnds && !engine.needsSample(stats)
}

// needsSample reports whether the next trial must wait, so that an engine with a limit of 1 can become empty. Only a request that finds
// the engine empty gives a sample of how long a response takes without a wait, and back-to-back trials would keep the engine full.
func (engine *engineState) needsSample(stats *modelStats) bool {
	triesSecondSlot := stats.limit == 1 && stats.extra <= 1
	if !triesSecondSlot {
		return false
	}

	noSamples := len(stats.fastest) == 0
	// A running trial is undecided until its first token, and also after it if there is no sample to compare it with.
	isUndecidedTrial := func(a *attempt) bool {
		isTrial := a.stats == stats && a.trial
		return isTrial && (a.beganAt.IsZero() || noSamples)
	}
	return slices.ContainsFunc(engine.running, isUndecidedTrial)
}

// followRestarts forgets the limits of an engine that has restarted, because it may now have another number of slots. If a model is
// still loaded as before, it was only a proxy that closed a connection.
func (engine *engineState) followRestarts(shown cluster.Target, before map[*modelStats]*cluster.Loaded) {
	if shown.Engine == nil || shown.Engine.Restarts == engine.restarts {
		return
	}
	engine.restarts = shown.Engine.Restarts

	for _, old := range before {
		if slices.ContainsFunc(shown.Loaded, func(l cluster.Loaded) bool { return l.ExpiresAt.Equal(old.ExpiresAt) }) {
			return
		}
	}

	for _, stats := range engine.models {
		stats.forgetLimit(byTrials)
	}
}

// forgetLimit discards the limit, so that it is found again from the given source.
func (stats *modelStats) forgetLimit(source limitSource) {
	stats.stopTimers()
	stats.capacity = capacity{limit: 1, source: source, trialBackoff: firstBackoff}
}

// learnsLimit reports whether this gateway has to find the limit by trials.
func (stats *modelStats) learnsLimit() bool { return !stats.reported && stats.source == byTrials }

// raiseLimit records a proof that the engine has served so many requests at once. If the limit rises, trials start afresh.
func (s *Scheduler) raiseLimit(engine *engineState, stats *modelStats, served int, now time.Time) {
	if served <= stats.limit || !stats.learnsLimit() {
		return
	}

	// The engine may now get twice the new limit, but never fewer requests than before.
	allowed := stats.limit + stats.extra
	stats.limit = served
	stats.extra = max(served, allowed-served)

	stats.fruitless = 0
	stats.trialBackoff = firstBackoff
	stats.trialAt = now
	stats.trialsStoppedAt = time.Time{}
	s.announceMoreSlots(engine)
}

// isBeyondLimit reports whether the request was a trial, and the limit has not risen to cover it since.
func (a *attempt) isBeyondLimit() bool { return a.modelRequestsAtSend > a.stats.limit }

// after calls f after the delay d, with the lock held, and then dispatches the waiting requests.
// The call is cancelled when the engine's last request for the model ends.
func (s *Scheduler) after(stats *modelStats, d time.Duration, f func(now time.Time)) {
	var timer *time.Timer
	timer = time.AfterFunc(d, func() {
		s.mu.Lock()
		defer s.mu.Unlock()

		// The call may have been cancelled while it waited for the lock.
		i := slices.Index(stats.timers, timer)
		if i < 0 {
			return
		}
		stats.timers = slices.Delete(stats.timers, i, i+1)

		now := time.Now()
		f(now)
		s.dispatch(now)
	})
	stats.timers = append(stats.timers, timer)
}

// stopTimers cancels the pending calls of after. They can learn nothing without requests, and must not outlive their node.
func (stats *modelStats) stopTimers() {
	for _, timer := range stats.timers {
		timer.Stop()
	}
	stats.timers = nil
	stats.growthPlanned = false
	stats.countPlanned = false
}

// learnQuick adjusts capacity.quick when a response is complete: a quick response adds one request, and a slow one removes one.
// An engine that needs almost no time cannot prove its slots, because its responses do not overlap for long enough.
// But with one request at a time, it would be idle while requests and responses are in transit.
func (a *attempt) learnQuick(now time.Time) {
	stats := a.stats
	took := now.Sub(a.sentAt)
	stillInstant := stats.instant && stats.isQuick(now)
	stats.instant = took <= instantResponse || stillInstant

	slowFrom := quickResponse
	if stats.instant {
		slowFrom = busyResponse
	}
	if took >= slowFrom {
		stats.quick = max(stats.quick-1, 0)
		return
	}

	// The number grows to at most twice the requests that are in use.
	stats.quick = stats.slots(now)
	stats.quickAt = now
	if stats.quick < 2*a.modelRequestsAtSend {
		stats.quick++
	}
}
