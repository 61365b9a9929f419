package gateway

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// drains knows the nodes that have been draining for longer than gateway.resume.drain_grace.
type drains struct {
	over   atomic.Pointer[[]cluster.NodeID] // nil if there are none, as nearly always
	moving chan struct{}
}

// maxMoves is how many answers a gateway moves at the same time. For each one, another node reads the prompt again.
const maxMoves = 8

func newDrains() drains { return drains{moving: make(chan struct{}, maxMoves)} }

// Run measures the demand and watches which nodes drain or stop, until ctx ends. The grace begins when this gateway hears
// of it, so no clocks are compared.
func (g *Gateway) Run(ctx context.Context) {
	ticker := time.NewTicker(drainCheck)
	defer ticker.Stop()
	since := map[cluster.NodeID]time.Time{}
	for {
		now := time.Now()
		g.measureDemand(now)
		g.noteOutages(now)
		var over []cluster.NodeID
		for _, n := range g.deps.View().Nodes {
			if n.State != cluster.Draining && n.State != cluster.Drained {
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

// leaveDrained lets another node go on with an answer whose node has been draining for too long. The first node is dropped
// only when the other has begun. nil means that the answer stays where it is.
func (s *stream) leaveDrained(a *answer) *breakError {
	over := s.g.drains.over.Load()
	if over == nil || s.unmovable || s.half.bytes > 0 || !slices.Contains(*over, a.target.Node.ID) {
		return nil
	}
	if s.g.cfg().Resume.Attempts == 0 || s.tooLong || s.toolDone || s.tracker.Finished() {
		s.unmovable = true
		return nil
	}
	now := time.Now()
	if now.Before(s.nextMove) {
		return nil
	}
	select {
	case s.g.drains.moving <- struct{}{}:
	default: // it tries again with one of the next records
		return nil
	}
	defer func() { <-s.g.drains.moving }()
	next, err := s.move(a.target)
	switch {
	case err != nil:
		s.nextMove = time.Now().Add(moveRetry << min(s.failedMoves, 10))
		s.failedMoves++
		s.g.metrics.resumes.WithLabelValues("drained", "stayed").Inc()
		s.g.deps.Log.Debug("cannot move a stream off a drained node; it will finish there", "id", s.x.id, "node", a.target.Name(), "why", err)
		return nil
	case next == nil:
		s.nextMove = time.Now().Add(drainCheck)
		return nil
	}
	return &breakError{kind: "drained", err: errors.New("the node is drained"), next: next, since: now}
}

// moveRetry is the pause after the first move that failed. It doubles each time, since the client waits during a move.
const moveRetry = 10 * time.Second

// move asks other nodes for the rest of an answer. It returns nil without an error if no node is free.
func (s *stream) move(from cluster.Target) (*rest, error) {
	ctx, cancel := context.WithCancelCause(s.x.ctx) // the rest lives as long as the request
	late := time.AfterFunc(s.g.cfg().Resume.Wait, func() { cancel(errLate) })
	r := s.restRequest(modelDigest(from, s.req.Key()), s.window(from))
	r.Leaving = cluster.Stays // the drained machine still works
	tried := []cluster.EngineID{from.ID()}
	var last error
	for ctx.Err() == nil && !s.unmovable {
		lease := s.g.deps.Try(&r, tried)
		if lease == nil {
			break
		}
		refused := s.refused.Load()
		next, err := s.takeOver(ctx, lease)
		if err == nil && next.answer == nil {
			err = errNothingLeft
		}
		if err == nil && late.Stop() {
			return next, nil
		}
		if err == nil {
			next.drop()
			err = errLate
		}
		last = fmt.Errorf("node %s: %w", lease.Name(), err)
		s.unmovable = errors.As(err, new(*cannotResumeError)) || errors.Is(err, errDiverged) || errors.Is(err, errNothingLeft) || ctx.Err() != nil
		if refused == s.refused.Load() { // otherwise the node may still go on by another method
			tried = append(tried, lease.ID())
		}
	}
	late.Stop()
	cancel(nil)
	return nil, last
}

// What keeps an answer where it is.
var (
	errLate        = errors.New("moving the stream would have taken too long")
	errDiverged    = errors.New("it generated a different response to the same request")
	errNothingLeft = errors.New("the response is already complete")
)
