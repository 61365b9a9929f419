package placement

import "github.com/ollamamax/ollamamax/internal/cluster"

// preload plans to load a model with Desired.Preload on every node that holds it, if there is enough free memory.
// Requests load all other models.
func (p *planner) preload(key string, w cluster.Desired) {
	if !w.Preload {
		return
	}
	for _, r := range p.in.View.Replicas(key) {
		n, m := r.Node, r.Model
		switch {
		case m.Digest == "", !r.Is(w.Digest), m.Damaged:
		case r.Loaded != nil && (r.Loaded.Digest == m.Digest || r.Loaded.Digest == ""):
		case !n.Serves(), !isReady(n), p.targets[target{n.ID, key}].removing:
		case w.Split, p.fitsBeside(n, p.memoryToLoad(m.Digest)):
			p.addAction(Action{
				Kind:   Load,
				Node:   n.ID,
				Name:   m.Name,
				Digest: w.Digest,
				Why:    "the model is set to preload on every node that has it",
			})
		}
	}
}

// fitsBeside reports whether the node can load a model without unloading another one. An Ollama with a GPU offloads a model partly to RAM
// only if it is the only one. To load a second model that does not fit into VRAM, it unloads the first.
func (p *planner) fitsBeside(n *cluster.Node, need int64) bool {
	loading, fast := p.node(n.ID).loading, n.ForModels().Fast
	if fast.Total > 0 && (len(n.Loaded) > 0 || loading > 0) {
		return need <= fast.Free-loading
	}
	free := memoryOf(n).Free
	return free == 0 || need <= free-loading // 0 is unknown
}
