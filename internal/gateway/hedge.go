package gateway

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/dialect"
	"github.com/ollamamax/ollamamax/internal/gateway/failover"
)

// hedge is a second request for a response, sent to another engine while the first one is silent. It returns when the other
// engine has sent something new. It runs beside the job, which learns only of a hedge that has won. It waits for a slot
// only until queued ends.
type hedge func(ctx, queued context.Context) (*continuation, *failure)

// mayHedge reports whether two engines may serve the request at the same time.
func (req *request) mayHedge() bool {
	return !req.Loads && failover.Decide(failover.State{Repeat: req.repeat()}, failover.Silent).Action == failover.Hedge
}

// hedgeRequest returns a hedge for a request whose first attempt has not begun to respond, or nil if no engine is free. lost collects the
// engines whose hedges have failed. yield cancels the hedge.
func (g *Gateway) hedgeRequest(req *request, first *attempt, lost *failover.Tried, yield func()) hedge {
	// The engines of earlier hedges are asked again only if the silent engine is unresponsive.
	silent := first.target
	tried := slices.Concat(first.excluded, lost.All())
	excluded := tried
	if g.unresponsive(silent) {
		excluded = first.excluded
	}

	// If no engine of the cluster can take it, the request may overflow to a fallback provider.
	overflow := func() (grant, bool) {
		if first.lease.Overflow == nil {
			return grant{}, false
		}
		provider := first.lease.Overflow.ToProvider(append(tried, silent.ID()))
		return grant{Lease: provider, claim: first.claim, excluded: tried}, provider != nil
	}
	lease := g.leaseForHedge(first, *first.claim, excluded, yield, g.suspectRequest(first))
	if lease == nil {
		provider, overflows := overflow()
		if !overflows {
			return nil
		}
		lease = alreadyLeased(provider)
	}

	run := func(ctx context.Context, granted grant) (*continuation, *failure) {
		first.x.attempts.Add(1)
		stop := g.abortLostHedge(req, silent, granted.Target, yield)
		defer stop()
		a, failed := g.start(ctx, first.x, req, granted, noHedge)
		if failed == nil {
			failed = g.overtake(req, a, silent)
		}
		if failed == nil {
			return &continuation{attempt: a}, nil
		}

		// The engine counts as lost even if the hedge only gave its slot away. Otherwise the prompt of a slow but healthy engine would be
		// sent again and again.
		a.close()
		lost.Add(granted.ID())
		return nil, failed
	}
	return func(ctx, queued context.Context) (*continuation, *failure) {
		granted, err := lease(queued)
		if err != nil && !errors.Is(err, context.Canceled) {
			granted, _ = overflow()
		}
		if granted.Lease == nil {
			return nil, noLease(err)
		}
		return g.runMovable(ctx, first.x, granted, run)
	}
}

// maxReadAhead is how many bytes of a hedge's response are buffered before it counts as ahead of the silent engine.
const maxReadAhead = maxRecord / 2

// overtake reads a hedge of a whole request until it is ahead of the silent engine.
func (g *Gateway) overtake(req *request, a *attempt, silent cluster.Target) *failure {
	if !a.isStream {
		return nil
	}

	var err error
	if req.has(dialect.Tools) && req.holdsCallsOn(silent.Engine) && !g.unresponsive(silent) {
		// The silent engine may be generating a tool call. A first word does not show that this engine is faster.
		err = a.readUntil(func(e dialect.Event) (bool, error) { return e.ToolDone || e.Done || a.n > maxReadAhead, nil })
	} else {
		err = a.readUntil(func(e dialect.Event) (bool, error) { return e.HasOutput(), nil })
	}
	if err != nil {
		return failedAt(a.target, err)
	}
	return nil
}

// hedgeStream returns a hedge for a stream whose engine is silent in the middle, or nil.
func (s *stream) hedgeStream(silent time.Duration, yield func()) hedge {
	a := s.current
	switch failover.Decide(s.state(), failover.Silent).Action {
	case failover.Close:
		// No second engine is needed, because the model has already ended its turn.
		return func(_, _ context.Context) (*continuation, *failure) { return onlyEnd(), nil }
	case failover.Relay:
		return nil
	}

	// If the first engine may be generating a tool call, the second must get through that call to win. Otherwise one new token is enough.
	mayWork := s.mayWorkSilently()

	claim := s.takeoverClaim()
	claim.AnyVariant = s.g.unresponsive(a.target) && s.mayChangeVariant()
	lease := s.g.leaseForHedge(a, *claim, nil, yield, s.suspect(silent))
	if lease == nil {
		return nil
	}

	r := s.resumer()
	mayEnd := silent >= s.longestSilence()
	run := func(ctx context.Context, granted grant) (*continuation, *failure) {
		stop := r.g.abortLostHedge(r.req, a.target, granted.Target, yield)
		defer stop()
		if mayWork {
			return r.outrun(ctx, granted, mayEnd)
		}
		return r.takeOver(ctx, granted)
	}
	return func(ctx, queued context.Context) (*continuation, *failure) {
		granted, err := lease(queued)
		if err != nil {
			return nil, noLease(err)
		}
		return r.g.runMovable(ctx, r.x, granted, run)
	}
}

// unresponsive reports whether an engine fails its node's health checks, or the node has sent no heartbeat for some seconds.
func (g *Gateway) unresponsive(target cluster.Target) bool {
	current, found := g.deps.View().Target(target.ID())
	switch n := current.Node; {
	case !found || n.Condition == cluster.Dead:
		return true
	case n.Condition == cluster.Suspect && !n.LastSeen.IsZero() && time.Since(n.LastSeen) > unresponsiveAfter:
		return true
	}
	return current.Engine.Condition == cluster.EngineSilent || current.Engine.Condition == cluster.EngineDown
}

// unresponsiveAfter allows for late heartbeats, which come every second.
const unresponsiveAfter = 4 * time.Second
