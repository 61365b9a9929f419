package schedule

import (
	"math"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// Most engines do not report how many requests they serve at a time. This file learns it: pair.limit rises when the
// engine has surely served more at a time, and falls when requests within the limit waited inside the engine. From time
// to time a probe tests one request more.

const (
	firstBackoff = 5 * time.Second // until the next probe, after one that waited
	maxBackoff   = 5 * time.Minute
	// reorderTime is the greatest difference between the sending times of two requests that may arrive in the other order.
	reorderTime = 20 * time.Millisecond
	// lateAfter is how much later than expected, in seconds, a first token must come to show that the request waited.
	lateAfter = 0.25
	// minOverlap is how long another request must go on after a new one was sent, to be sure that the engine had both at a time.
	minOverlap = 500 * time.Millisecond
)

// learnSlots learns from a whole answer how many requests the engine served at a time.
func (a *attempt) learnSlots(o cluster.Outcome, tokens, took float64, now time.Time) {
	p, timed := a.pair, o.Total > 0 && o.Eval > 0
	waited := boundedSeconds(o.Total - o.Load - o.Prefill - o.Eval)
	if timed && a.onlyOwn && waited < lateAfter/5 && (a.firstEndAt.IsZero() || a.firstEndAt.Sub(a.sentAt) > minOverlap) {
		p.raiseLimit(a.ahead+1, now) // it did not wait for the requests ahead of it
	}
	if !a.beganAt.IsZero() {
		return
	}
	// The answer was not a stream, so firstToken was not called.
	if timed {
		a.learnLimit(now, waited > lateAfter)
	}
	wrote := o.Eval
	if o.Total == 0 && o.OutputTokens >= 5 { // The engine reports no times. It wrote for at least as long as the fastest answer would take.
		wrote = time.Duration(min(took, tokens*p.fastestGap) * float64(time.Second))
	}
	if a.firstEndAt.Sub(now.Add(-wrote)) > max(reorderTime, wrote/4) {
		p.raiseLimit(a.concurrentAtFirstEnd+1, now) // the engine was writing it before another answer ended
	}
}

// firstToken notes the time of the first token. If it came late, and soon after another answer ended, the request
// waited for that answer's slot.
func (a *attempt) firstToken(now time.Time) {
	a.engine.addRequestSeconds(now)
	a.beganAt, a.secondsAtBegin = now, a.engine.requestSeconds
	a.pair.breaker.began(now)
	late := now.Sub(a.sentAt).Seconds() > 2*a.expectedPrefill*math.Sqrt(float64(a.modelRequests))+lateAfter
	a.learnLimit(now, late && !a.firstEndAt.IsZero() && now.Sub(a.firstEndAt).Seconds() >= 0.8*a.expectedPrefill)
}

// concurrent returns how many answers of a model the engine has surely been writing at the same time, for at least the given time.
// A younger answer proves nothing: the one before it may have ended without this gateway's knowledge. For an answer that is not a
// stream the beginning is unknown. It counts if it was sent before the attempt that ends now, since the engine's queue is fair.
func (n *engineState) concurrent(p *pair, now time.Time, lasting time.Duration, ends *attempt) (count int) {
	for _, o := range n.running {
		if o.pair == p && (o == ends || !o.beganAt.IsZero() && now.Sub(o.beganAt) > lasting || ends != nil && ends.sentAt.Sub(o.sentAt) > reorderTime) {
			count++
		}
	}
	return count
}

// raiseLimit takes a number of requests that the engine has surely served at a time.
func (p *pair) raiseLimit(served int, now time.Time) {
	if served > p.limit && !p.reported {
		p.limit, p.lateInARow, p.probeBackoff, p.probeAt = served, 0, firstBackoff, now
	}
}

// mayProbe reports whether one more request than limit may now be sent as a probe.
func (n *engineState) mayProbe(p *pair, now time.Time) bool {
	if p.reported {
		return p.probeDue
	}
	return p.busy == n.requests() && !p.probing && !now.Before(p.probeAt)
}

// learnLimit takes whether the request waited inside the engine. It ends a probe, and lowers the limit after three late
// requests in a row.
func (a *attempt) learnLimit(now time.Time, late bool) {
	p := a.pair
	if p.reported { // the node learns its limit itself
		p.probing = p.probing && !a.probe
		return
	}
	switch {
	case a.probe && late && a.onlyOwn: // with foreign requests, it is unknown for which one it waited
		p.probeAt = now.Add(p.probeBackoff)
		p.probeBackoff = min(2*p.probeBackoff, maxBackoff)
	case a.probe:
		p.probeAt = now.Add(time.Second)
	case !a.onlyOwn || a.cold || a.modelRequests < 2 || a.modelRequests > p.limit || !p.probedAt.Before(a.sentAt):
		// There may be another reason for the delay, such as a probe that overtook this request.
	case !late:
		p.lateInARow = 0
	case p.lateInARow < 2: // a machine may stand still for a moment
		p.lateInARow++
	default:
		p.limit, p.lateInARow = a.modelRequests-1, 0
		p.probeAt = now.Add(p.probeBackoff)
	}
	if a.probe {
		p.probing = false
	}
}
