package gateway

import (
	"context"
	"fmt"
	"net/http"
	"slices"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// chooseMaker returns the engine that creates or copies a model from a base model. That is the first of these:
//
//  1. The entry node's, if it has the base.
//  2. Another one that has the base, unless a user has a model of the new name there or on the entry node. A model there would be
//     overwritten, and one on the entry node would stay outdated.
//  3. The entry node's, after the base was copied to it.
func (g *Gateway) chooseMaker(ctx context.Context, from, name string) (cluster.Target, error) {
	v := g.deps.View()
	self := v.SelfNode()
	if slices.ContainsFunc(v.Replicas(from), func(r cluster.Replica) bool { return r.Node == self && r.Engine.Has("/api/copy") }) {
		return self.Main(), nil
	}
	bases := usableBases(v, from)
	if len(bases) == 0 {
		return cluster.Target{}, refuse(http.StatusServiceUnavailable, "no Ollama that has the base model '"+from+"' is online")
	}
	taken := func(n *cluster.Node) bool {
		held, there := n.Model(cluster.CanonicalModel(name))
		return there && !held.Placed
	}
	for _, r := range bases {
		if !taken(r.Node) && (self == nil || !taken(self)) {
			return r.Target, nil
		}
	}
	conflict := fmt.Sprintf(
		"a user added a model named '%s', so it can only be created on this node, which lacks the base model '%s'", name, from,
	)
	if self == nil || g.deps.Models == nil || !self.Engine.Has("/api/copy") {
		return cluster.Target{}, refuse(
			http.StatusConflict, conflict+": send the request to "+bases[0].Node.Name+", or choose another name",
		)
	}
	if err := g.deps.Models.FetchBase(ctx, bases[0]); err != nil {
		return cluster.Target{}, refuse(http.StatusConflict, conflict+" and cannot get it: "+err.Error())
	}
	return g.deps.View().SelfNode().Main(), nil
}

// usableBases returns the online replicas of a model. If they differ, it returns only the version that a prompt would get.
func usableBases(v *cluster.View, model string) []cluster.Replica {
	online := slices.DeleteFunc(slices.Clone(v.Replicas(model)), func(r cluster.Replica) bool {
		return r.Node.Condition == cluster.Dead || !r.Engine.Has("/api/copy") || r.Engine.Condition != cluster.EngineReady
	})
	chosen, _ := v.Chosen(model, "/api/tags")
	meant := slices.DeleteFunc(slices.Clone(online), func(r cluster.Replica) bool { return !r.Is(chosen.Digest) })
	if len(meant) == 0 {
		return online
	}
	return meant
}
