package cluster

import "slices"

// LacksSource reports whether nobody has said whose a model is. That is so if 0.10.0 or an earlier release has placed it, or if it was
// restored into a cluster without its source.
func (d Desired) LacksSource() bool { return d.Source == "" && !d.Stays }

// FindSource returns the source for a model that lacks one: a machine with its original, or else "" for the cluster. It returns false
// while a node may have an original that it has not reported, as when its entry is one that 0.10.0 or an earlier release has saved.
func (v *View) FindSource(desired Desired) (source NodeID, isKnown bool) {
	if slices.ContainsFunc(v.Nodes, func(n *Node) bool { return n.StateFormat < format14 }) {
		return "", false
	}

	heir, found := v.Heir(CanonicalModel(desired.Name), desired.Digest)
	if found && !heir.Model.Placed {
		return heir.Node.ID, true
	}

	hasNotListed := func(n *Node) bool { return n.Engine != nil && n.Engine.Condition != EngineReady }
	return "", !slices.ContainsFunc(v.Nodes, hasNotListed)
}
