package schedule

import (
	"cmp"
	"math"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// This file splits the time of a response into loading, waiting, prefill and generation. Ollama's own API reports these times.
// On other routes, a stream shows when generation began, and a non-streaming response shows only the sum.
//
// Speeds are kept as they would be on an otherwise idle engine, so each sample is corrected for two things. Contention is the slowdown by
// concurrent requests, and a setback is a temporary slowdown of the whole machine, as during a game.

const (
	maxTokens      = 256 << 10 // an engine that reports a longer response is not believed
	minTimedTokens = 10        // a response of at least this many tokens is long enough for its time to show the engine's speed
	smoothing      = 0.2       // the weight of a new sample in a moving average
)

// work is what an engine has done for a request.
type work struct {
	processed float64 // prompt tokens that it has processed
	generated float64 // tokens that it has generated
	took      float64 // seconds for both together
}

// at returns the seconds that the work takes at a speed.
func (w work) at(s speed) float64 { return w.processed*s.prefill + w.generated*s.tokenGap }

// learn updates speeds and lengths from a complete response.
func (s *Scheduler) learn(a *attempt, outcome cluster.Outcome, now time.Time) {
	stats := a.stats
	m := s.model(a.r.Key())
	elapsed := now.Sub(a.sentAt)
	if a.r.Loads {
		s.learnLoad(a, outcome, work{took: outcome.First.Seconds()})
		return
	}

	output := a.generation(outcome, now)
	if !a.synthetic {
		const maxAveraged = 100 // responses
		m.learnLength(a.r, outcome)
		m.responses = min(m.responses+1, maxAveraged)
		m.responseTokens += (output.generated - m.responseTokens) / m.responses
		s.passOver(a, elapsed)
	}
	if output.took > 0 {
		a.learnSpeed(output, a.meanRequests(now), now)
	}

	// After a KV cache file was restored, the time before the first token says nothing about the prefill speed.
	if outcome.Restored != nil {
		return
	}

	// The rest is learned from the work before the first byte of the response.
	first := work{processed: a.processedTokens(outcome, now), took: outcome.First.Seconds()}
	workIsKnown := stats.home.skippedGuesses >= maxSkippedGuesses || !a.hidesCacheUse(outcome, now)
	if !workIsKnown {
		stats.home.skippedGuesses++
	}
	didNotWait := a.startedAtOnce(now) && !a.loading
	engineReportsTimes := outcome.Prefill > 0 || outcome.Eval > 0
	isNonStreaming := output.took == 0
	switch {
	case engineReportsTimes:
		a.learnDelay((elapsed - outcome.Prefill - outcome.Eval).Seconds(), now)
		if workIsKnown {
			a.learnPrefill(first.processed, outcome.Prefill.Seconds())
		}
	case isNonStreaming:
		first.generated = output.generated
		first.took = elapsed.Seconds()
		if didNotWait && workIsKnown {
			a.learnSpeed(first, a.meanRequests(now), now)
		}
	case didNotWait && workIsKnown:
		a.learnFromFirstToken(first, now)
	}

	s.learnLoad(a, outcome, first)
	stats.onCPU = a.onCPU
	if output.generated >= minTimedTokens {
		s.guessCost(stats, stats.size)
	}

	stats.fitFactors(m)
	if stats.speed.isKnown() {
		stats.untriedFor = 0
	}
	s.conversations.shareSpeed(stats.home, now)
}

// learnFromFirstToken learns the prefill speed from a stream's time to first token. Time beyond twice the expected prefill of
// the whole prompt counts as a delay instead.
func (a *attempt) learnFromFirstToken(first work, now time.Time) {
	took := first.took
	longestPrefill := 2 * a.promptTokens * a.stats.measured(now).prefill * a.slowdown()
	if longestPrefill > 0 && a.r.Images == 0 {
		a.learnDelay(took-longestPrefill, now)
		took = min(took, longestPrefill)
	}
	a.learnPrefill(first.processed, took)
}

// generation returns the length of a response, and the time of its generation if that is known. An embedding counts as one token.
func (a *attempt) generation(outcome cluster.Outcome, now time.Time) work {
	tokens := float64(outcome.OutputTokens)
	switch {
	case outcome.Eval > 0 && tokens == 1:
		// The first token comes with the prefill, so nothing was timed.
		return work{generated: 1}
	case outcome.Eval > 0 && tokens > 1:
		return work{generated: tokens, took: outcome.Eval.Seconds()}
	}

	if gap := outcome.MeanGap.Seconds(); gap > 0 {
		streamedFor := now.Sub(cmp.Or(a.beganAt, a.sentAt)).Seconds()
		tokens = cmp.Or(tokens, min(streamedFor/gap, maxTokens))
		return work{generated: tokens, took: tokens * gap}
	}
	return work{generated: max(tokens, 1)}
}

// learnSpeed learns from work that the engine did while it ran the given number of concurrent requests.
//
// The surprise is the logarithm of the measured time over the expected one. A large surprise means that the machine has changed,
// as when a game begins or ends, so it takes effect at once and for all models. A small one adjusts this model's generation and
// prefill speeds, each by its share of the time.
func (a *attempt) learnSpeed(w work, requests float64, now time.Time) {
	const (
		maxSurprise       = 2   // bounds what one sample does to the model's speeds
		baseNoise         = 0.5 // a smaller surprise never counts as a change of the machine
		maxPrefillSpeedup = 100 // over generation; a correction for a past setback does not go beyond it
	)

	engine := a.engine
	stats := a.stats
	if w.took <= 0 {
		return
	}

	setbackFactor := 1 + engine.setback.size
	isFirstSample := stats.tokenGap == 0
	stats.tokenGap = cmp.Or(stats.tokenGap, a.expected.tokenGap)
	if w.processed > 0 {
		stats.prefill = cmp.Or(stats.prefill, a.expected.prefill)
	}
	expected := w.at(stats.speed) * engine.slowdown(requests) * setbackFactor
	surprise := math.Log(w.took / expected)

	// The first sample replaces the guess. One without a prefill keeps that speed, which may be known from responses of one token.
	if isFirstSample {
		stats.tokenGap *= math.Exp(surprise)
		if w.processed > 0 {
			stats.prefill *= math.Exp(surprise)
		}
		stats.logRequests = math.Log(requests)
		return
	}

	// An unusual number of concurrent requests explains a part of the surprise.
	busier := math.Log(requests) - stats.logRequests
	surprise -= stats.learnContention(surprise, busier)

	// The rest adjusts the model's speeds. The step is larger for a sample with a prefill, because two speeds share it.
	prefillShare := w.processed * stats.prefill / w.at(stats.speed)
	boundedSurprise := min(max(surprise, -maxSurprise), maxSurprise)
	step := smoothing * boundedSurprise * (1 + 2*prefillShare)
	stats.speed = stats.speed.times(speed{tokenGap: math.Exp(step * (1 - prefillShare)), prefill: math.Exp(step * prefillShare)})

	// A surprise beyond the noise changes the setback. Contention and cache hits are uncertain, so they add to the noise.
	noise := baseNoise + math.Abs(busier)/2 + prefillShare
	machineChanged := math.Abs(surprise) > noise && w.generated >= minTimedTokens
	if machineChanged {
		setbackFactor *= math.Exp(surprise - step)
	}

	// If the machine is now faster than usual, all earlier samples were taken during a setback, and the usual speed must rise.
	if setbackFactor < 1 {
		stats.tokenGap *= setbackFactor
		stats.prefill = min(stats.prefill, max(stats.prefill*setbackFactor, stats.tokenGap/maxPrefillSpeedup))
	}
	engine.setback.note(max(setbackFactor-1, 0), a.sentAt, now)
}

// learnContention adjusts the engine's contention by one step of a regression (normalized least mean squares), and returns the
// part of the surprise that this step explains. busier is the logarithm of the sample's concurrency over the usual one.
func (stats *modelStats) learnContention(surprise, busier float64) float64 {
	const damping = 3

	// The step is bounded so that the contention stays between 0 and 1.
	step := surprise * busier / (1 + busier*busier) / damping
	step = min(max(step, -stats.engine.contention), 1-stats.engine.contention)

	// The speed moves the other way, so that the estimate for the usual concurrency stays the same.
	stats.engine.contention += step
	stats.speed = stats.speed.scaled(math.Exp(-step * stats.logRequests))
	stats.logRequests += busier * smoothing
	return step * busier
}

// learnPrefill learns from the seconds that the engine took to process the given number of prompt tokens.
func (a *attempt) learnPrefill(tokens, took float64) {
	leastTokens := max(minPrefillSample, min(a.promptTokens/2, minPartialPrefill))
	if took > 0 && tokens >= leastTokens {
		idlePerToken := took / tokens / a.slowdown() / (1 + a.engine.setback.size)
		updateMean(&a.stats.prefill, idlePerToken, smoothing)
	}
}

// learnDelay learns from seconds that prefill and generation do not explain. If the cluster's own requests cannot have caused
// them, somebody uses the engine directly.
func (a *attempt) learnDelay(seconds float64, now time.Time) {
	if !a.hadSlot() || a.loading || !a.soleGateway {
		return
	}

	seconds -= a.network
	if seconds < lateAfter {
		seconds = 0
	}
	smoothed := (seconds + a.stats.delay.expected(a.sentAt)) / 2
	a.stats.delay.note(smoothed, a.sentAt, now)
}

// learnLoad learns the time of a load. If the engine does not report it, it is the part of a cold start that prefill and
// generation do not explain. The cold start is kept until those speeds are known.
func (s *Scheduler) learnLoad(a *attempt, outcome cluster.Outcome, first work) {
	stats := a.stats
	if outcome.Total > 0 {
		first = work{took: outcome.Load.Seconds()}
	}

	// Beside other requests, a cold start may have waited for another model to finish.
	if a.cold && a.nodeRequestsAtSend <= 1 {
		stats.coldStart = first
	}

	w := stats.coldStart
	lacksGenerationSpeed := w.generated > 0 && stats.tokenGap == 0
	lacksPrefillSpeed := w.processed > minPartialPrefill && stats.prefill == 0
	if w.took == 0 || lacksGenerationSpeed || lacksPrefillSpeed {
		return
	}

	// At least a tenth of a cold start counts as the load.
	unexplained := w.took - w.at(stats.speed)*(1+a.engine.setback.size)
	load := max(unexplained, w.took/10)

	const loadSmoothing = 0.5
	stats.coldStart = work{}
	updateMean(&stats.loadTime, load, loadSmoothing)
	if stats.size > 0 {
		updateMean(&s.loadPerByte, load/float64(stats.size), smoothing)
	}
}

// learnFromAbandoned learns from an attempt that ended early, because its client left or a hedge won. If the engine was too
// slow, later requests should avoid it.
func (a *attempt) learnFromAbandoned(outcome cluster.Outcome, now time.Time) {
	// A sample of the generation speed needs this many tokens.
	const leastTokens = 5

	elapsed := now.Sub(a.sentAt).Seconds()
	isOwnInference := !a.synthetic && !a.foreign && !a.r.Loads
	timeIsMisleading := a.r.Piece || a.slotReturned
	if !isOwnInference || timeIsMisleading || elapsed < lateAfter {
		return
	}

	stats := a.stats
	stalled := outcome.Result == cluster.Overloaded
	hasBegun := !a.beganAt.IsZero()
	switch {
	case stalled && hasBegun:
		stats.delay.note(min(elapsed, suspectTime.Seconds()), now, now)
	case outcome.MeanGap > 0 && outcome.OutputTokens >= leastTokens:
		a.learnSpeed(a.generation(outcome, now), a.meanRequests(now), now)
		stats.delay = setback{}
		// Without this, followOffload would take the speed for one from before a move to the CPU, and forget it.
		stats.onCPU = a.onCPU
	case stalled && a.cold:
		stats.loadTime = max(stats.loadTime, elapsed)
	case !hasBegun && a.nodeRequestsAtSend == 1:
		// It was the cluster's only request there, so it has not waited for the slot of another one.
		stats.delay.note(elapsed, a.sentAt, now)
	}
}

// meanRequests returns the mean number of requests that the engine has worked on since the response began.
func (a *attempt) meanRequests(now time.Time) float64 {
	a.engine.addRequestSeconds(now)
	if took := now.Sub(cmp.Or(a.beganAt, a.sentAt)).Seconds(); took > 0 {
		return a.withoutQueued((a.engine.requestSeconds - a.secondsAtBegin) / took)
	}
	return a.withoutQueued(float64(a.nodeRequestsAtSend))
}

// slowdown returns how many times as long the prefill took because of other requests.
func (a *attempt) slowdown() float64 {
	return a.engine.slowdown(a.withoutQueued(float64(a.nodeRequestsAtSend)))
}

// withoutQueued reduces a number of concurrent requests by those that probably waited inside the engine, and so slowed no other.
func (a *attempt) withoutQueued(requests float64) float64 {
	mayHaveQueued := a.turn.number > 1 || !a.stats.trialsStoppedAt.IsZero()
	if mayHaveQueued {
		slots := max(a.turn.slots, a.stats.limit)
		forOtherModels := a.nodeRequestsAtSend - a.modelRequestsAtSend
		requests = min(requests, float64(slots+forOtherModels))
	}
	return max(requests, 1)
}

// hadSlot reports whether the request surely found a free slot, as far as the cluster's own requests are concerned.
func (a *attempt) hadSlot() bool {
	return a.hasSlot || max(a.modelRequestsAtSend, a.racesTrials) <= a.stats.limit
}

// updateMean adds a value to an exponential moving average, in which it has the given share. The first value replaces a mean of 0.
func updateMean(mean *float64, value, share float64) {
	*mean = cmp.Or(*mean, value)*(1-share) + value*share
}
