package gateway

import (
	"context"
	"slices"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/periodic"
)

// runMovable runs a hedge. That of a stalled response may have to wait inside an engine that other gateways use too. It then moves to the
// first engine that has a free slot.
func (g *Gateway) runMovable(
	ctx context.Context, x *exchange, granted grant, run func(context.Context, grant) (*continuation, *failure),
) (*continuation, *failure) {
	if !granted.claim.GoesFirst() {
		return run(ctx, granted)
	}

	// The first context must last as long as a response that wins.
	here, leave := context.WithCancel(ctx)
	search, endSearch := context.WithCancel(ctx)
	found := make(chan grant, 1)
	go func() {
		free := g.awaitFreeEngine(search, x, granted)
		if free.Lease != nil {
			leave()
		}
		found <- free
	}()

	next, failed := run(here, granted)
	endSearch()
	free := <-found
	if free.Lease == nil {
		return next, failed
	}

	if next != nil {
		next.drop()
	}
	return run(ctx, free)
}

// awaitFreeEngine leases a free slot of another engine as soon as there is one while a hedge waits inside its own. If ctx ends first, the
// grant has no Lease.
func (g *Gateway) awaitFreeEngine(ctx context.Context, x *exchange, waiting grant) grant {
	excluded := append(slices.Clip(waiting.excluded), waiting.ID())
	for periodic.Sleep(ctx, hedgeInterval) {
		if !waiting.tracker().IsQueued() {
			continue
		}

		claim := *waiting.claim
		claim.Purpose = cluster.ForHedge
		claim.HasStalled = false
		claim.Idle = false
		if free, err := g.lease(x, &claim, excluded, ifFree); err == nil {
			return free
		}
	}
	return grant{}
}
