package schedule

import (
	"cmp"
	"math"
	"slices"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// Where an engine's concurrency is neither configured nor reported, the scheduler learns it for each model. This file decides how many
// requests an engine gets at once. It uses these terms:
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
//     see firstToken, judgeTrial and stopTrials.
//  3. A proof takes long if prompts are long or responses are not streamed. If a wrong guess would cost little, the requests in flight
//     double without a proof: see planGrowth.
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

	// growthEvery is the time between two doublings without a proof.
	growthEvery = 250 * time.Millisecond
	// maxGrowth is the greatest number of requests that an engine gets without a proof.
	maxGrowth = 256
	// maxGrowthFactor bounds that number for an engine that may have few slots, as a multiple of its limit.
	maxGrowthFactor = 32
	// maxGrowthWait bounds the work that such engines get without a proof, for all holders of a model together.
	maxGrowthWait = 2 * time.Minute
	// maxSharedGrowth bounds that number for an Ollama whose model other engines hold too.
	maxSharedGrowth = 4 * fewSlots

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
		stats.stopTimers()
		stats.capacity = capacity{limit: 1, trialBackoff: firstBackoff}
	}
}

// raiseLimit records a proof that the engine has served so many requests at once. If the limit rises, trials start afresh.
func (s *Scheduler) raiseLimit(engine *engineState, stats *modelStats, served int, now time.Time) {
	if served <= stats.limit || stats.reported {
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

// planGrowth is called when a trial is sent. It sets a timer that doubles the requests in flight without a proof, up to growthCeiling.
func (s *Scheduler) planGrowth(round *round, o *offer) {
	engine := o.state
	stats := o.stats
	if stats.growthPlanned || stats.reported || stats.trialsWereStopped() {
		return
	}

	holders := len(round.view.Holders(stats.name))
	queues := o.Engine.Can().Queues
	ceiling := s.growthCeiling(stats, holders, queues)
	if stats.maxInFlight() >= ceiling {
		return
	}

	stats.growthPlanned = true
	s.after(stats, growthEvery, func(now time.Time) {
		stats.growthPlanned = false
		provesSoon := stats.silence > 0 && stats.silence < growthEvery
		if queues && provesSoon {
			return
		}
		s.growConcurrency(engine, stats, ceiling, now)
	})
}

// growthCeiling returns how many requests an engine may get without a proof, or 0 if it must prove each step. Too many have a cost:
// requests that wait inside an engine cannot move to another one, and are not served in a fair order.
//
// holders is the number of engines that have the model. queues is true for an engine such as Ollama, which has one slot unless
// its owner configures more. The other engines are built for many requests.
func (s *Scheduler) growthCeiling(stats *modelStats, holders int, queues bool) int {
	onlyHolder := holders == 1
	builtForMany := !queues
	provenParallel := stats.limit > 1
	switch {
	case onlyHolder && builtForMany:
		return maxGrowth
	case !provenParallel:
		return 0
	case onlyHolder || builtForMany:
		// If there are no more slots than the limit, the requests run in batches, and the last batch waits for all the others.
		batchTime := max(cmp.Or(stats.silence, stats.loadSilence), time.Nanosecond)
		batches := int(maxGrowthWait/batchTime) / max(holders, 1)
		return min(maxGrowth, stats.limit*min(batches, maxGrowthFactor))
	default:
		// The engine is an Ollama, and one of several holders.
		shareOfQueue := len(s.queue.waiters) / max(holders, 1)
		return min(maxSharedGrowth, shareOfQueue)
	}
}

// growConcurrency doubles maxInFlight, up to ceiling, if most of it is in use and no request seems to wait inside the engine.
func (s *Scheduler) growConcurrency(engine *engineState, stats *modelStats, ceiling int, now time.Time) {
	mostlyUsed := stats.busy > max(stats.limit, stats.maxInFlight()*3/4)
	if !mostlyUsed || stats.reported {
		return
	}
	if stats.trialsWereStopped() || engine.trialIsOverdue(stats, now) {
		return
	}

	doubled := min(2*stats.maxInFlight(), ceiling)
	stats.extra = max(stats.extra, doubled-stats.limit)
	s.announceMoreSlots(engine)
}

// trialIsOverdue reports whether a trial has been silent for clearly longer than the requests that have a slot.
func (engine *engineState) trialIsOverdue(stats *modelStats, now time.Time) bool {
	const slack = 100 * time.Millisecond

	usual := stats.silence
	var longestTrial time.Duration
	for _, a := range engine.running {
		if a.stats != stats || !a.beganAt.IsZero() {
			continue
		}
		silentFor := now.Sub(a.sentAt)
		if a.isBeyondLimit() {
			longestTrial = max(longestTrial, silentFor)
		} else {
			usual = max(usual, silentFor)
		}
	}

	return longestTrial > usual*5/4+slack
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

// firstToken records the first token of a stream. If the token came late, and only after another response had ended, the request
// has waited for the slot of that response, so trials stop.
func (s *Scheduler) firstToken(a *attempt, now time.Time) {
	// A request that got its slot at the end of another one needs at least this share of its expected prefill time from then on.
	const leastPrefillShare = 0.8

	a.engine.addRequestSeconds(now)
	a.beganAt = now
	a.secondsAtBegin = a.engine.requestSeconds
	a.stats.breaker.began(now)

	usual := a.learnSilence(0, now)
	followsAnEnd := a.sawAnotherEnd() && now.Sub(a.firstEndAt).Seconds() >= leastPrefillShare*a.expectedPrefill
	if followsAnEnd && a.beganLate(usual) {
		a.stopTrials(0, now)
	}

	a.checkLimit(now)
	s.planCount(a.engine, a.stats, a.stats.confirmTime())
}

// checkLimit lowers a small limit if a request within it has waited for seconds, and has begun just after another one ended. A limit
// that is too high costs little throughput, but no background job is paused for a slot that does not exist.
func (a *attempt) checkLimit(began time.Time) {
	stats := a.stats
	isWithinLimit := a.modelRequestsAtSend > 1 && !a.isBeyondLimit()
	isOwnLimit := !stats.reported && a.soleGateway && stats.limit <= fewSlots
	if !isWithinLimit || !isOwnLimit || !a.sawAnotherEnd() {
		return
	}

	// The time after the other request's end allows for a load, because the engine may have unloaded the model in between.
	needs := a.longestSilence()
	waitedLong := a.firstEndAt.Sub(a.sentAt).Seconds() > 2*needs
	followedAtOnce := began.Sub(a.firstEndAt).Abs().Seconds() < needs+2*stats.loadTime
	if waitedLong && followedAtOnce {
		stats.limit = a.modelRequestsAtSend - 1
		stats.extra = 0
		a.lackedSlot = true
	}
}

// longestSilence returns the most seconds that the request needs for its first token once it has a slot.
func (a *attempt) longestSilence() float64 { return 2*a.expectedPrefill + 1 }

// sawAnotherEnd reports whether another request at the engine has ended, and so freed a slot, since this one was sent.
func (a *attempt) sawAnotherEnd() bool { return !a.firstEndAt.IsZero() }

// beganLate reports whether the first token took clearly longer than expected. usual is the silence of the fastest similar response,
// or 0 if none has been timed.
func (a *attempt) beganLate(usual time.Duration) bool {
	stats := a.stats
	took := a.beganAt.Sub(a.sentAt).Seconds()
	if usual > 0 {
		alone := max(a.expectedPrefill, usual.Seconds())
		slowdown := math.Sqrt(float64(a.modelRequestsAtSend)) // concurrent requests slow each other down
		return took > 2*alone*slowdown+lateAfter
	}

	// No similar response can be timed while trials keep the engine full. So after many fruitless trials, the comparison is with
	// the last response that did not wait, whatever its size.
	hasFewSlots := stats.limit <= fewSlots
	manyFruitlessTrials := stats.fruitless > 2*fewSlots
	seemsFull := hasFewSlots && manyFruitlessTrials
	if !seemsFull || stats.silence <= 0 {
		return false
	}
	alone := max(a.expectedPrefill, stats.silence.Seconds())
	return took > 2*alone+lateAfter
}

// learnSlots learns from a complete response how many requests the engine takes. It may raise the limit, halve it, or stop the trials.
func (s *Scheduler) learnSlots(a *attempt, outcome cluster.Outcome, now time.Time) {
	// The limit is halved after more unproven responses than this number plus twice the limit.
	const unprovenAllowance = 8

	// For a stream, firstToken has done these two steps.
	stats := a.stats
	isStream := !a.beganAt.IsZero()
	if !isStream {
		a.learnSilence(outcome.OutputTokens, now)
	}
	if !isStream && outcome.OutputTokens > 0 {
		// The generation's start is estimated as if all requests had shared the engine.
		generationSeconds := float64(outcome.OutputTokens*a.modelRequestsAtSend) * a.expected.tokenGap
		generation := time.Duration(generationSeconds * float64(time.Second))
		a.checkLimit(now.Add(-generation))
	}

	oldLimit := stats.limit
	a.learnQuick(now)
	tooShortToProve := now.Sub(a.sentAt) < reorderTime
	if stats.reported || tooShortToProve || a.lackedSlot {
		return
	}

	// learnOverlap may raise the limit, so the response is judged by the old one.
	served := s.learnOverlap(a, outcome, now)
	tookLastSlot := a.modelRequestsAtSend == oldLimit && a.soleGateway
	if served > oldLimit/2 {
		stats.unproven = 0
	} else if tookLastSlot && !a.firstSignOnTime {
		stats.unproven++
	}

	if stats.unproven > unprovenAllowance+2*oldLimit {
		stats.limit = oldLimit / 2
		stats.extra = oldLimit / 2
		stats.unproven = 0
		stats.trialAt = now
		return
	}

	provedNothing := a.isBeyondLimit() && served <= oldLimit
	// A request that was on time has not waited, and one that waited for a load says nothing about the slots.
	if provedNothing && !a.firstSignOnTime && !a.loading {
		a.judgeTrial(outcome, oldLimit, now)
	}
}

// judgeTrial decides whether trials go on after one that has ended without proving another slot.
func (a *attempt) judgeTrial(outcome cluster.Outcome, limit int, now time.Time) {
	// Trials stop when the fruitless ones exceed maxInFlight by more than this.
	const fruitlessAllowance = 4

	stats := a.stats
	if a.predatesStop() && limit <= fewSlots {
		// The pause must outlast the trials that are still inside. Only then does a request show how long it takes without a wait.
		prolong(&stats.trialAt, firstBackoff, now)
		return
	}
	if a.waitedByEngineTimes(outcome, now) {
		a.stopTrials(0, now)
		return
	}

	// Nothing shows that the trial has waited, so it only counts as fruitless. One that was just above a high limit counts little.
	couldHaveProven := float64(a.modelRequestsAtSend-limit) / float64(limit)
	stats.fruitless += min(1, couldHaveProven)
	if stats.fruitless > float64(stats.maxInFlight()+fruitlessAllowance) {
		// Stopping ends the growth without a proof, and allows as many trials as the limit, because a single one could prove even less.
		a.stopTrials(limit, now)
		if limit > fewSlots {
			// Such an engine probably has more slots than it can prove, so its trials go on without a pause.
			stats.trialAt = now
		}
	}
}

// predatesStop reports whether the request was sent before trials were last stopped.
func (a *attempt) predatesStop() bool { return a.sentAt.Before(a.stats.trialsStoppedAt) }

// waitedByEngineTimes reports whether the times that the engine gives in its response show that the request waited for a slot.
func (a *attempt) waitedByEngineTimes(outcome cluster.Outcome, now time.Time) bool {
	hasTimes := outcome.Total > 0 && outcome.Eval > 0
	if !hasTimes || !a.sawAnotherEnd() {
		return false
	}
	waited := a.reportedStart(outcome, now).Sub(a.sentAt).Seconds() - a.network
	return waited > lateAfter
}

// stopTrials pauses the trials because this one has found no slot. nextTrials is how many may run at once after the pause.
func (a *attempt) stopTrials(nextTrials int, now time.Time) {
	stats := a.stats
	if stats.reported || !a.isBeyondLimit() {
		return
	}
	if !a.soleGateway {
		// It may have waited for a request of another gateway.
		return
	}
	if a.predatesStop() {
		// Trials that waited together cause only one pause.
		return
	}

	stats.extra = nextTrials
	stats.fruitless = 0
	stats.trialsStoppedAt = now
	stats.trialAt = now.Add(stats.trialBackoff)
	stats.trialBackoff = min(2*stats.trialBackoff, maxBackoff)
}
