package gateway

import (
	"context"
	"slices"
	"sync/atomic"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/periodic"
)

// drains tracks the nodes that have been draining or unavailable for longer than gateway.resume.drain_grace. Their running responses
// are moved to other nodes.
type drains struct {
	overdue atomic.Pointer[[]cluster.NodeID] // nil if there are none, as nearly always
	moving  chan struct{}                    // a semaphore for maxMoves
}

// maxMoves is how many responses a gateway moves at the same time. For each one, another node repeats the prefill.
const maxMoves = 8

func newDrains() drains { return drains{moving: make(chan struct{}, maxMoves)} }

// Run measures the demand and watches which nodes drain or stop, until ctx ends.
func (g *Gateway) Run(ctx context.Context) {
	ticker := periodic.NewTicker(ctx, drainCheck)
	defer ticker.Stop()

	since := map[cluster.NodeID]time.Time{}
	for {
		now := time.Now()
		g.measureDemand(now)
		g.noteOutages(now)
		g.noteDrains(now, since)

		if !ticker.Wait(ctx) {
			return
		}
	}
}

// noteDrains publishes the nodes whose grace period is over. since records when this gateway first saw each node draining, so no clocks of
// different nodes are compared.
func (g *Gateway) noteDrains(now time.Time, since map[cluster.NodeID]time.Time) {
	var overdue []cluster.NodeID
	for _, n := range g.deps.View().Nodes {
		if !n.State.IsDrain() && n.Unavailable == "" {
			delete(since, n.ID)
			continue
		}
		if since[n.ID].IsZero() {
			since[n.ID] = now
		}
		if now.Sub(since[n.ID]) >= g.cfg().Resume.DrainGrace {
			overdue = append(overdue, n.ID)
		}
	}

	if overdue == nil {
		g.drains.overdue.Store(nil)
	} else {
		g.drains.overdue.Store(&overdue)
	}
}

// drainCheck is the time between two checks for drained nodes.
const drainCheck = 250 * time.Millisecond

// drainState records a stream's attempts to move off a drained node.
type drainState struct {
	stays    bool      // it cannot move
	next     time.Time // when to try again
	failures int
}

// mustLeaveDrained reports whether the stream's node has been draining for too long, and the stream can move at this point.
func (s *stream) mustLeaveDrained() bool {
	// The self-test moves a stream on purpose, without a drain.
	if s.x.selfTest != nil {
		return s.x.selfTest.leavesNow(s)
	}

	overdue := s.g.drains.overdue.Load()
	if overdue == nil || !slices.Contains(*overdue, s.current.target.Node.ID) {
		return false
	}

	// A node's availability schedule does not apply to its fallback provider, which goes on serving.
	if t := s.current.target; t.IsFallback() {
		if current, found := s.g.deps.View().Target(t.ID()); found && current.Serves() {
			return false
		}
	}

	// No engine can finish half a character or half a tool call.
	endsMidCharacter := s.half.record != nil
	hasBegunToolCall := s.toolTokens > 0
	if endsMidCharacter || hasBegunToolCall {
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

// askToMove has another engine resume the stream. It succeeds if that engine produces new output before the search's deadline.
func (j *job) askToMove() (*continuation, *failure) {
	select {
	case j.g.drains.moving <- struct{}{}:
		defer func() { <-j.g.drains.moving }()
	default:
		return nil, noLease(errNoSlot)
	}

	// The drained node still works, so there is no reason to use a fallback provider.
	claim := j.stream.takeoverClaim()
	claim.FallbackPolicy = cluster.NeverFallBack
	claim.LeavesDrained = true
	excluded := append(slices.Clip(j.search.passed), j.cause.target.ID())
	granted, err := j.g.lease(j.x, claim, excluded, ifFree)
	if err != nil {
		return nil, noLease(err)
	}

	// A timer stands in for a context deadline, because a continuation that wins must live as long as the request.
	ctx, cancel := context.WithCancelCause(j.x.ctx)
	late := time.AfterFunc(time.Until(j.search.deadline), func() { cancel(errLate) })
	next, failed := j.stream.resumer().takeOver(ctx, granted)
	inTime := late.Stop() && time.Now().Before(j.search.deadline)
	switch {
	case !inTime || j.x.ctx.Err() != nil:
		failed = failedAt(granted.Target, errLate)
	case failed == nil && next.attempt == nil:
		// Only the closing records are missing, so the stream may as well end where it is.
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

// stay leaves the stream on its drained node until the next try, or for good if toEnd is set.
func (j *job) stay(toEnd bool) {
	d := &j.stream.drain
	d.stays = toEnd
	d.next = time.Now().Add(drainCheck)
	// If no engine was free, none was asked, so the next try needs no backoff.
	hasAskedEngine := j.search.last != nil
	if !hasAskedEngine {
		return
	}

	const maxDoublings = 10
	d.next = time.Now().Add(moveRetry << min(d.failures, maxDoublings))
	d.failures++
	j.g.metrics.resumes.WithLabelValues("drained", "stayed").Inc()
	j.g.deps.Log.Debug("cannot move a stream off a drained node; it will finish there", "id", j.x.id, "node", j.cause.target.Name(),
		"why", j.search.result())
}
