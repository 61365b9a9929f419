package schedule

import (
	"math/bits"
	"slices"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// This file proves how many requests an engine has served at once. The highest proven number is the engine's limit, and a request beyond
// it is a trial. The first sign of a response is the first token of a stream, or the end of a response that is not streamed. Its
// silence is the time until then.
//
// A gateway does not see when a request gets a slot. It only sees the first sign of the response and its end. From these it derives the
// request's span: the time during which the request certainly had a slot. If n spans overlap, the engine has at least n slots.
// The gateway learns of each end a little late, so an overlap counts only if it lasts for a while.
//
//   - A span begins at the first sign, or earlier if there is evidence: the engine reports its own times (reportedStart), or the fastest
//     similar response shows how long the engine must have worked before the first sign (learnSilence).
//   - Overlaps are counted when a response is complete (learnOverlap), and by a timer while streams run (planCount).

const (
	// reorderTime is the greatest difference between the sending times of two requests that may arrive in the other order.
	reorderTime = 20 * time.Millisecond
	// maxJitter is the most by which the times of two equal responses may differ, if neither has waited.
	maxJitter = 50 * time.Millisecond
	// trustedSamples is the number of similar responses after which the fastest one counts as the least possible time.
	trustedSamples = 4
	// suspectTime is the silence from which a single sample is not trusted, because it may include a load that the View has not shown.
	suspectTime = 10 * time.Second
	// maxSpans bounds the number of spans of ended responses that are kept.
	maxSpans = 2048
	// recountAfter is the shortest time between two counts of the running streams.
	recountAfter = 50 * time.Millisecond
)

// overlaps holds what is needed to count the responses that an engine serves at once.
type overlaps struct {
	ended        []span // the oldest end first
	countPlanned bool   // a timer of planCount is pending
	fastest      map[sizeClass]sample
}

// span is the time during which a request certainly had a slot.
type span struct {
	from, until time.Time // the zero time if that is unknown, or has not happened
	sentAt      time.Time
	inOrder     bool // the engine queued the request in the order of arrival
	bytes       int  // size of the prompt and its images
}

// sizeClass groups similar responses: those whose prompts and outputs have lengths of the same magnitude. See classOf.
type sizeClass struct {
	stream        bool
	bytes, tokens int // tokens is 0 for a stream, whose first sign does not depend on its length
}

// sample describes the response with the shortest silence in a sizeClass.
type sample struct {
	took          time.Duration // its silence
	bytes, tokens int           // the size of its uncached prompt, and of its output
	among         int           // number of responses that were compared
}

// confirmTime returns how long streams must run side by side to count as an overlap. It is longest for an engine with one slot,
// where a mistake matters most.
func (c *capacity) confirmTime() time.Duration {
	const withOneSlot = 400 * time.Millisecond
	return max(withOneSlot/time.Duration(c.limit), recountAfter)
}

// planCount sets a timer that counts the running streams, so that long streams can raise the limit before they end.
func (s *Scheduler) planCount(engine *engineState, stats *modelStats, wait time.Duration) {
	hasTrials := stats.busy > stats.limit
	if stats.countPlanned || !stats.learnsLimit() || !hasTrials {
		return
	}

	stats.countPlanned = true
	s.after(stats, wait, func(now time.Time) {
		stats.countPlanned = false
		begun, confirmed := engine.countStreams(stats, now)
		s.raiseLimit(engine, stats, confirmed, now)
		if begun > stats.limit {
			s.planCount(engine, stats, recountAfter)
		}
	})
}

// countStreams returns how many running streams of a model have begun, and how many of those have run for confirmTime.
func (engine *engineState) countStreams(stats *modelStats, now time.Time) (begun, confirmed int) {
	for _, a := range engine.running {
		if a.stats != stats || a.beganAt.IsZero() {
			continue
		}
		begun++
		if now.Sub(a.beganAt) >= stats.confirmTime() {
			confirmed++
		}
	}
	return begun, confirmed
}

// learnSilence is called at the first sign of a response. It sets the start of the request's span, and keeps the silence as a sample
// unless the request may have waited. tokens is the length of a response that is not streamed.
// It returns the silence of the fastest similar response before this one, or 0 if there was none.
func (a *attempt) learnSilence(tokens int, now time.Time) (usual time.Duration) {
	stats := a.stats
	took := now.Sub(a.sentAt)
	a.servedFrom = now
	if a.loading {
		stats.loadSilence = took
		return 0
	}

	tokens = min(max(tokens, 0), maxTokens)
	class := a.classOf(tokens)
	best := stats.fastest[class]
	if best.among > 0 {
		a.servedFrom = now.Add(-a.provenWork(class, best, tokens, took))
	}

	a.firstSignOnTime = (took - best.took).Abs() <= maxJitter
	if !a.mayHaveWaited() {
		stats.addSample(class, sample{took: took, bytes: a.uncachedBytes, tokens: tokens})
	}
	return best.took
}

// classOf returns the sizeClass of the response. The lengths in a class differ by at most a factor of two. For outputs of
// minTimedTokens or more, the classes are wider: a factor of four for the prompt, counted in KiB, and of eight for the output.
func (a *attempt) classOf(tokens int) sizeClass {
	stream := !a.beganAt.IsZero()
	if tokens < minTimedTokens {
		return sizeClass{stream: stream, bytes: bits.Len(uint(a.uncachedBytes)), tokens: bits.Len(uint(tokens))}
	}

	// Adding minTimedTokens keeps the wide classes apart from the narrow ones.
	kibibytes := a.uncachedBytes >> 10
	return sizeClass{
		stream: stream,
		bytes:  bits.Len(uint(kibibytes)) / 2,
		tokens: minTimedTokens + bits.Len(uint(tokens))/3,
	}
}

// provenWork returns how long the engine must have worked on the request before its first sign, or 0 if that is unknown.
// best is the fastest similar response, and took is the silence of this one.
//
// best did not wait for a slot, so its silence was all work. A similar response needs at least as much work, and only the rest of its
// silence can have been a wait. How much of that counts as proven depends on how far best can be trusted.
func (a *attempt) provenWork(class sizeClass, best sample, tokens int, took time.Duration) time.Duration {
	least := best.scaledTo(a.uncachedBytes, tokens)
	provenParallel := a.stats.limit > 1

	// A single sample may be too long. A stream may have waited for a trial whose end was not known yet, and any response for a load.
	mayIncludeWait := class.stream && !provenParallel
	mayIncludeLoad := least >= suspectTime
	reliable := best.among > 1 || (!mayIncludeWait && !mayIncludeLoad)

	asFastAsBest := reliable && (took-least).Abs() <= min(maxJitter, least/2)
	bestIsTrusted := provenParallel && best.among >= trustedSamples
	switch {
	case asFastAsBest:
		// Two responses agree on the time, so this one has not waited either.
		return min(least, took)
	case bestIsTrusted && took > least:
		// It may have waited, but many samples show that the work takes this long.
		return least
	case reliable && tokens >= minTimedTokens:
		// The length of the output is the only evidence, so only a part counts.
		return min(least, took) * 3 / 4
	}
	return 0
}

// scaledTo returns the least silence that the sample implies for a response of the given size. That is less than the sample's own
// silence if the response is smaller, and never more.
func (best sample) scaledTo(bytes, tokens int) time.Duration {
	// Generating a token takes as long as the prefill of so many bytes. The real figure lies between those of a CPU and of a GPU.
	const (
		tokenCostOnCPU = 20
		tokenCostOnGPU = 1000
	)

	workRatio := func(tokenCost int) float64 {
		return float64(bytes+tokens*tokenCost+1) / float64(best.bytes+best.tokens*tokenCost+1)
	}
	share := min(1, workRatio(tokenCostOnCPU), workRatio(tokenCostOnGPU))
	return time.Duration(share * float64(best.took))
}

// addSample records the silence of a response that did not wait for a slot.
func (stats *modelStats) addSample(class sizeClass, latest sample) {
	best := stats.fastest[class]
	if latest.tokens >= minTimedTokens {
		// The best time creeps up, so that it follows an engine that has become busier. A larger step would count waits as work.
		// The step is 1/32 of the time, or 1/limit² if that is less.
		const leastDivisor = 32
		divisor := max(leastDivisor, stats.limit*stats.limit)
		best.took += best.took / time.Duration(divisor)
	}

	if best.among == 0 || latest.took < best.took {
		best.took = latest.took
		best.bytes = latest.bytes
		best.tokens = latest.tokens
	}
	best.among++
	stats.fastest[class] = best
	stats.silence = latest.took
}

// mayHaveWaited reports whether the request may have waited for a slot before the first sign of its response.
func (a *attempt) mayHaveWaited() bool {
	if a.hadSlot() {
		return false
	}
	// The first token of a stream may arrive before the end of the response for which it has waited.
	secondAtOneSlot := a.stats.limit == 1 && a.modelRequestsAtSend == 2
	endMayBeInTransit := secondAtOneSlot && !a.beganAt.IsZero()
	return a.sawAnotherEnd() || endMayBeInTransit
}

// learnOverlap is called when a response is complete. It counts the requests that had a slot when this one got its own, including
// this one, raises the limit to that number, and returns it. If the count has to be put off, it returns 1.
func (s *Scheduler) learnOverlap(a *attempt, outcome cluster.Outcome, now time.Time) (served int) {
	engine := a.engine
	stats := a.stats
	own := a.span()
	own.until = now
	if start := a.reportedStart(outcome, now); start.Before(now) {
		own.from = start
	}
	margin := stats.overlapMargin(now.Sub(own.from))

	// A request that has waited for the only slot begins just when another ends, and the gateway may learn of that end late.
	// Requests that were sent together also begin late if their prompts are long, and may then overlap only briefly.
	beganLate := own.from.Sub(a.sentAt).Seconds() > lateAfter
	cameLater := a.sentAt.Sub(engine.running[0].sentAt).Seconds() > lateAfter
	if beganLate && cameLater && stats.limit == 1 {
		margin = max(margin, stats.confirmTime())
	}

	confirmedAt := own.from.Add(margin)
	served = 1
	if confirmedAt.After(now) && stats.limit == 1 {
		// The count is put off, because the end of another response may be in transit.
		s.after(stats, confirmedAt.Sub(now), func(now time.Time) {
			s.raiseLimit(engine, stats, 1+engine.servedBeside(a, own, confirmedAt), now)
		})
	} else {
		served += engine.servedBeside(a, own, confirmedAt)
		s.raiseLimit(engine, stats, served, now)
	}

	a.keepSpan(own)
	return served
}

// overlapMargin returns how long an overlap with a span of the given length must last to count. With many slots, responses end often.
// The margin then shrinks, so that it makes the count miss at most one slot.
func (c *capacity) overlapMargin(length time.Duration) time.Duration {
	// With many slots, the result is about length/limit, which is the mean time between two ends.
	margin := max(reorderTime, length/4)
	divisor := max(c.limit/4, 1)
	return margin / time.Duration(divisor)
}

// keepSpan keeps the span of a complete response for later counts, and forgets those that no running request can overlap.
func (a *attempt) keepSpan(own span) {
	stats := a.stats
	for len(stats.ended) > 0 {
		full := len(stats.ended) >= maxSpans
		forget := full || stats.ended[0].until.Before(a.engine.running[0].sentAt)
		if !forget {
			break
		}
		stats.ended = stats.ended[1:]
	}

	// If no slot has become free since the request was sent, it has had its own from the start.
	hadSlotFromStart := !a.loading && !a.sawAnotherEnd()
	if a.beganAt.IsZero() && hadSlotFromStart {
		own.from = a.sentAt
	}
	stats.ended = append(stats.ended, own)
}

// servedBeside counts the other requests that had a slot from the beginning of an attempt's span until the given time.
func (engine *engineState) servedBeside(a *attempt, own span, until time.Time) (count int) {
	for _, other := range engine.running {
		if other != a && other.stats == a.stats && other.span().startsBefore(own) {
			count++
		}
	}

	for _, other := range slices.Backward(a.stats.ended) {
		if !other.until.After(until) {
			break
		}
		if other.startsBefore(own) {
			count++
		}
	}
	return count
}

// span returns the span of a request that has not ended.
func (a *attempt) span() span {
	// Requests that wait for a load get their slots in any order, and a resumed one first has its prompt rendered.
	isResumed := a.r.Purpose == cluster.ForTakeover || a.r.WasPaused()
	return span{
		from:    a.servedFrom,
		sentAt:  a.sentAt,
		inOrder: !a.loading && !isResumed,
		bytes:   a.r.PromptBytes + a.r.ImageBytes,
	}
}

// reportedStart returns when the request got its slot according to the engine's times. Without them, it returns now.
func (a *attempt) reportedStart(outcome cluster.Outcome, now time.Time) time.Time {
	if outcome.Total <= 0 || outcome.Eval <= 0 || outcome.Prefill < 0 {
		return now
	}

	prefillEnd := a.beganAt
	if a.beganAt.IsZero() {
		prefillEnd = now.Add(-outcome.Eval)
	}
	start := prefillEnd.Add(-outcome.Prefill)
	if start.Before(a.sentAt) {
		return a.sentAt
	}
	return start
}

// startsBefore reports whether a request certainly got its slot no later than another one. Either its span shows that, or it was sent
// clearly earlier, because an engine's queue is fair. The latter does not hold for a much larger prompt, which reaches that queue later.
func (s span) startsBefore(other span) bool {
	const smallPrompt = 4 << 10
	if !s.from.IsZero() && !s.from.After(other.from) {
		return true
	}

	sentEarlier := other.sentAt.Sub(s.sentAt) > reorderTime
	muchLarger := s.bytes > 2*other.bytes+smallPrompt
	return s.inOrder && sentEarlier && !muchLarger
}
