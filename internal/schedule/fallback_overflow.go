package schedule

import (
	"cmp"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// allowOverflow lets a request still fall back after it was sent to an engine whose slots are all taken, because its wait goes on
// inside that engine. It sets the lease's Overflow.
func (s *Scheduler) allowOverflow(round *round, lease *cluster.Lease, b *bid, r *cluster.Claim) {
	fallbacks := round.view.InFallbacks(r.Key())
	mayFallBack := len(fallbacks) > 0 && r.FallbackPolicy != cluster.NeverFallBack
	waitsForSlot := b.busy >= b.limit && !r.Loads && r.Waits()
	if !mayFallBack || !waitsForSlot {
		return
	}

	asked := *r
	asked.Queued = cmp.Or(r.Queued, round.now)

	limit := cluster.PerDay
	for _, replica := range fallbacks {
		limit = min(limit, s.maxWait(replica.Engine.Fallback))
	}
	after := limit - round.now.Sub(asked.Queued)
	lease.Overflow = &overflow{s: s, asked: asked, engine: b.state, stats: b.stats, slots: b.limit, sentAt: round.now, after: after}
}

// overflow implements cluster.Overflow. It has copies of what it needs from the bid, which is no longer valid when it is called.
type overflow struct {
	s      *Scheduler
	asked  cluster.Claim
	engine *engineState
	stats  *modelStats
	slots  int
	sentAt time.Time
	after  time.Duration
}

func (o *overflow) After() time.Duration { return o.after }

func (o *overflow) ToProvider(tried []cluster.EngineID) *cluster.Lease {
	o.s.mu.Lock()
	defer o.s.mu.Unlock()

	slotWasFreed := o.engine.freedAt.After(o.sentAt)
	allHaveSlots := max(o.engine.requests(), o.stats.busy+o.stats.others) <= o.slots
	if slotWasFreed || allHaveSlots {
		// The request has a slot by now, and is only slow.
		return nil
	}
	return o.s.fallBackIfBusy(o.s.newRound(time.Now()), &o.asked, tried, 0)
}
