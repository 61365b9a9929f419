package schedule

import (
	"math"
	"time"
)

// Some engines have no queue, and refuse a request while all their slots are taken. That is no failure. The engine then gets only as
// many requests as it had, and the refused one goes elsewhere or waits here. The bound relaxes with time, because the slots may have been
// taken by other programs.

// releaseLag is how long after the end of a response an engine may still count its slot as taken.
const releaseLag = 100 * time.Millisecond

// crowding is what an engine's refusals have shown.
type crowding struct {
	crowdedAt  time.Time // the last refusal
	inside     int       // number of requests that the engine had then
	relaxEvery time.Duration
	servedAt   time.Time // end of the last response
	avoidUntil time.Time // other engines go first until then
	yieldUntil time.Time // until then, other engines go first if they have a free slot; see withoutYielding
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

// prolong lets a pause last for at least the time that an engine has asked for.
func prolong(until *time.Time, asked time.Duration, now time.Time) {
	if end := now.Add(min(asked, longestRetryAfter)); end.After(*until) {
		*until = end
	}
}

// withoutYielding leaves out the engines that have asked for a pause while they were full, if another one can answer at once. A request
// does not wait for others, and a conversation does not leave its home: the end of each response there makes room.
func withoutYielding(offers []offer, now time.Time) []offer {
	yields := func(o *offer) bool { return o.stats.yieldUntil.After(now) && !o.isHome }
	if quickest(offers, yields) != nil && quickest(offers, func(o *offer) bool { return o.free && o.warm && !yields(o) }) != nil {
		return keepOffers(offers, func(o *offer) bool { return !yields(o) })
	}
	return offers
}

// engineWasFull implements cluster.Lease.Crowded.
func (a *attempt) engineWasFull(retryAfter time.Duration, now time.Time) (others int) {
	p, pause := a.stats, min(max(retryAfter, time.Second), longestRetryAfter)
	a.refused = true
	switch {
	case a.r.Loads || a.slotReturned: // it cannot wait for a slot
		prolong(&p.avoidUntil, retryAfter, now)
		return 0
	case p.busy > 1:
		p.crowdedAt, p.inside, p.relaxEvery = now, p.busy-1, pause
		prolong(&p.yieldUntil, retryAfter, now)
		return p.inside
	case a.modelRequests > 1 || a.sentAt.Sub(p.servedAt) < releaseLag: // the others have just ended
		p.crowdedAt, p.inside, p.relaxEvery = now, 0, releaseLag/2
		prolong(&p.avoidUntil, retryAfter, now)
		return 1
	}
	// No end of a request from here will make room. The engine may be used directly, or limit its callers' rate.
	prolong(&p.avoidUntil, pause, now)
	return 0
}
