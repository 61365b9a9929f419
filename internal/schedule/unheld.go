package schedule

import (
	"slices"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// inCloud reports whether a request is for a model of Ollama's cloud. Other engines may give their models such names too.
func inCloud(v *cluster.View, r *cluster.Claim) bool {
	runsIt := func(holder cluster.Replica) bool { return !holder.Engine.Can().Cloud }
	return cluster.CloudModel(r.Key()) && !slices.ContainsFunc(v.Holders(r.Key()), runsIt)
}

// engineFor returns the engine for a model that no engine runs, false if there is none. That engine returns the right error, or uses
// Ollama's cloud. The own engine comes first, so that it does what it would do alone, and with its own account.
func engineFor(v *cluster.View, r *cluster.Claim, tried []cluster.EngineID, cloud bool) (cluster.Target, bool) {
	if r.Pinned && !r.Waits() && !cloud && len(v.InFallbacks(r.Key())) > 0 {
		return cluster.Target{}, false // a llama-server would resume the fallback provider's response with its own model
	}
	able := func(t cluster.Target) bool {
		return t.Serves() && t.Engine.Has(r.Path) && (!cloud || t.Engine.Can().Cloud) && !slices.Contains(tried, t.ID())
	}
	self := v.SelfNode()
	if self != nil && able(self.Main()) {
		return self.Main(), true
	}
	if r.Model == "" && self != nil && self.Engine.Has(r.Path) && self.Engine.Condition == cluster.EngineStarting {
		return cluster.Target{}, false // a request without a model, such as an upload, is for this engine: wait for its start
	}
	listers := v.Holders(r.Key())
	if i := slices.IndexFunc(listers, func(holder cluster.Replica) bool { return able(holder.Target) }); i >= 0 {
		return listers[i].Target, true
	}
	if len(listers) > 0 && len(tried) > 0 { // the own account was refused, and the others have not asked for this model
		return cluster.Target{}, false
	}
	// A llama-server answers with its model, whatever the name. That is only right if the client can mean no other.
	_, several := v.OnlyModel(r.Path)
	// Always the same node, so that uploaded blobs and the create request that uses them reach the same engine.
	for _, n := range v.Nodes {
		if able(n.Main()) && (n.Engine.Can().Stores || !several) {
			return n.Main(), true
		}
	}
	return cluster.Target{}, false
}
