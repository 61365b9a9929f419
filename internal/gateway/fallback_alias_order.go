package gateway

import (
	"slices"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// aliasRequests returns a request for each model of an alias, in the order to try them. A request falls back for lack of a node only
// after all models of the alias were tried inside the cluster. The same holds for the last resort of Ollama's port.
func (g *Gateway) aliasRequests(req *request, models []string) (all []*request) {
	v := g.deps.View()
	var atLastResort, atFallback []*request
	for _, model := range models {
		one := req.forModel(model)
		if g.needsLastResort(v, one) {
			atLastResort = append(atLastResort, one)
			continue
		}

		inFallback := len(v.InFallbacks(one.Key())) > 0
		if inFallback && req.FallbackPolicy != cluster.NeverFallBack {
			atFallback = append(atFallback, req.forModel(model))
		}
		onlyInFallback := inFallback && len(v.Holders(one.Key())) == 0
		if !onlyInFallback {
			inCluster := one.edit()
			inCluster.FallbackPolicy = min(one.FallbackPolicy, cluster.FallBackIfBusy)
			all = append(all, inCluster.done())
		}
	}
	all = slices.Concat(all, atLastResort, atFallback)

	// If no model is left, a request for the last one tells the client that it is missing.
	if len(all) == 0 {
		return []*request{req.forModel(models[len(models)-1])}
	}
	return all
}
