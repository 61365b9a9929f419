package schedule

import (
	"math"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// This file judges from a response's times whether its request has waited inside the engine. If so, trials pause or the limit falls.
// These are rules 2 and 5 of slots.go.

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
	isOwnLimit := stats.learnsLimit() && a.soleGateway && stats.limit <= fewSlots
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
	if !stats.learnsLimit() || tooShortToProve || a.lackedSlot {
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
	if !stats.learnsLimit() || !a.isBeyondLimit() {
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
