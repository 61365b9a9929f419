package gateway

import (
	"context"
	"slices"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// After an idle period the View may be outdated: see Deps.UseFacts. Fresh facts usually take milliseconds. If a node is slow to give
// them, a request waits only as long as outdated facts could harm it.
const (
	factsWaitHeld    = 250 * time.Millisecond // the model has a replica, and a wrong choice is retried
	factsWait        = time.Second
	factsWaitUnknown = 4 * time.Second // the client would get a 404
)

// isHealthCheck reports whether monitors poll the route. Such a request must not wake an idle cluster.
func (rt *route) isHealthCheck() bool { return rt.path == "/{$}" || rt.path == "/api/version" }

// usesOneModel reports whether awaitFactsOn is enough for the route. `ollama run` asks for /api/show before its prompt.
func (rt *route) usesOneModel() bool { return rt.infers() || rt.path == "/api/show" }

// awaitFacts waits for a fresh View, but no longer than limit.
func (x *exchange) awaitFacts(limit time.Duration) {
	if x.hasFacts() {
		return
	}
	select {
	case <-x.facts:
	case <-x.ctx.Done():
	case <-time.After(limit):
	}
}

func (x *exchange) hasFacts() bool {
	select {
	case <-x.facts:
		return true
	default:
		return x.facts == nil
	}
}

// awaitFactsOn waits for fresh facts on a model. A request for a loaded model does not wait, because its node was not idle.
func (g *Gateway) awaitFactsOn(x *exchange, model string) {
	if x.hasFacts() || model == "" {
		return
	}
	view := g.deps.View()
	key, _ := view.Lookup(model)
	holders := view.Holders(key)
	isWarm := func(r cluster.Replica) bool {
		_, loaded := r.LoadedModel(key)
		return loaded && r.Serves()
	}
	switch {
	case slices.ContainsFunc(holders, isWarm):
	case len(holders) > 0, cluster.CloudModel(key), len(g.deps.Resolve(model)) > 0:
		x.awaitFacts(factsWaitHeld)
	default:
		x.awaitFacts(factsWaitUnknown)
	}
}

// recheckOwnEngine probes this node's Ollama first if facts that are a few seconds old could make the request fail. The machine's owner
// may just have created or changed the model, or restarted Ollama.
func (g *Gateway) recheckOwnEngine(x *exchange, model string) {
	if g.deps.IsOutdated == nil || model == "" {
		return
	}
	view := g.deps.View()
	own := view.SelfNode().Main()
	if own.Engine == nil || !own.Engine.Can().Truncates {
		return
	}
	key, _ := view.Lookup(model)
	holders := view.Holders(key)
	held, holds := own.Model(key)
	isDown := own.Engine.Condition == cluster.EngineDown
	var outdated bool
	switch {
	case holds && !isDown:
		outdated = g.deps.IsOutdated(held)
	case !x.route.usesOneModel():
		outdated = isDown
	case holds:
		outdated = !slices.ContainsFunc(holders, cluster.Replica.Serves)
	case len(holders) > 0, len(view.InFallbacks(key)) > 0, cluster.CloudModel(key):
	default:
		outdated = own.Engine.Condition != cluster.EngineSilent && len(g.deps.Resolve(model)) == 0
	}
	if outdated {
		g.recheck(x, own)
	}
}

// recheck probes an engine. Requests that come meanwhile share that probe.
func (g *Gateway) recheck(x *exchange, own cluster.Target) {
	probed := g.rechecks.DoChan("", func() (any, error) {
		g.deps.Refresh(context.WithoutCancel(x.ctx), own)
		return nil, nil
	})
	select {
	case <-probed:
	case <-x.ctx.Done():
	}
}
