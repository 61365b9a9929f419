package gateway

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/dialect"
	"github.com/ollamamax/ollamamax/internal/gateway/failover"
)

// hedge is a second request for a response, sent to another engine while the first one is silent. It returns when the other
// engine has sent something new. It runs beside the job, which learns only of a hedge that has won.
type hedge func(ctx context.Context) (*continuation, *failure)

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

	// If no engine of the cluster is free, the request may overflow to a fallback provider.
	granted, err := g.leaseForHedge(first, *first.claim, excluded, yield, g.unresponsive(silent))
	if err != nil && first.lease.Overflow != nil {
		provider := first.lease.Overflow.ToProvider(append(tried, silent.ID()))
		granted = grant{Lease: provider, claim: first.claim, excluded: tried}
	}
	if granted.Lease == nil {
		return nil
	}

	first.x.attempts++
	return func(ctx context.Context) (*continuation, *failure) {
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
		return func(context.Context) (*continuation, *failure) { return onlyEnd(), nil }
	case failover.Relay:
		return nil
	}

	// If the first engine may be generating a tool call, the second must get through that call to win. Otherwise one new token is enough.
	isUnresponsive := s.g.unresponsive(a.target)
	mayWork := (s.mayBeSilent() || a.inToolCall) && !isUnresponsive
	hasStalled := a.outcome.First > 0 && !mayWork && silent >= s.g.cfg().Stall.Ceiling

	claim := s.takeoverClaim()
	claim.AnyVariant = isUnresponsive && s.mayChangeVariant()
	granted, err := s.g.leaseForHedge(a, *claim, nil, yield, isUnresponsive || hasStalled)
	if err != nil {
		return nil
	}

	r := s.resumer()
	mayEnd := silent >= s.longestSilence()
	return func(ctx context.Context) (*continuation, *failure) {
		stop := r.g.abortLostHedge(r.req, a.target, granted.Target, yield)
		defer stop()
		if mayWork {
			return r.outrun(ctx, granted, mayEnd)
		}
		return r.takeOver(ctx, granted)
	}
}

// leaseForHedge leases a slot of another engine than that of the silent attempt, without waiting. isStuck says that the
// attempt will hardly go on.
func (g *Gateway) leaseForHedge(a *attempt, c cluster.Claim, excluded []cluster.EngineID, yield func(), isStuck bool) (grant, error) {
	silent := a.target

	// The silent engine does not count as down, so it is no reason to use a fallback provider.
	c.FallbackPolicy = min(c.FallbackPolicy, cluster.FallBackIfAlone)
	c.Pauser = nil

	if isStuck {
		// The request passes the queue, and takes the best other engine even if that disturbs others.
		c.Purpose = cluster.ForTakeover
	} else {
		// A hedge must disturb nobody. It needs a free slot where the model is loaded, and yields that slot when somebody needs it. If all
		// streams of the silent engine are stuck, an idle node with room for the model will do too.
		c.Purpose = cluster.ForHedge
		c.Yield = yield
		c.Idle = g.streamsStuck(silent)

		// A request that waits for other responses moves as it would in the scheduler's queue, which expects a wait to last as long again.
		if !c.Idle && a.tracker.IsQueued() {
			c.Idle = true
			c.IdleWithin = time.Since(a.sent)
		}

		// The prefill of a long prompt is silent. An engine that truncates the prompt would always win, so the hedge
		// needs as large a context window.
		const worstBytesPerToken = 1
		maxTokens := c.Tokens(worstBytesPerToken)
		silentWindow := cmp.Or(c.NumCtx, g.windowOn(silent, &c.Request), maxTokens)
		c.MinContext = max(c.MinContext, min(maxTokens, silentWindow))
	}

	return g.lease(a.x, &c, append(slices.Clip(excluded), silent.ID()), ifFree)
}

// streamsStuck reports whether all responses of a node's engine to this gateway are silent.
func (g *Gateway) streamsStuck(target cluster.Target) bool {
	last := g.lastToken(target)
	return last > 0 && time.Since(time.Unix(0, last)) >= g.cfg().Stall.Ceiling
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
