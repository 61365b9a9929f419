package schedule

import (
	"math"
	"time"
)

// Some engines have no queue, and refuse a request while all their slots are taken. Such an engine is called crowded, and its refusal
// is not a failure. The refused request goes to another engine, or waits in this gateway's queue.
//
// A refusal usually sets a cap: the engine gets only as many requests at once as it had at that moment, whatever slots.go would allow.
// The cap rises with time and is finally dropped, because other programs may have held some of the slots.
//
// A refusal may also ask for a pause, with Retry-After. If the engine is serving other requests of this gateway, it only cools down
// during that time: it is passed over if another engine has a free slot. Otherwise, or if the refused request held no slot, it is
// avoided, as if its circuit breaker were open.

// releaseLag is how long after the end of a response an engine may still count its slot as taken.
const releaseLag = 100 * time.Millisecond

// cancelLag is the same for a request that was cancelled or paused. A node disconnects from an Ollama only after the next token or a
// silence; see disconnect.go in package engine.
const cancelLag = time.Second

// crowding is what an engine's refusals have shown.
type crowding struct {
	crowdedAt     time.Time     // time of the last refusal
	inside        int           // number of this gateway's requests that the engine had then
	relaxEvery    time.Duration // time between two rises of the cap
	servedAt      time.Time     // end of the last response
	takenUntil    time.Time     // until then, the engine may still count a request that has ended here
	keptUntil     time.Time     // until then, the slots are kept for a response that has broken here; see takeover.go
	avoidUntil    time.Time     // until then, other engines go first
	cooldownUntil time.Time     // until then, other engines go first if they have a free slot; see withoutCoolingDown
}

// requestCap returns the cap on the engine's requests, or math.MaxInt if there is none. The cap starts at the number of requests that
// the engine had at its last refusal. After each relaxEvery it is higher than that: by 1, then by 3, then by 7, and so on.
func (c *crowding) requestCap(now time.Time) int {
	// After this many rises, the refusal is forgotten.
	const maxSteps = 12

	if c.crowdedAt.IsZero() {
		return math.MaxInt
	}
	steps := now.Sub(c.crowdedAt) / c.relaxEvery
	if steps > maxSteps {
		return math.MaxInt
	}
	return c.inside + (1 << steps) - 1
}

// setCap records a refusal by an engine that had so many requests inside.
func (c *crowding) setCap(inside int, relaxEvery time.Duration, now time.Time) {
	c.crowdedAt = now
	c.inside = inside
	c.relaxEvery = relaxEvery
}

// prolong extends a pause so that it lasts for the given time from now, or for longestRetryAfter if that is less. It never shortens one.
func prolong(until *time.Time, asked time.Duration, now time.Time) {
	end := now.Add(min(asked, longestRetryAfter))
	if end.After(*until) {
		*until = end
	}
}

// withoutCoolingDown removes the bids of engines that cool down, if another engine can serve the request at once. An engine that cools
// down still gets a free slot whenever one of its responses ends. So a request does not wait for another engine instead, and a
// conversation stays with the engine that holds its KV cache.
func withoutCoolingDown(bids []bid, now time.Time) []bid {
	coolsDown := func(b *bid) bool { return b.stats.cooldownUntil.After(now) && !b.isHome }
	if quickest(bids, coolsDown) == nil {
		return bids
	}

	servesAtOnce := func(b *bid) bool { return b.free && b.warm && !coolsDown(b) }
	if quickest(bids, servesAtOnce) == nil {
		return bids
	}
	return keepBids(bids, func(b *bid) bool { return !coolsDown(b) })
}

// engineWasFull learns from the engine's refusal of the request, and implements cluster.SlotTracker.Crowded. It returns the number of
// this gateway's other requests that held the slots, or 0 if waiting for one of them would not help.
func (a *attempt) engineWasFull(retryAfter time.Duration, now time.Time) (others int) {
	stats := a.stats
	a.refused = true
	pause := min(max(retryAfter, time.Second), longestRetryAfter)

	cannotWaitForSlot := a.r.Loads || a.slotReturned
	othersAreRunning := stats.busy > 1
	othersJustEnded := a.modelRequestsAtSend > 1 || a.sentAt.Before(stats.takenUntil)
	switch {
	case cannotWaitForSlot:
		prolong(&stats.avoidUntil, retryAfter, now)
		return 0
	case othersAreRunning:
		stats.setCap(stats.busy-1, pause, now)
		prolong(&stats.cooldownUntil, retryAfter, now)
		return stats.inside
	case othersJustEnded:
		// Their slots will be free in a moment.
		stats.setCap(0, releaseLag/2, now)
		prolong(&stats.avoidUntil, retryAfter, now)
		return 1
	default:
		// Other clients may be using the engine directly, or it may have a rate limit.
		prolong(&stats.avoidUntil, pause, now)
		return 0
	}
}
