package gateway

import (
	"context"
	"slices"
	"sync/atomic"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/periodic"
)

// drains knows the nodes that have been draining or unavailable for longer than gateway.resume.drain_grace.
type drains struct {
	over   atomic.Pointer[[]cluster.NodeID] // nil if there are none, as nearly always
	moving chan struct{}
}

// maxMoves is how many responses a gateway moves at the same time. For each one, another node repeats the prefill.
const maxMoves = 8

func newDrains() drains { return drains{moving: make(chan struct{}, maxMoves)} }

// Run measures the demand and watches which nodes drain or stop, until ctx ends. The grace begins when this gateway hears
// of it, so no clocks are compared.
func (g *Gateway) Run(ctx context.Context) {
	ticker := periodic.NewTicker(ctx, drainCheck)
	defer ticker.Stop()
	since := map[cluster.NodeID]time.Time{}
	for {
		now := time.Now()
		g.measureDemand(now)
		g.noteOutages(now)
		var over []cluster.NodeID
		for _, n := range g.deps.View().Nodes {
			if n.State != cluster.Draining && n.State != cluster.Drained && n.Unavailable == "" {
				delete(since, n.ID)
				continue
			}
			if since[n.ID].IsZero() {
				since[n.ID] = now
			}
			if now.Sub(since[n.ID]) >= g.cfg().Resume.DrainGrace {
				over = append(over, n.ID)
			}
		}
		if over == nil {
			g.drains.over.Store(nil)
		} else {
			g.drains.over.Store(&over)
		}
		select {
		case <-ctx.Done():
			return
		case <-ticker.C:
		}
	}
}

const drainCheck = 250 * time.Millisecond

// drainState records a stream's attempts to move off a drained node.
type drainState struct {
	stays    bool      // it cannot move
	next     time.Time // when to try again
	failures int
}

// mustLeaveDrained reports whether the stream's node has been draining for too long, and the stream can move at this point.
func (s *stream) mustLeaveDrained() bool {
	if s.x.probe != nil {
		return s.x.probe.leavesNow(s)
	}
	over := s.g.drains.over.Load()
	if over == nil || !slices.Contains(*over, s.from.target.Node.ID) {
		return false
	}
	if t := s.from.target; t.IsFallback() { // it serves on a node that is only unavailable
		if now, there := s.g.deps.View().Target(t.ID()); there && now.Serves() {
			return false
		}
	}
	if s.half.record != nil || s.toolTokens > 0 { // no engine can finish half a character or half a call
		return false
	}
	return !s.drain.stays && !time.Now().Before(s.drain.next)
}

const (
	errLate        cannotResumeError = "moving the stream would have taken too long"
	errNothingLeft cannotResumeError = "the response is already complete"
)

// move has another engine take the stream over from a drained node. That node is dropped only when the other has begun.
func (j *job) move() *failure {
	next, failed := j.askToMove()
	if failed != nil {
		return failed
	}
	j.stream.leave(cluster.Abandoned)
	return j.switchTo(next)
}

// askToMove returns a continuation that has overtaken the drained node in time.
func (j *job) askToMove() (*continuation, *failure) {
	select {
	case j.g.drains.moving <- struct{}{}:
		defer func() { <-j.g.drains.moving }()
	default:
		return nil, noLease(errNoSlot)
	}
	claim := j.stream.takeoverClaim()
	claim.FallbackPolicy = cluster.NeverFallBack // the drained node still works
	granted, err := j.g.lease(j.x, claim, append(slices.Clip(j.search.passed), j.cause.target.ID()), ifFree)
	if err != nil {
		return nil, noLease(err)
	}
	ctx, cancel := context.WithCancelCause(j.x.ctx) // a continuation that wins lives as long as the request
	late := time.AfterFunc(time.Until(j.search.deadline), func() { cancel(errLate) })
	next, failed := j.stream.resumer().takeOver(ctx, granted)
	inTime := late.Stop() && time.Now().Before(j.search.deadline)
	switch {
	case !inTime || j.x.ctx.Err() != nil:
		failed = failedAt(granted.Target, errLate)
	case failed == nil && next.attempt == nil:
		failed = failedAt(granted.Target, errNothingLeft)
	case failed == nil:
		return next, nil
	}
	if next != nil {
		next.drop()
	}
	cancel(nil)
	return nil, failed
}

// moveRetry is the backoff after the first move that failed. It doubles each time, since the client waits during a move.
const moveRetry = 10 * time.Second

// stay leaves the stream on its drained node, until the next try or to its end.
func (j *job) stay(toEnd bool) {
	d := &j.stream.drain
	d.stays, d.next = toEnd, time.Now().Add(drainCheck)
	if j.search.last == nil { // no engine was free
		return
	}
	d.next = time.Now().Add(moveRetry << min(d.failures, 10))
	d.failures++
	j.g.metrics.resumes.WithLabelValues("drained", "stayed").Inc()
	j.g.deps.Log.Debug("cannot move a stream off a drained node; it will finish there", "id", j.x.id, "node", j.cause.target.Name(),
		"why", j.search.result())
}
