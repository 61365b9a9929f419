package schedule

import (
	"slices"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// A response that has broken or stalled goes first: see cluster.Claim.GoesFirst. It waits at the head of the queue, and not inside an
// engine, so that it can take the next slot of any engine. Meanwhile the engines that it waits for start no other request.
//
// Another gateway would not leave it a slot. So it does wait inside an engine that other gateways use too, whose own queue is fair.

// keptAfterBreak is how long the slot of a broken response is kept for it. The gateway avoids the engine for half of that time.
const keptAfterBreak = 500 * time.Millisecond

// chooseForTakeover returns the bid that a claim which goes first should take now, or nil if it should wait. It takes any slot that
// evicts no model, unless that engine is so slow that waiting for the best one is much quicker.
func chooseForTakeover(bids []bid) *bid {
	best := quickest(bids, nil)
	if best.free || best.trial {
		return best
	}

	return quickest(bids, func(b *bid) bool {
		beginsAtOnce := b.free && b.wait <= pausePenalty && len(b.victims) == 0
		return beginsAtOnce && b.total() < tooSlowFactor*best.total()
	})
}

// admitTakeover decides whether a claim that goes first may wait inside an engine without a free slot. A trial could only find a slot if
// no other request has been waiting to try that.
func (s *Scheduler) admitTakeover(round *round, b *bid) {
	b.free = len(b.state.running) == 0 || b.mayQueue(round)

	waiters := s.queue.waiters
	othersWait := len(waiters) > 0 && !waiters[len(waiters)-1].r.GoesFirst()
	b.trial = b.trial && !b.free && !othersWait
}

// keepSlots closes the engines that a claim waits for to the requests behind it. Unless its response may yet go on, it also recalls those
// that wait inside these engines.
func (round *round) keepSlots(r *cluster.Claim, bids []bid) {
	for i := range bids {
		b := &bids[i]
		if b.free || b.blocked > 0 {
			continue
		}

		round.kept = append(round.kept, b.stats)
		for _, a := range b.state.running {
			mayRecall := !r.HasStalled && a.recall != nil
			if mayRecall && a.stats == b.stats && a.waitsForSlot() {
				a.recalled = true
				a.recall()
			}
		}
	}
}

// isKeptFrom reports whether a model's slots on an engine are kept for a response that goes before this request.
func (round *round) isKeptFrom(r *cluster.Claim, stats *modelStats) bool {
	if r.GoesFirst() {
		return false
	}
	if left := stats.keptUntil.Sub(round.now); left > 0 {
		round.recheckIn = min(round.recheckIn, left)
		return true
	}
	return slices.Contains(round.kept, stats)
}

// awaitsTakeover reports whether a takeover has a lease of the engine, but has not begun. It has its prompt rendered first, so a request
// beyond the slots would overtake it.
func (engine *engineState) awaitsTakeover() bool {
	return slices.ContainsFunc(engine.running, func(a *attempt) bool { return a.r.GoesFirst() && a.beganAt.IsZero() })
}

// withoutBlocked returns the bids of the engines that have the model loaded, or may load it now.
func withoutBlocked(bids []bid) []bid {
	return keepBids(bids, func(b *bid) bool { return b.blocked == 0 })
}
