package schedule

import (
	"slices"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/dialect"
)

// inCloud reports whether a request is for a model of Ollama's cloud. Other engines may give their models such names too.
func inCloud(v *cluster.View, r *cluster.Claim) bool {
	runsIt := func(holder cluster.Replica) bool { return !holder.Engine.Can().Cloud }
	return cluster.CloudModel(r.Key()) && !slices.ContainsFunc(v.Holders(r.Key()), runsIt)
}

// engineFor chooses the engine for a request whose model no engine runs, and returns false if there is none. That engine returns the
// right error, or uses Ollama's cloud. This node's engine comes first, so that it behaves as it would alone, and uses its own account.
func engineFor(v *cluster.View, r *cluster.Claim, tried []cluster.EngineID, cloud bool) (cluster.Target, bool) {
	// If this machine's Ollama has failed, another one may say that the model is missing, so that `ollama run` pulls it.
	retriesShow := r.Path == dialect.ShowRoute && !cloud && len(tried) > 0
	if own, found := ownOllama(v, r); found && !retriesShow {
		return own, !slices.Contains(tried, own.ID())
	}
	return firstAbleEngine(v, r, tried, cloud)
}

// firstAbleEngine is engineFor without the last resort of Ollama's port.
func firstAbleEngine(v *cluster.View, r *cluster.Claim, tried []cluster.EngineID, cloud bool) (cluster.Target, bool) {
	continuesResponse := r.Pinned && !r.Waits()
	if continuesResponse && !cloud && len(v.InFallbacks(r.Key())) > 0 {
		// A llama-server would resume the fallback provider's response with its own model.
		return cluster.Target{}, false
	}

	able := func(t cluster.Target) bool {
		if !t.Serves() || !t.Engine.Has(r.Path) {
			return false
		}
		if !t.Node.TakesChangesFrom(v.Self) && cluster.WritesModels(r.Path) {
			return false
		}
		lacksCloud := cloud && !t.Engine.Can().Cloud
		return !lacksCloud && !slices.Contains(tried, t.ID())
	}
	self := v.SelfNode()
	if self != nil && able(self.Main()) {
		return self.Main(), true
	}

	// A request without a model, such as an upload, is meant for this node's engine, so no other one takes it while that engine starts.
	meantForSelf := r.Model == "" && self != nil && self.Engine.Has(r.Path)
	if meantForSelf && self.Engine.Condition == cluster.EngineStarting {
		return cluster.Target{}, false
	}

	// A reservation or a drain only keeps prompts away. If it moved uploads too, a model's blobs could end up on different nodes.
	if meantForSelf && !r.Infers && !slices.Contains(tried, self.Main().ID()) {
		if condition := self.Engine.Condition; condition == cluster.EngineReady || condition == cluster.EngineSilent {
			return self.Main(), true
		}
	}

	// An engine may list a cloud model without running it.
	listers := v.Holders(r.Key())
	if i := slices.IndexFunc(listers, func(holder cluster.Replica) bool { return able(holder.Target) }); i >= 0 {
		return listers[i].Target, true
	}
	if len(listers) > 0 && len(tried) > 0 {
		// This node's account was refused, and the owners of the other engines have not asked for this model.
		return cluster.Target{}, false
	}

	// A llama-server responds with its own model, whatever name is asked for. That is only right if the client can mean no other model.
	_, several := v.OnlyModel(r.Path)

	// The choice is always the same node, so that uploaded blobs and the create request that uses them reach the same engine.
	for _, n := range v.Nodes {
		if able(n.Main()) && (n.Engine.Can().Stores || !several) {
			return n.Main(), true
		}
	}
	return cluster.Target{}, false
}
