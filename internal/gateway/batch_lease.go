package gateway

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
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
		lease := b.g.deps.Try(b.askHelp(plan), b.failed())
		if lease == nil && len(b.running) > 0 {
			b.joinQueue(plan)
			return nil
		}
		if lease == nil {
			var err error
			if lease, err = b.awaitEngine(); err != nil {
				return err
			}
			plan = b.plan()
		}
		if !b.use(lease, plan) && len(b.running) > 0 {
			return nil
		}
	}
}

// askHelp returns the request for a further engine.
func (b *batch) askHelp(plan plan) *cluster.Request {
	r := b.needs
	r.Warm, r.Idle, r.Besides = true, plan.worthALoad(), plan.needless()
	if len(b.running) > 0 && !slices.ContainsFunc(b.running, func(p *piece) bool { return !b.isStuck(p) }) {
		r.Warm = false // any engine must do, even if it evicts a model
	}
	return &r
}

// isStuck tells whether the engine of a piece does not even answer its own node.
func (b *batch) isStuck(p *piece) bool {
	return time.Since(p.sent) >= b.g.cfg().Stall.Floor && b.g.unresponsive(p.lease.Target)
}

// failed returns the engines that get no piece now because they have failed.
func (b *batch) failed() (ids []cluster.EngineID) {
	for id, until := range b.away {
		if time.Now().Before(until) {
			ids = append(ids, id)
		}
	}
	return ids
}

// awaitEngine waits in the queue. If no engine is left, the client gets the last refusal. Without one, the whole request finds a reserve, or the
// reason why nobody can serve it.
func (b *batch) awaitEngine() (*cluster.Lease, error) {
	b.leaveQueue()
	next := *b.req
	next.Request, next.tried = b.needs, b.failed()
	lease, err := b.g.choose(b.x, &next)
	if errors.As(err, new(*cluster.NoRoomError)) && !b.began.IsZero() { // a full queue must not waste the work so far
		next.Again = true
		lease, err = b.g.choose(b.x, &next)
	}
	switch {
	case errors.Is(err, cluster.ErrNobody) && b.refusal != nil:
		return nil, errRefused
	case errors.Is(err, cluster.ErrNobody):
		return nil, errWhole
	case err != nil:
		return nil, b.g.whyNoLease(b.x, b.req, err)
	}
	if b.began.IsZero() {
		return b.checkLimits(&next, lease)
	}
	return lease, nil
}

// checkLimits does for the first lease what chooseWithinLimits does. A batch that has begun is one request, and goes on to its end.
func (b *batch) checkLimits(next *request, lease *cluster.Lease) (*cluster.Lease, error) {
	if !b.x.counted {
		return lease, nil
	}
	if wait, err := b.g.deps.Ledger.Check(cluster.CallerOf(b.x.r.Context()), machine(b.x.r)); wait == 0 && err == nil {
		return lease, nil
	}
	lease.Done(cluster.Outcome{})
	return b.g.chooseWithinLimits(b.x, next)
}

// use sends a piece to the engine of a lease. It returns false, and the slot, if the engine is not needed.
func (b *batch) use(lease *cluster.Lease, plan plan) bool {
	texts, twin, needed := plan.textsFor(lease.ID())
	if !needed {
		lease.Done(cluster.Outcome{})
		return false
	}
	if b.began.IsZero() { // the vectors of two models must never meet, even if the name changes its meaning now
		b.began, b.needs.Pinned, b.needs.Digest = time.Now(), true, modelDigest(lease.Target, b.req.Key())
	}
	if twin == nil {
		b.removeOpen(texts)
	}
	b.start(lease, texts, twin)
	return true
}

// waiter is a batch's place in the scheduler's queue while other pieces run. Without it, a batch that has a slow engine would never get
// its turn at a busy fast one.
type waiter struct {
	lease  chan *cluster.Lease // gets one, or nil
	cancel context.CancelFunc
}

// granted returns a channel that blocks for a nil waiter.
func (w *waiter) granted() <-chan *cluster.Lease {
	if w == nil {
		return nil
	}
	return w.lease
}

// joinQueue waits beside the running pieces, if an engine that could help is busy with other requests.
func (b *batch) joinQueue(plan plan) {
	if b.waiter != nil || !plan.missesEngine() {
		return
	}
	ctx, cancel := context.WithCancel(b.ctx)
	w, r, failed := &waiter{make(chan *cluster.Lease, 1), cancel}, b.askHelp(plan), b.failed()
	r.Idle, r.Held, r.Deadline = false, 0, time.Time{} // to refuse this waiter would free no memory, and save no time
	go func() {
		lease, err := b.g.deps.Acquire(ctx, r, failed)
		if err != nil {
			select { // the running pieces go on, and the batch tries again later
			case <-time.After(time.Second):
			case <-ctx.Done():
			}
		}
		w.lease <- lease
	}()
	b.waiter = w
}

// useGranted takes what the waiter has got.
func (b *batch) useGranted(lease *cluster.Lease) {
	b.waiter.cancel()
	b.waiter = nil
	switch {
	case lease == nil:
	case slices.Contains(b.failed(), lease.ID()):
		lease.Done(cluster.Outcome{})
	default:
		b.use(lease, b.plan())
	}
}

func (b *batch) leaveQueue() {
	if b.waiter == nil {
		return
	}
	b.waiter.cancel()
	if lease := <-b.waiter.lease; lease != nil {
		lease.Done(cluster.Outcome{})
	}
	b.waiter = nil
}
