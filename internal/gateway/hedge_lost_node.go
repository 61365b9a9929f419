package gateway

import (
	"errors"
	"slices"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

var errNodeDied = errors.New("the node stopped responding")

// abortIfDead calls abort if an engine's node dies before stop is called. A connection to a dead node may hang for many minutes.
func (g *Gateway) abortIfDead(target cluster.Target, abort func()) (stop func()) {
	return abortWhen(func() bool { return g.isDead(target) }, abort)
}

// abortLostHedge calls abort if a hedge's own engine is lost before stop is called. Only one hedge runs at a time, so it would keep a third
// engine from being asked. An engine that has merely gone silent is given up only if such a third one responds.
func (g *Gateway) abortLostHedge(req *request, silent, hedged cluster.Target, abort func()) (stop func()) {
	isAlternative := func(r cluster.Replica) bool {
		isThird := r.ID() != silent.ID() && r.ID() != hedged.ID()
		return isThird && r.Serves() && r.Node.Punctual()
	}
	return abortWhen(func() bool {
		return g.isDead(hedged) || (g.unresponsive(hedged) && slices.ContainsFunc(g.deps.View().Holders(req.Key()), isAlternative))
	}, abort)
}

func (g *Gateway) isDead(target cluster.Target) bool {
	n := g.deps.View().Node(target.Node.ID)
	return n == nil || n.Condition == cluster.Dead
}

// abortWhen calls abort once isLost returns true, unless stop is called before.
func abortWhen(isLost func() bool, abort func()) (stop func()) {
	stopped := make(chan struct{})
	go func() {
		for {
			select {
			case <-stopped:
				return
			case <-time.After(hedgeInterval):
			}

			if isLost() {
				abort()
				return
			}
		}
	}()
	return func() { close(stopped) }
}
