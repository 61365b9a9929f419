package gateway

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/periodic"
)

// A batch without a running piece waits for an engine as any request does. Further engines only help: they must have a free slot, and the
// model loaded or room for it.

// findEngines gives a piece to each engine that is free for one. It returns when a piece runs.
func (b *batch) findEngines() error {
	for {
		plan := b.plan()
		if !plan.hasWork() && len(b.running) > 0 {
			b.leaveQueue()
			return nil
		}
		granted, err := b.g.lease(b.x, b.helperClaim(plan), b.failed(), ifFree)
		if err != nil && len(b.running) > 0 {
			b.joinQueue(plan)
			return nil
		}
		if err != nil {
			granted, err = b.awaitEngine()
			if err != nil {
				return err
			}
			plan = b.plan()
		}
		if !b.use(granted, plan) && len(b.running) > 0 {
			return nil
		}
	}
}

// helperClaim returns the claim for an additional engine.
func (b *batch) helperClaim(plan plan) *cluster.Claim {
	r := b.needs
	r.Purpose, r.Idle, r.Besides = cluster.ForHedge, plan.worthALoad(), plan.needless()
	if len(b.running) > 0 && !slices.ContainsFunc(b.running, func(p *piece) bool { return !b.isStuck(p) }) {
		r.Purpose = cluster.ForFirstAttempt // all running pieces are stuck, so any engine will do, even if it evicts a model
	}
	return &r
}

// isStuck tells whether the engine of a piece does not even answer its own node.
func (b *batch) isStuck(p *piece) bool {
	return time.Since(p.sent) >= b.g.cfg().Stall.Floor && b.g.unresponsive(p.lease.Target)
}

// failed returns the engines that get no piece now because they have failed.
func (b *batch) failed() []cluster.EngineID { return b.tried.InBackoff(time.Now()) }

// awaitEngine waits in the queue. If no engine is left, the client gets the last refusal. If there was none, awaitEngine returns
// errWhole, so that the unsplit request goes to a fallback provider or gets the proper error.
func (b *batch) awaitEngine() (grant, error) {
	b.leaveQueue()
	claim, wait := b.needs, withinLimits
	if !b.began.IsZero() { // a batch that has begun is one request, and goes on to its end
		wait = inQueue
	}
	granted, err := b.g.lease(b.x, &claim, b.failed(), wait)
	if is[*cluster.NoRoomError](err) && !b.began.IsZero() { // a full queue must not waste the work so far
		claim.Purpose = cluster.ForRetry
		granted, err = b.g.lease(b.x, &claim, b.failed(), wait)
	}
	switch {
	case errors.Is(err, cluster.ErrNobody) && b.refusal != nil:
		return grant{}, errRefused
	case errors.Is(err, cluster.ErrNobody):
		return grant{}, errWhole
	case err != nil:
		return grant{}, b.g.whyNoLease(b.req, err)
	}
	return granted, nil
}

// use sends a piece to the engine of a lease. If the engine is not needed, it frees the slot and returns false.
func (b *batch) use(granted grant, plan plan) bool {
	texts, twin, needed := plan.textsFor(granted.ID())
	if !needed {
		granted.giveBack()
		return false
	}
	if b.began.IsZero() { // pin the model, so that vectors of two models are never mixed
		b.began, b.needs.Pinned, b.needs.Digest = time.Now(), true, modelDigest(granted.Target, b.req.Key())
	}
	if twin == nil {
		b.removeOpen(texts)
	}
	b.start(granted, texts, twin)
	return true
}

// waiter is a batch's place in the scheduler's queue while other pieces run. Without it, a batch that has a slow engine would never get
// its turn at a busy fast one.
type waiter struct {
	lease  chan grant // receives one grant, whose Lease may be nil
	cancel context.CancelFunc
}

// granted returns a channel that blocks for a nil waiter.
func (w *waiter) granted() <-chan grant {
	if w == nil {
		return nil
	}
	return w.lease
}

// joinQueue waits beside the running pieces, if an engine that could help is busy with other requests. It does not use
// Gateway.lease, because this wait ends before the request does, and operators should see the request running.
func (b *batch) joinQueue(plan plan) {
	if b.waiter != nil || !plan.missesEngine() {
		return
	}
	ctx, cancel := context.WithCancel(b.ctx)
	w, r, failed := &waiter{make(chan grant, 1), cancel}, b.helperClaim(plan), b.failed()
	r.Idle = false
	// To refuse this waiter would free no memory, and save no time.
	r.Held = 0
	r.Overhead = 0
	r.Deadline = time.Time{}
	go func() {
		lease, err := b.g.deps.Acquire(ctx, r, failed)
		if err != nil {
			periodic.Sleep(ctx, time.Second) // the running pieces go on, and the batch tries again later
		}
		w.lease <- grant{Lease: lease, claim: r, excluded: failed}
	}()
	b.waiter = w
}

// useGranted uses the lease that the waiter has received, unless its engine has failed meanwhile.
func (b *batch) useGranted(granted grant) {
	b.waiter.cancel()
	b.waiter = nil
	switch {
	case granted.Lease == nil:
	case slices.Contains(b.failed(), granted.ID()):
		granted.giveBack()
	default:
		b.use(granted, b.plan())
	}
}

func (b *batch) leaveQueue() {
	if b.waiter == nil {
		return
	}
	b.waiter.cancel()
	granted := <-b.waiter.lease
	if granted.Lease != nil {
		granted.giveBack()
	}
	b.waiter = nil
}
