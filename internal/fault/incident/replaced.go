package incident

import (
	"slices"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// replacedModels returns the models whose replicas on the affected nodes the cluster will try to replace, sorted.
func (f *finding) replacedModels(facts Facts) (models []string) {
	for _, m := range f.Machines {
		for _, model := range facts.View.Node(m.ID).Models {
			desired, isPlaced := facts.Desired[cluster.CanonicalModel(model.Name)]
			if isPlaced && desired.Deleted == nil && getsAnotherReplica(facts.View, desired) {
				models = append(models, cleanModel(model.Name))
			}
		}
	}

	slices.Sort(models)
	return slices.Compact(models)
}

// getsAnotherReplica reports whether a model has too few live replicas, a node to copy it from, and an allowed node to copy it to.
func getsAnotherReplica(v *cluster.View, desired cluster.Desired) bool {
	live := 0
	hasSpareNode := false
	for _, n := range v.Nodes {
		if n.Condition == cluster.Dead || n.State != cluster.Active || !isAllowed(n, desired) {
			continue
		}
		if v.Holds(n.ID, desired.Name, desired.Digest) {
			live++
		} else if n.Engine.Can().Stores && !n.ManualModels {
			hasSpareNode = true
		}
	}
	return hasSpareNode && live > 0 && live < int(desired.Replicas)
}

// isAllowed reports whether a placement's nodes and labels allow a node.
func isAllowed(n *cluster.Node, desired cluster.Desired) bool {
	for key, value := range desired.Labels {
		if n.Labels[key] != value {
			return false
		}
	}
	return desired.ListsNode(n.ID)
}
