package schedule

import (
	"math/bits"
	"slices"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// This file finds out how many requests an engine has surely served at a time. A gateway does not see when a request gets a slot. It
// sees the first sign of a response: the first token of a stream, or the end of a whole response. It also learns of each end a little late,
// so an overlap of two responses proves something only if it lasts.

const (
	// reorderTime is the greatest difference between the sending times of two requests that may arrive in the other order.
	reorderTime = 20 * time.Millisecond
	// maxJitter is the most by which the times of two equal answers may differ, if neither has waited.
	maxJitter = 50 * time.Millisecond
	// trustedSamples is the number of similar responses after which the fastest one counts as the least possible time.
	trustedSamples = 4
	// suspectTime is the time of a first response from which it may include a load that the View has not shown.
	suspectTime = 10 * time.Second
	// maxSpans bounds the number of ended answers that are kept.
	maxSpans = 2048
)

// overlaps is what is kept to count the responses that an engine serves at a time.
type overlaps struct {
	ended        []span // the oldest end first
	countPlanned bool
	fastest      map[sizeClass]sample
}

// span is a time in which a request surely had a slot.
type span struct {
	from, until time.Time // the zero time if that is unknown, or has not happened
	sentAt      time.Time
	inOrder     bool // the engine has put the request into its queue when it arrived
	bytes       int  // of the prompt and its images
}

// sizeClass is equal for requests whose prompts and answers have lengths within a factor of two. tokens is 0 for a stream.
type sizeClass struct {
	stream        bool
	bytes, tokens int
}

// sample is the shortest time to the first sign of a response in a sizeClass.
type sample struct {
	took          time.Duration
	bytes, tokens int
	among         int // number of responses
}

// confirmTime returns how long streams must run side by side to count. A mistake matters most for an engine with one slot.
func (c *capacity) confirmTime() time.Duration {
	return max(400*time.Millisecond/time.Duration(c.limit), recountAfter)
}

const recountAfter = 50 * time.Millisecond

// planCount counts the running streams after a while, so that long ones prove something before their end.
func (s *Scheduler) planCount(n *engineState, p *modelStats, wait time.Duration) {
	if p.countPlanned || p.reported || p.busy <= p.limit {
		return
	}
	p.countPlanned = true
	s.after(p, wait, func(now time.Time) {
		p.countPlanned = false
		begun, confirmed := 0, 0
		for _, a := range n.running {
			if a.stats != p || a.beganAt.IsZero() {
				continue
			}
			if begun++; now.Sub(a.beganAt) >= p.confirmTime() {
				confirmed++
			}
		}
		s.raiseLimit(n, p, confirmed, now)
		if begun > p.limit {
			s.planCount(n, p, recountAfter)
		}
	})
}

// learnSilence takes the first sign of a response. tokens is the length of a whole response. It returns how long the fastest similar response took,
// 0 if there was none. It also notes since when the request has had its slot, as far as that shows.
func (a *attempt) learnSilence(tokens int, now time.Time) (usual time.Duration) {
	p, took := a.stats, now.Sub(a.sentAt)
	if a.servedFrom = now; a.loading {
		p.loadSilence = took
		return 0
	}
	tokens = min(max(tokens, 0), maxTokens)
	class := sizeClass{!a.beganAt.IsZero(), bits.Len(uint(a.freshBytes)), bits.Len(uint(tokens))}
	if tokens >= sureTokens {
		class.bytes, class.tokens = bits.Len(uint(a.freshBytes>>10))/2, sureTokens+class.tokens/3
	}
	best := p.fastest[class]
	if best.among > 0 {
		ratio := func(tokenCosts int) float64 { // in bytes of a prompt; it lies between that of a CPU and of a GPU
			return float64(a.freshBytes+tokens*tokenCosts+1) / float64(best.bytes+best.tokens*tokenCosts+1)
		}
		share := min(1, ratio(20), ratio(1000))
		least := time.Duration(share * float64(best.took))
		// One sample may be too long: a stream may have waited for a trial whose end was not known yet, and any response for a load.
		sure := best.among > 1 || (!class.stream || p.limit > 1) && least < suspectTime
		asFast := sure && (took-least).Abs() <= min(maxJitter, least/2)
		if asFast || p.limit > 1 && best.among >= trustedSamples && took > least {
			a.servedFrom = now.Add(-min(least, took))
		} else if sure && tokens >= sureTokens {
			a.servedFrom = now.Add(-min(least, took) * 3 / 4)
		}
	}
	usual, a.punctual = best.took, (took-best.took).Abs() <= maxJitter
	if a.mayHaveWaited() {
		return usual
	}
	if tokens >= sureTokens { // so that it follows an engine that has become busier; more would count waits as work
		best.took += best.took / time.Duration(max(32, p.limit*p.limit))
	}
	if best.among == 0 || took < best.took {
		best.took, best.bytes, best.tokens = took, a.freshBytes, tokens
	}
	best.among++
	p.fastest[class], p.silence = best, took
	return usual
}

// mayHaveWaited reports whether the request may have waited for a slot before the first sign of its response.
func (a *attempt) mayHaveWaited() bool {
	// The first token of a stream may come before the end of the response for which it has waited.
	mayFollow := a.stats.limit == 1 && a.modelRequests == 2 && !a.beganAt.IsZero()
	return !a.hadSlot() && (mayFollow || !a.firstEndAt.IsZero())
}

// learnOverlap counts the requests that had a slot when a complete response got its own.
func (s *Scheduler) learnOverlap(a *attempt, o cluster.Outcome, now time.Time) (served int) {
	n, p := a.engine, a.stats
	own := a.span()
	own.until = now
	if from := a.reportedStart(o, now); from.Before(now) {
		own.from = from
	}
	// With many slots, answers end often. So the margin shrinks, and costs at most one slot.
	at := own.from.Add(max(reorderTime, now.Sub(own.from)/4) / time.Duration(max(p.limit/4, 1)))
	if at.After(now) && p.limit == 1 { // the end of another response may be on its way
		s.after(p, at.Sub(now), func(now time.Time) { s.raiseLimit(n, p, 1+n.servedBeside(a, own, at), now) })
	} else {
		served = 1 + n.servedBeside(a, own, at)
		s.raiseLimit(n, p, served, now)
	}
	for len(p.ended) >= maxSpans || len(p.ended) > 0 && p.ended[0].until.Before(n.running[0].sentAt) {
		p.ended = p.ended[1:]
	}
	ended := own
	if a.beganAt.IsZero() && !a.loading && a.firstEndAt.IsZero() { // no slot has become free for it
		ended.from = a.sentAt
	}
	p.ended = append(p.ended, ended)
	return max(served, 1)
}

// servedBeside counts the other requests that had a slot from the beginning of an attempt's span until the given time.
func (n *engineState) servedBeside(a *attempt, own span, until time.Time) (count int) {
	for _, other := range n.running {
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

func (a *attempt) span() span {
	// Requests that wait for a load get the slot in any order.
	return span{from: a.servedFrom, sentAt: a.sentAt, inOrder: !a.loading, bytes: a.r.PromptBytes + a.r.ImageBytes}
}

// reportedStart returns when the request got its slot according to the engine's times. Without them, it returns now.
func (a *attempt) reportedStart(o cluster.Outcome, now time.Time) time.Time {
	if o.Total <= 0 || o.Eval <= 0 || o.Prefill < 0 {
		return now
	}
	start := a.beganAt.Add(-o.Prefill)
	if a.beganAt.IsZero() {
		start = now.Add(-o.Prefill).Add(-o.Eval)
	}
	if start.Before(a.sentAt) {
		return a.sentAt
	}
	return start
}

// startsBefore reports whether a request surely got its slot no later than another one. An engine's queue is fair, but a much
// larger prompt takes longer to get there.
func (s span) startsBefore(other span) bool {
	const smallPrompt = 4 << 10
	if !s.from.IsZero() && !s.from.After(other.from) {
		return true
	}
	return s.inOrder && other.sentAt.Sub(s.sentAt) > reorderTime && s.bytes <= 2*other.bytes+smallPrompt
}
