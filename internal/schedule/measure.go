package schedule

import (
	"cmp"
	"math"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// This file splits the time of a response into loading, waiting, prefill and generation. Ollama's own API reports these times.
// On other routes, a stream shows when generation began, and a non-streaming response shows only the sum.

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
func (w work) at(s speed) float64 { return w.processed*s.prefill + w.generated*s.gap }

// learn updates speeds and lengths from a complete response.
func (s *Scheduler) learn(a *attempt, o cluster.Outcome, now time.Time) {
	p := a.stats
	m := s.model(a.r.Key())
	elapsed := now.Sub(a.sentAt)
	if a.r.Loads {
		s.learnLoad(a, o, work{took: o.First.Seconds()})
		return
	}
	output := a.generation(o, now)
	if !a.synthetic {
		const maxAveraged = 100 // responses
		m.learnLength(a.r, o)
		m.responses = min(m.responses+1, maxAveraged)
		m.responseTokens += (output.generated - m.responseTokens) / m.responses
		s.passOver(a, elapsed)
	}
	if output.took > 0 {
		a.learnSpeed(output, a.meanRequests(now), now)
	}
	if o.Restored != nil {
		return
	}

	first := work{processed: a.processedTokens(o, now), took: o.First.Seconds()} // the work before the first byte of the response
	didNotWait := a.startedAtOnce(now) && !a.loading
	engineReportsTimes := o.Prefill > 0 || o.Eval > 0
	isNonStreaming := output.took == 0
	switch {
	case engineReportsTimes:
		a.learnDelay((elapsed - o.Prefill - o.Eval).Seconds(), now)
		a.learnPrefill(first.processed, o.Prefill.Seconds())
	case isNonStreaming:
		first.generated = output.generated
		first.took = elapsed.Seconds()
		if didNotWait {
			a.learnSpeed(first, a.meanRequests(now), now)
		}
	case didNotWait:
		a.learnFromFirstToken(first, now)
	}

	s.learnLoad(a, o, first)
	p.onCPU = a.onCPU
	if output.generated >= minTimedTokens {
		s.guessCost(p, p.size)
	}
	p.relate(m)
	if p.speed.isKnown() {
		p.untriedFor = 0
	}
	s.conversations.noteSpeed(p.home, now)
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
func (a *attempt) generation(o cluster.Outcome, now time.Time) work {
	tokens := float64(o.OutputTokens)
	switch {
	case o.Eval > 0 && tokens == 1: // the first token comes with the prefill, so nothing was timed
		return work{generated: 1}
	case o.Eval > 0 && tokens > 1:
		return work{generated: tokens, took: o.Eval.Seconds()}
	}
	if gap := o.MeanGap.Seconds(); gap > 0 {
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
	n := a.engine
	p := a.stats
	if w.took <= 0 {
		return
	}
	setbackFactor := 1 + n.slowed.size
	isFirstSample := p.gap == 0
	p.gap = cmp.Or(p.gap, a.expected.gap)
	if w.processed > 0 {
		p.prefill = cmp.Or(p.prefill, a.expected.prefill)
	}
	expected := w.at(p.speed) * n.slowdown(requests) * setbackFactor
	surprise := math.Log(w.took / expected)
	if isFirstSample {
		p.gap *= math.Exp(surprise)
		if w.processed > 0 { // otherwise keep the prefill speed, which may be known from responses of one token
			p.prefill *= math.Exp(surprise)
		}
		p.logRequests = math.Log(requests)
		return
	}
	busier := math.Log(requests) - p.logRequests
	surprise -= p.learnContention(surprise, busier)

	prefillShare := w.processed * p.prefill / w.at(p.speed)
	boundedSurprise := min(max(surprise, -maxSurprise), maxSurprise)
	step := smoothing * boundedSurprise * (1 + 2*prefillShare) // larger with prefill, because two speeds share it
	p.speed = p.speed.times(speed{gap: math.Exp(step * (1 - prefillShare)), prefill: math.Exp(step * prefillShare)})

	noise := baseNoise + math.Abs(busier)/2 + prefillShare // contention and cache hits are uncertain
	machineChanged := math.Abs(surprise) > noise && w.generated >= minTimedTokens
	if machineChanged {
		setbackFactor *= math.Exp(surprise - step)
	}
	if setbackFactor < 1 { // all earlier samples were taken during a setback, so the usual speed is higher
		p.gap *= setbackFactor
		p.prefill = min(p.prefill, max(p.prefill*setbackFactor, p.gap/maxPrefillSpeedup))
	}
	n.slowed.note(max(setbackFactor-1, 0), a.sentAt, now)
}

// learnContention adjusts the engine's contention by one step of a regression (normalized least mean squares), and returns the
// part of the surprise that this step explains. busier is the logarithm of the sample's concurrency over the usual one.
func (p *modelStats) learnContention(surprise, busier float64) float64 {
	const damping = 3
	step := surprise * busier / (1 + busier*busier) / damping
	step = min(max(step, -p.engine.contention), 1-p.engine.contention) // contention stays between 0 and 1
	p.engine.contention += step
	p.speed = p.speed.scaled(math.Exp(-step * p.logRequests)) // so that the estimate for the usual concurrency stays
	p.logRequests += busier * smoothing
	return step * busier
}

// learnPrefill learns from the seconds that the engine took to process the given number of prompt tokens.
func (a *attempt) learnPrefill(tokens, took float64) {
	leastTokens := max(minPrefillSample, min(a.promptTokens/2, minPartialPrefill))
	if took > 0 && tokens >= leastTokens {
		idlePerToken := took / tokens / a.slowdown() / (1 + a.engine.slowed.size)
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
func (s *Scheduler) learnLoad(a *attempt, o cluster.Outcome, first work) {
	p := a.stats
	if o.Total > 0 {
		first = work{took: o.Load.Seconds()}
	}
	if a.cold && a.nodeRequestsAtSend <= 1 { // otherwise it may have waited for another model to finish
		p.coldStart = first
	}
	w := p.coldStart
	lacksGenerationSpeed := w.generated > 0 && p.gap == 0
	lacksPrefillSpeed := w.processed > minPartialPrefill && p.prefill == 0
	if w.took == 0 || lacksGenerationSpeed || lacksPrefillSpeed {
		return
	}
	const loadSmoothing = 0.5
	unexplained := w.took - w.at(p.speed)*(1+a.engine.slowed.size)
	load := max(unexplained, w.took/10) // at least a tenth of a cold start counts as the load
	p.coldStart = work{}
	updateMean(&p.loadTime, load, loadSmoothing)
	if p.size > 0 {
		updateMean(&s.loadPerByte, load/float64(p.size), smoothing)
	}
}

// learnFromAbandoned learns from an attempt that ended early, because its client left or a hedge won. If the engine was too
// slow, later requests should avoid it.
func (a *attempt) learnFromAbandoned(o cluster.Outcome, now time.Time) {
	const leastTokens = 5 // for a sample of the generation speed
	elapsed := now.Sub(a.sentAt).Seconds()
	isOwnInference := !a.synthetic && !a.foreign && !a.r.Loads
	timeIsMisleading := a.r.Piece || a.slotReturned
	if !isOwnInference || timeIsMisleading || elapsed < lateAfter {
		return
	}
	p := a.stats
	stalled := o.Result == cluster.Overloaded
	hasBegun := !a.beganAt.IsZero()
	switch {
	case stalled && hasBegun:
		p.delay.note(min(elapsed, suspectTime.Seconds()), now, now)
	case o.MeanGap > 0 && o.OutputTokens >= leastTokens:
		a.learnSpeed(a.generation(o, now), a.meanRequests(now), now)
		p.delay = setback{}
	case stalled && a.cold:
		p.loadTime = max(p.loadTime, elapsed)
	case !hasBegun && a.nodeRequestsAtSend == 1: // with more requests, this one may have waited for a slot
		p.delay.note(elapsed, a.sentAt, now)
	}
}

// meanRequests returns the mean number of requests that the engine has worked on since the response began.
func (a *attempt) meanRequests(now time.Time) float64 {
	a.engine.addRequestSeconds(now)
	if took := now.Sub(cmp.Or(a.beganAt, a.sentAt)).Seconds(); took > 0 {
		return a.atWork((a.engine.requestSeconds - a.secondsAtBegin) / took)
	}
	return a.atWork(float64(a.nodeRequestsAtSend))
}

// slowdown returns how many times as long the prefill took because of other requests.
func (a *attempt) slowdown() float64 {
	return a.engine.slowdown(a.atWork(float64(a.nodeRequestsAtSend)))
}

// atWork reduces a number of concurrent requests by those that probably waited inside the engine, and so slowed no other.
func (a *attempt) atWork(requests float64) float64 {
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

// updateMean adds a value to an exponential moving average, in which it has the given share.
func updateMean(mean *float64, value, share float64) {
	*mean = cmp.Or(*mean, value)*(1-share) + value*share
}
