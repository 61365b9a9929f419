package gateway

import (
	"context"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// A fallback provider is an engine outside the cluster, such as a hosted API. The scheduler decides when a request goes there. This file
// decides which requests may. A request must pass three checks on its way: the scheduler reads Request.FallbackPolicy, sendToFallback
// requires the permit from permitFallback, and the provider's node requires cluster.FallbackAllowedHeader.

// permitKey is the key of the exchange in a context whose requests may go to a fallback provider.
type permitKey struct{}

// permitFallback allows the requests of an exchange to go to a fallback provider, unless its key or its header bars that.
func (g *Gateway) permitFallback(x *exchange) error {
	barred, err := cluster.ForbidsFallback(x.r.Header)
	if err != nil {
		return badRequest(err.Error())
	}

	if x.isFromPeer {
		barred = barred || x.r.Header.Get(cluster.FallbackAllowedHeader) == ""
	}
	if len(g.deps.View().Fallbacks()) > 0 && !barred && !cluster.CallerOf(x.ctx).NoFallback {
		x.ctx = context.WithValue(x.ctx, permitKey{}, x)
	}
	return nil
}

func (x *exchange) hasFallbackPermit() bool { return x.ctx.Value(permitKey{}) != nil }

// fallbackPolicy returns when a request may go to a fallback provider. FallBackIfAlone allows that if the cluster's own engines are too
// busy, down or without the model. The weaker FallBackIfBusy allows only the first case.
func (req *request) fallbackPolicy(x *exchange) cluster.FallbackPolicy {
	if !x.hasFallbackPermit() {
		return cluster.NeverFallBack
	}

	changesEngine := req.route.changes() || req.isUnload()
	hasLocalSuffix := cluster.WithoutLocal(req.Model) != req.Model
	asksForOwnNodes := len(x.r.Header["X-Require-Label"]) > 0 || hasLocalSuffix
	if changesEngine || asksForOwnNodes || req.route.searches() {
		return cluster.NeverFallBack
	}
	return cluster.FallBackIfAlone
}

// holdersFor returns the cluster's own engines that have a request's model. If there are none, it returns the fallback providers that the
// request may use.
func holdersFor(v *cluster.View, req *request) []cluster.Replica {
	if own := v.Holders(req.Key()); len(own) > 0 || req.FallbackPolicy == cluster.NeverFallBack {
		return own
	}
	return v.InFallbacks(req.Key())
}

// onlyInFallback returns a fallback provider's replica of a model, or of an alias's models, if no own engine with it is up.
func (g *Gateway) onlyInFallback(x *exchange, name string) (cluster.Replica, bool) {
	if !x.hasFallbackPermit() {
		return cluster.Replica{}, false
	}

	for r := range g.replicasFor(name) {
		if r.Serves() || r.Node.Wakeable() {
			return cluster.Replica{}, false
		}
	}

	models := g.deps.Resolve(name)
	if models == nil {
		models = []string{name}
	}
	for _, model := range models {
		if replicas := g.deps.View().InFallbacks(cluster.CanonicalModel(model)); len(replicas) > 0 {
			return replicas[0], true
		}
	}
	return cluster.Replica{}, false
}
