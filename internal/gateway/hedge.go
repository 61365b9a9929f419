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

// hedgeRequest returns a hedge for a request whose first attempt has not begun to respond, nil if no engine is free. The engines of
// earlier hedges are in lost. They are asked again only if the silent engine is unresponsive.
func (g *Gateway) hedgeRequest(req *request, first *attempt, lost *failover.Tried, yield func()) hedge {
	all := slices.Concat(first.excluded, lost.All())
	excluded, silent := all, first.target
	if g.unresponsive(silent) { // any engine will do
		excluded = first.excluded
	}
	granted, err := g.leaseForHedge(first.x, *first.claim, silent, excluded, yield)
	if err != nil && first.lease.Overflow != nil {
		granted = grant{Lease: first.lease.Overflow(append(all, silent.ID())), claim: first.claim, excluded: all}
	}
	if granted.Lease == nil {
		return nil
	}
	first.x.attempts++
	return func(ctx context.Context) (*continuation, *failure) {
		defer g.abortIfDead(granted.Target, yield)()
		a, failed := g.start(ctx, first.x, req, granted, noHedge)
		if failed == nil {
			failed = g.overtake(req, a, silent)
		}
		if failed == nil {
			return &continuation{attempt: a}, nil
		}
		a.close()
		lost.Add(granted.ID()) // also if it gave its slot away, or a slow but healthy engine's prompt would be sent again and again
		return nil, failed
	}
}

// overtake reads a hedge of a whole request until it is ahead of the silent engine.
func (g *Gateway) overtake(req *request, a *attempt, silent cluster.Target) *failure {
	var err error
	switch {
	case !a.isStream:
	case req.has(dialect.Tools) && req.holdsCallsOn(silent.Engine) && !g.unresponsive(silent):
		// The silent engine may be generating a tool call. A first word does not show that this engine is faster.
		err = a.readUntil(func(e dialect.Event) (bool, error) { return e.ToolDone || e.Done || a.n > maxRecord/2, nil })
	default:
		err = a.readUntil(func(e dialect.Event) (bool, error) { return e.Says(), nil })
	}
	if err != nil {
		return failedAt(a.target, err)
	}
	return nil
}

// hedgeStream returns a hedge for a stream whose engine is silent in the middle, or nil.
func (s *stream) hedgeStream(silent time.Duration, yield func()) hedge {
	a := s.from
	switch failover.Decide(s.state(), s.kindOfSilence(silent)).Action {
	case failover.EndTurn:
		return func(context.Context) (*continuation, *failure) { return onlyEnd(), nil }
	case failover.Relay:
		return nil
	}
	granted, err := s.g.leaseForHedge(s.x, *s.takeoverClaim(), a.target, nil, yield)
	if err != nil {
		return nil
	}
	r := s.resumer()
	mayWork := (s.mayBeSilent() || a.calling) && !s.g.unresponsive(a.target)
	mayEnd := silent >= s.longestSilence()
	return func(ctx context.Context) (*continuation, *failure) {
		defer r.g.abortIfDead(granted.Target, yield)()
		if mayWork {
			return r.outrun(ctx, granted, mayEnd)
		}
		return r.takeOver(ctx, granted)
	}
}

// leaseForHedge leases a slot of another engine. A hedge must disturb nobody. So the engine must have the model loaded and a free
// slot, and the hedge gives the slot back when somebody needs it. If all streams of the silent engine are stuck, an idle node with
// room for the model will do too. Only if the engine does not even respond to its own node, the request takes the best other one.
func (g *Gateway) leaseForHedge(
	x *exchange, c cluster.Claim, silent cluster.Target, excluded []cluster.EngineID, yield func(),
) (grant, error) {
	c.Purpose, c.Pauser = cluster.ForTakeover, nil
	c.FallbackPolicy = min(c.FallbackPolicy, cluster.FallBackIfAlone) // the silent engine is not down
	if !g.unresponsive(silent) {
		c.Purpose, c.Idle, c.Yield = cluster.ForHedge, g.streamsStuck(silent), yield
		// The prefill of a long prompt is silent. An engine that truncates the prompt would always win, so the hedge
		// needs as large a context window.
		most := c.Tokens(1)
		c.MinContext = max(c.MinContext, min(most, cmp.Or(c.NumCtx, g.contextOn(silent, &c.Request), most)))
	}
	return g.lease(x, &c, append(slices.Clip(excluded), silent.ID()), ifFree)
}

// streamsStuck tells whether all responses of a node's engine to this gateway are silent.
func (g *Gateway) streamsStuck(target cluster.Target) bool {
	last := g.lastToken(target)
	return last > 0 && time.Since(time.Unix(0, last)) >= g.cfg().Stall.Ceiling
}

// unresponsive tells whether a node's engine does not even answer its own node, or the node has sent no heartbeat for some
// seconds.
func (g *Gateway) unresponsive(target cluster.Target) bool {
	now, there := g.deps.View().Target(target.ID())
	switch n := now.Node; {
	case !there || n.Condition == cluster.Dead:
		return true
	case n.Condition == cluster.Suspect && !n.LastSeen.IsZero() && time.Since(n.LastSeen) > unresponsiveAfter:
		return true
	}
	return now.Engine.Condition == cluster.EngineSilent || now.Engine.Condition == cluster.EngineDown
}

// unresponsiveAfter allows for late heartbeats, which come every second.
const unresponsiveAfter = 4 * time.Second
