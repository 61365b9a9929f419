package placement

import "github.com/ollamamax/ollamamax/internal/cluster"

// preload plans to load a model with Desired.Preload on every node that holds it, if there is enough free memory.
// Requests load all other models.
func (p *planner) preload(model string, desired cluster.Desired) {
	if !desired.Preload {
		return
	}

	for _, r := range p.in.View.Replicas(model) {
		n := r.Node
		m := r.Model
		isIntact := m.Digest != "" && r.Is(desired.Digest) && !m.Damaged
		isLoaded := r.Loaded != nil && (r.Loaded.Digest == m.Digest || r.Loaded.Digest == "")
		if !isIntact || isLoaded {
			continue
		}
		if !n.Serves() || !isReady(n) || p.targets[target{n.ID, model}].removing {
			continue
		}

		// A split model also uses the memory of other nodes, so it need not fit on this one.
		if desired.Split || p.fitsBeside(n, p.memoryToLoad(m.Digest)) {
			p.addAction(Action{
				Kind:   Load,
				Node:   n.ID,
				Name:   m.Name,
				Digest: desired.Digest,
				Why:    "the model is set to preload on every node that has it",
			})
		}
	}
}

// fitsBeside reports whether the node can load a model without unloading another one. An Ollama with a GPU offloads a model partly to RAM
// only if it is the only one. To load a second model that does not fit into VRAM, it unloads the first.
func (p *planner) fitsBeside(n *cluster.Node, need int64) bool {
	loading := p.node(n.ID).loading
	vram := n.ForModels().Fast
	hasOtherModel := len(n.Loaded) > 0 || loading > 0
	if vram.Total > 0 && hasOtherModel {
		// No reserve is asked for. Without one, Ollama may put some layers on the CPU, but it evicts nothing, and an admin wants this load.
		const reserve = 0
		return cluster.VRAMToLoadBeside(need, reserve) <= vram.Free-loading
	}

	free := memoryOf(n).Free
	isUnknown := free == 0
	return isUnknown || need <= free-loading
}
