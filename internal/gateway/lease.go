package gateway

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/periodic"
)

// grant is a lease of an engine's slot, together with what the scheduler was asked for.
type grant struct {
	*cluster.Lease
	claim    *cluster.Claim
	excluded []cluster.EngineID
}

// unscheduled returns a grant for an engine that the scheduler does not choose, and that needs no slot.
func unscheduled(req *request, engine cluster.Target) grant {
	return grant{Lease: &cluster.Lease{Target: engine, Done: func(cluster.Outcome) {}}, claim: req.claim()}
}

// tracker returns the lease's SlotTracker, or one that ignores all reports if it has none.
func (g grant) tracker() cluster.SlotTracker {
	return cmp.Or[cluster.SlotTracker](g.SlotTracker, untracked{})
}

type untracked struct{}

func (untracked) Began()                    {}
func (untracked) Slow()                     {}
func (untracked) Crowded(time.Duration) int { return 0 }
func (untracked) IsQueued() bool            { return false }

// release returns a lease that was not used.
func (g grant) release() { g.Done(cluster.Outcome{}) }

// claim returns what to ask of the scheduler for the request's first attempt.
func (req *request) claim() *cluster.Claim { return &cluster.Claim{Request: req.Request} }

// waiting says how long a lease is waited for.
type waiting uint8

const (
	ifFree       waiting = iota // not at all
	inQueue                     // until a slot is free
	withinLimits                // the same, and then until the caller's rate limits allow the request
)

// errNoSlot says that no engine has a free slot now.
var errNoSlot = errors.New("no engine has a free slot")

// lease asks the scheduler for a slot of an engine that is not excluded.
// The error is errNoSlot, a *cluster.LimitError, or one of Scheduler.Acquire.
func (g *Gateway) lease(x *exchange, claim *cluster.Claim, excluded []cluster.EngineID, wait waiting) (grant, error) {
	excluded = x.selfTest.exclude(g, claim, excluded)
	granted := grant{claim: claim, excluded: excluded}
	if wait == ifFree {
		granted.Lease = g.deps.Try(claim, excluded)
		if granted.Lease == nil {
			return grant{}, errNoSlot
		}
		return granted, nil
	}

	for {
		var err error
		since := x.beginWait(claim.Infers)
		granted.Lease, err = g.deps.Acquire(x.ctx, claim, excluded)
		g.endWait(x, since)
		if err != nil {
			return grant{}, err
		}
		if wait != withinLimits {
			return granted, nil
		}

		// The caller's earlier requests may have used up its limits while this one waited.
		delay, err := g.checkLimits(x)
		if delay == 0 && err == nil {
			return granted, nil
		}

		// Others may use the slot while this request is held back.
		granted.release()
		if err != nil {
			return grant{}, err
		}
		if !periodic.Sleep(x.ctx, delay) {
			return grant{}, context.Cause(x.ctx)
		}
	}
}

// leaseFirst waits at the head of the queue, for a response that has broken or stalled. That does not count as the request's queue time.
func (g *Gateway) leaseFirst(ctx context.Context, x *exchange, claim *cluster.Claim, excluded []cluster.EngineID) (grant, error) {
	excluded = x.selfTest.exclude(g, claim, excluded)
	lease, err := g.deps.Acquire(ctx, claim, excluded)
	return grant{Lease: lease, claim: claim, excluded: excluded}, err
}

// beginWait shows operators that the request waits for a slot, if it needs one.
func (x *exchange) beginWait(needsSlot bool) time.Time {
	x.progress.waiting.Store(needsSlot)
	return time.Now()
}

func (g *Gateway) endWait(x *exchange, since time.Time) {
	x.progress.waited.Add(int64(time.Since(since)))
	x.progress.waiting.Store(false)
	g.traceQueue(x, since)
}
