package gateway

import (
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// An engine can freeze and still answer its node's health checks. Once a hedge has overtaken one of its requests, the others inside it are
// hedged without waiting for Stall.Ceiling. A mistake costs little, because a hedge evicts no model, and must respond first to win.

// runner is a model in an engine. Ollama runs each one in a process of its own.
type runner struct {
	engine cluster.EngineID
	model  string
}

// noteStall records that a hedge has overtaken the attempt. A concurrency trial without a token does not count, because
// it may have been queued in the engine.
func (g *Gateway) noteStall(a *attempt) {
	if !a.lease.Trial || a.x.progress.lastTokenAt.Load() > 0 {
		g.stalls.Store(runner{a.target.ID(), a.claim.Key()}, time.Now())
	}
}

// isFrozen reports whether the attempt was inside its runner when another one stalled there, and the engine has sent no token since.
func (g *Gateway) isFrozen(a *attempt) bool {
	noted, _ := g.stalls.Load(runner{a.target.ID(), a.claim.Key()})
	stalledAt, _ := noted.(time.Time)
	if stalledAt.Before(a.sent) {
		return false
	}
	silentSince := stalledAt.Add(-g.cfg().Stall.Floor / 2)
	return g.lastToken(a.target) < silentSince.UnixNano()
}

// lastToken returns when an engine last sent a token to one of this gateway's running requests, in Unix nanoseconds; 0 if it has not.
func (g *Gateway) lastToken(target cluster.Target) (last int64) {
	g.requests.each(func(x *exchange) {
		if at := x.progress.target.Load(); at != nil && at.ID() == target.ID() {
			last = max(last, x.progress.lastTokenAt.Load())
		}
	})
	return last
}
