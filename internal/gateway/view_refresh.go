package gateway

import (
	"context"
	"slices"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/dialect"
)

// Idle nodes poll their engines less often, so after an idle period the View, this node's snapshot of the cluster, may be outdated.
// Refreshing it usually takes milliseconds. If a node is slow, a request waits only as long as an outdated View could harm it.
const (
	freshWaitKnown   = 250 * time.Millisecond // the model has a replica, and a wrong choice is retried
	freshWait        = time.Second            // the request concerns more than one model
	freshWaitUnknown = 4 * time.Second        // the client would get a 404
)

// isHealthCheck reports whether monitors poll the route. Such a request must not wake an idle cluster.
func (rt *route) isHealthCheck() bool { return rt.path == "/{$}" || rt.path == dialect.VersionRoute }

// usesOneModel reports whether the route needs fresh facts on only one model. /api/show counts, because `ollama run` calls it before
// its prompt.
func (rt *route) usesOneModel() bool { return rt.infers() || rt.path == dialect.ShowRoute }

// awaitFreshView waits for a fresh View, but no longer than limit.
func (x *exchange) awaitFreshView(limit time.Duration) {
	if x.hasFreshView() {
		return
	}
	select {
	case <-x.viewFresh:
	case <-x.ctx.Done():
	case <-time.After(limit):
	}
}

func (x *exchange) hasFreshView() bool {
	select {
	case <-x.viewFresh:
		return true
	default:
		return x.viewFresh == nil
	}
}

// awaitFreshModel waits for fresh facts on a model. A request for a loaded model does not wait, because its node was not idle.
func (g *Gateway) awaitFreshModel(x *exchange, model string) {
	if x.hasFreshView() || model == "" {
		return
	}

	view := g.deps.View()
	key, _ := view.Lookup(model)
	holders := view.Holders(key)
	isWarm := func(r cluster.Replica) bool {
		_, loaded := r.LoadedModel(key)
		return loaded && r.Serves()
	}
	if slices.ContainsFunc(holders, isWarm) {
		return
	}

	isKnown := len(holders) > 0 || cluster.CloudModel(key) || len(g.deps.Resolve(model)) > 0
	if isKnown {
		x.awaitFreshView(freshWaitKnown)
	} else {
		x.awaitFreshView(freshWaitUnknown)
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
	hasOllama := own.Engine != nil && own.Engine.Can().Truncates
	if !hasOllama {
		return
	}

	if g.needsRecheck(x, view, own, model) {
		g.recheck(x.ctx, own)
	}
}

// needsRecheck reports whether outdated facts about this node's Ollama could make a request for the model fail.
func (g *Gateway) needsRecheck(x *exchange, view *cluster.View, own cluster.Target, model string) bool {
	key, _ := view.Lookup(model)
	holders := view.Holders(key)
	ownModel, hasModel := own.Model(key)
	isDown := own.Engine.Condition == cluster.EngineDown
	switch {
	case hasModel && !isDown:
		return g.deps.IsOutdated(ownModel)
	case !x.route.usesOneModel():
		// A request such as a pull needs this node's Ollama, which may be back already.
		return isDown
	case hasModel:
		// Ollama may be back already, which matters only if no other engine can serve the model.
		return !slices.ContainsFunc(holders, cluster.Replica.Serves)
	}

	isElsewhere := slices.ContainsFunc(holders, cluster.Replica.Serves) || len(view.InFallbacks(key)) > 0 || cluster.CloudModel(key)
	if isElsewhere {
		return false
	}

	// Unless the name is an alias, it may be a model that was just created here.
	return own.Engine.Condition != cluster.EngineSilent && len(g.deps.Resolve(model)) == 0
}

// recheck probes an engine. Requests that come meanwhile share that probe.
func (g *Gateway) recheck(ctx context.Context, own cluster.Target) {
	probed := g.rechecks.DoChan("", func() (any, error) {
		g.deps.Refresh(context.WithoutCancel(ctx), own)
		return nil, nil
	})
	select {
	case <-probed:
	case <-ctx.Done():
	}
}
