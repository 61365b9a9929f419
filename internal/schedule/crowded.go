package schedule

import (
	"math"
	"time"
)

// Some engines have no queue, and refuse a request while all their slots are taken. That is no failure. The engine then gets only as
// many requests as it had, and the refused one goes elsewhere or waits here. The bound relaxes with time, because the slots may have been
// taken by other programs.

const (
	// releaseLag is how long after the end of an answer an engine may still count its slot as taken.
	releaseLag = 100 * time.Millisecond
)

// crowding is what an engine's refusals have shown.
type crowding struct {
	crowdedAt  time.Time // the last refusal
	inside     int       // number of requests that the engine had then
	relaxEvery time.Duration
	servedAt   time.Time // end of the last answer
	avoidUntil time.Time // other engines go first until then
}

// accepts returns how many requests the engine may get. After a refusal that number grows by 1, 3, 7 and so on.
func (c *crowding) accepts(now time.Time) int {
	const forgetAfter = 12 // steps
	if c.crowdedAt.IsZero() {
		return math.MaxInt
	}
	steps := now.Sub(c.crowdedAt) / c.relaxEvery
	if steps > forgetAfter {
		return math.MaxInt
	}
	return c.inside + 1<<steps - 1
}

// avoid lets other engines go first for a time.
func (c *crowding) avoid(pause time.Duration, now time.Time) {
	if pause > 0 {
		c.avoidUntil = now.Add(min(pause, longestRetryAfter))
	}
}

// engineWasFull implements cluster.Lease.Crowded.
func (a *attempt) engineWasFull(retryAfter time.Duration, now time.Time) (others int) {
	p, pause := a.pair, min(max(retryAfter, time.Second), longestRetryAfter)
	a.refused = true
	p.avoid(retryAfter, now)
	switch {
	case a.r.Loads || a.slotReturned: // it cannot wait for a slot
		return 0
	case p.busy > 1:
		p.crowdedAt, p.inside, p.relaxEvery = now, p.busy-1, pause
		return p.inside
	case a.modelRequests > 1 || a.sentAt.Sub(p.servedAt) < releaseLag: // the others have just ended
		p.crowdedAt, p.inside, p.relaxEvery = now, 0, releaseLag/2
		return 1
	}
	// No end of a request from here will make room. The engine may be used directly, or limit its callers' rate.
	p.avoid(pause, now)
	return 0
}
