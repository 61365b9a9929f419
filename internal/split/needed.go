package split

import (
	"slices"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// Needed reports whether this node should split a model without being told to. The model is given by its CanonicalModel. It is
// not split if:
//   - it is loaded, or may fit on a machine that has it;
//   - llama.cpp cannot read it;
//   - a user has chosen its machines;
//   - the split would remove replicas.
func Needed(v *cluster.View, s *cluster.State, model string) bool {
	if !v.Quorum || !slices.ContainsFunc(v.Nodes, func(n *cluster.Node) bool {
		return n.Lends != nil && n.ID != v.Self && whyAbsent(n) == ""
	}) {
		return false
	}
	own, has := v.SelfNode().Model(model)
	if w, desired := s.DesiredModel(model); !has ||
		(desired && (w.Digest != own.Digest || len(w.Nodes)+len(w.Also)+len(w.Labels) > 0)) {
		return false
	}
	if own.Footprint.CannotSpread(model) != nil {
		return false
	}
	return !slices.ContainsFunc(v.Replicas(model), func(r cluster.Replica) bool {
		_, loaded := r.Node.LoadedModel(model)
		return loaded || (r.Model.Placed && !r.Model.Asked && r.Node.ID != v.Self) || mayFit(r.Node, own, model)
	})
}

// mayFit reports whether a machine may have enough memory for a model. If the model would nearly fill the machine, or the size of
// its GPUs is unknown, only failed loads show it.
func mayFit(n *cluster.Node, m cluster.Model, model string) bool {
	need := m.Footprint.Memory(DefaultContext)
	fails := slices.ContainsFunc(n.Symptoms, func(s cluster.Symptom) bool { return s.Class == cluster.ModelFails && s.Model == model })
	if room := n.ForModels().All.Total; room > 0 {
		return need <= room-room/10 || (need <= room && !fails)
	}
	return n.Memory.Total == 0 || need <= n.Memory.Total || !fails
}
