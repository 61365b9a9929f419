package schedule

import (
	"cmp"
	"slices"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// The reasons why a replica cannot serve a request. `ollamamax explain` shows them.
const (
	notServing  = "not serving: down, draining, or its engine is not ready"
	noRoute     = "its engine has no such route"
	wasTried    = "tried already"
	otherDigest = "holds another digest of the model"
	damaged     = "its files of the model are damaged, and another node's are good"
	otherLabels = "lacks a required label"
	lessContext = "has less context for the model"
	noWeight    = "its weight is 0"
)

// whyUnfit returns the reason why a replica cannot serve the request, or "". digest is the digest that the model's name means.
func (s *Scheduler) whyUnfit(replica cluster.Replica, r *cluster.Request, tried []cluster.EngineID, digest string) string {
	n := replica.Node
	switch {
	case replica.Engine != nil && !replica.Engine.Has(r.Path) && replica.Engine.RouteFor(r) == "":
		return noRoute
	case slices.Contains(tried, replica.ID()):
		return wasTried
	case r.Pinned && replica.Model.Kin() != r.Digest, !r.Pinned && !replica.Answers(r, digest):
		return otherDigest
	case !r.Pinned && r.OneVariant && replica.Model.Of() != digest:
		return otherDigest
	case replica.Spared:
		return damaged
	case !labelled(n, r.Labels):
		return otherLabels
	case r.MinContext > 0 && s.hasLessContext(replica, r):
		return lessContext
	case r.Infers && !r.Urgent && s.settings.Load().Policy == Weighted && s.nodeWeight(n) == 0: // but the node may continue a broken answer
		return noWeight
	case !replica.Serves(): // the last case, because offers waits for a node for which this is the only reason
		return notServing
	}
	return ""
}

// hasLessContext reports whether the request would have less than its MinContext on the node.
func (s *Scheduler) hasLessContext(replica cluster.Replica, r *cluster.Request) bool {
	o := offer{Target: replica.Target, model: replica.Model, pair: s.engineState(replica.ID()).pair(r.Key())}
	context := cmp.Or(windowOf(&o, r).tokens, o.pair.defaultCtx)
	return context > 0 && context < r.MinContext
}

func labelled(n *cluster.Node, labels map[string]string) bool {
	for key, value := range labels {
		if has, ok := n.Labels[key]; !ok || has != value {
			return false
		}
	}
	return true
}

// servesSoon reports whether the engine is starting.
func servesSoon(t cluster.Target) bool {
	return t.Node.Condition != cluster.Dead && t.Engine != nil && t.Engine.Condition == cluster.EngineStarting
}

// engineFor returns the node for a model that no node holds: this node if possible, otherwise the first one. Its engine
// returns the right error, or uses Ollama's cloud.
func engineFor(v *cluster.View, r *cluster.Request, tried []cluster.EngineID, cloud bool) *cluster.Node {
	able := func(n *cluster.Node) bool {
		return n.Serves() && n.Engine.Has(r.Path) && (!cloud || n.Engine.Can().Cloud) && !slices.Contains(tried, n.Main().ID())
	}
	self := v.SelfNode()
	if self != nil && able(self) {
		return self
	}
	if r.Model == "" && self != nil && self.Engine.Has(r.Path) && self.Engine.Condition == cluster.EngineStarting {
		return nil // a request without a model, such as an upload, is for this engine: wait for its start
	}
	// Always the same node, so that uploaded blobs and the create request that uses them reach the same engine.
	for _, n := range v.Nodes {
		if able(n) {
			return n
		}
	}
	return nil
}

// sameRunner reports whether the loaded model can serve the request as it is. context is its context length, and defaultContext the
// engine's; 0 means unknown. An Ollama reloads the model for another context length, and for other options of its runner.
func (p *pair) sameRunner(context, defaultContext int, r *cluster.Request) bool {
	switch {
	case p.runnerKnown && p.runner != r.Runner:
		return false
	case r.NumCtx > 0:
		return context == 0 || r.NumCtx == context
	}
	return !p.runnerKnown || p.numCtx == 0 || context == cmp.Or(defaultContext, p.defaultCtx)
}
