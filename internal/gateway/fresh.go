package gateway

import (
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

// isHealthCheck reports whether monitors poll the route. It leaves an idle cluster idle.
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
