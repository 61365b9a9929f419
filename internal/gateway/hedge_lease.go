package gateway

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// suspicion says how likely a silent attempt is stuck. The likelier that is, the more its hedge may disturb others.
type suspicion uint8

const (
	// mayBeSlow takes only a free slot, and yields it when somebody needs it.
	mayBeSlow suspicion = iota
	// hasStalled waits at the head of the queue, and may pause a background job. It evicts no model.
	hasStalled
	// isLost counts as broken, so it may also evict a model.
	isLost
)

// hedgeLease waits for the slot of a hedge.
type hedgeLease func(context.Context) (grant, error)

// leaseForHedge returns how a hedge gets a slot of another engine than that of the silent attempt. It returns nil if the hedge may take
// only a free slot, and there is none.
func (g *Gateway) leaseForHedge(a *attempt, c cluster.Claim, excluded []cluster.EngineID, yield func(), why suspicion) hedgeLease {
	excluded = append(slices.Clip(excluded), a.target.ID())

	// A hedge cannot be paused, so that of a background job must be able to yield.
	if why == hasStalled && c.Priority == cluster.Low {
		why = mayBeSlow
	}

	// The silent engine does not count as down, so it is no reason to use a fallback provider.
	c.FallbackPolicy = min(c.FallbackPolicy, cluster.FallBackIfAlone)
	c.Pauser = nil
	c.SearchEnds = time.Time{}
	c.HasStalled = why == hasStalled
	c.Purpose = cluster.ForTakeover
	if why != isLost {
		g.limitToHedge(&c, a)
	}
	if why != mayBeSlow {
		return func(ctx context.Context) (grant, error) { return g.leaseFirst(ctx, a.x, &c, excluded) }
	}

	c.Yield = yield
	granted, err := g.lease(a.x, &c, excluded, ifFree)
	if err != nil {
		return nil
	}
	return alreadyLeased(granted)
}

func alreadyLeased(granted grant) hedgeLease {
	return func(context.Context) (grant, error) { return granted, nil }
}

// limitToHedge narrows a claim to the engines that may run beside an attempt which is perhaps only slow.
func (g *Gateway) limitToHedge(c *cluster.Claim, a *attempt) {
	// The model must be loaded there. If all streams of the silent engine are stuck, an idle node with room for it will do too.
	c.Purpose = cluster.ForHedge
	c.Idle = g.streamsStuck(a.target)

	// A request that waits for other responses moves as it would in the scheduler's queue, which expects a wait to last as long again.
	if !c.Idle && a.tracker.IsQueued() {
		c.Idle = true
		c.IdleWithin = time.Since(a.sent)
	}

	// The prefill of a long prompt is silent. An engine that truncates the prompt would always win, so the hedge
	// needs as large a context window.
	const worstBytesPerToken = 1
	maxTokens := c.Tokens(worstBytesPerToken)
	silentWindow := cmp.Or(c.NumCtx, g.windowOn(a.target, &c.Request), maxTokens)
	c.MinContext = max(c.MinContext, min(maxTokens, silentWindow))
}

// streamsStuck reports whether all responses of a node's engine to this gateway are silent.
func (g *Gateway) streamsStuck(target cluster.Target) bool {
	last := g.lastToken(target)
	return last > 0 && time.Since(time.Unix(0, last)) >= g.cfg().Stall.Ceiling
}

// suspectRequest judges an attempt whose first token is overdue.
func (g *Gateway) suspectRequest(a *attempt) suspicion {
	runner := g.runnerState(a)
	seemsFrozen := runner.isStill() || (runner == runnerUnseen && g.isFrozen(a))
	switch {
	case g.unresponsive(a.target):
		return isLost
	case a.claim.GoesFirst() || seemsFrozen:
		return hasStalled
	}
	return mayBeSlow
}

// suspect judges the stream's silent attempt.
func (s *stream) suspect(silent time.Duration) suspicion {
	const (
		// These are multiples of Stall.Ceiling. On a slow CPU, the prefill of another prompt can hold up a healthy stream for tens of seconds.
		textIsLostAfter = 6
		callStallsAfter = 12
	)

	a := s.current
	if a.outcome.First == 0 {
		return s.g.suspectRequest(a)
	}

	ceiling := s.g.cfg().Stall.Ceiling
	mayWork := s.mayWorkSilently()
	stallsAfter := max(ceiling, maxGapFactor*s.gaps.max)
	if mayWork && !s.g.runnerState(a).isStill() {
		stallsAfter = max(stallsAfter, callStallsAfter*ceiling)
	}

	switch {
	case s.g.unresponsive(a.target):
		return isLost
	case !mayWork && silent >= textIsLostAfter*ceiling:
		return isLost
	case silent >= stallsAfter:
		return hasStalled
	}
	return mayBeSlow
}

// mayWorkSilently reports whether the stream's engine may be generating output that it has not sent.
func (s *stream) mayWorkSilently() bool {
	a := s.current
	mayHoldOutput := s.mayBeSilent() || a.inToolCall
	return mayHoldOutput && !s.g.unresponsive(a.target) && s.g.runnerState(a) != runnerIsFrozen
}
