package placement

import (
	"slices"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// Leftover is a replica that no plan removes, although the placement does not ask for it.
type Leftover struct {
	Node *cluster.Node
	Why  string
	// Removable says that a user can remove it explicitly, once the desired replicas exist.
	Removable bool
}

// Kept returns the replicas that stay although the nodes, labels or number of replicas of a placement exclude them. It describes the state
// after the chosen nodes have received the model, and follows the rules of planner.removeSurplus.
func Kept(cfg Config, in Input, w cluster.Desired) (kept []Leftover) {
	p, key := newPlanner(cfg, in), cluster.CanonicalModel(w.Name)
	chosen, all := p.choose(key, w)
	ollamaKeepsOne := slices.ContainsFunc(chosen, func(c *candidate) bool { return isOllama(c.node) })
	enough := w.Replicas != cluster.EveryNode && len(chosen) >= minReplicas(w)
	for _, r := range in.View.Replicas(key) {
		c := all[slices.Index(in.View.Nodes, r.Node)]
		if !isManaged(r) {
			if len(w.Nodes) > 0 && !slices.Contains(w.Nodes, r.Node.ID) {
				kept = append(kept, Leftover{Node: r.Node, Why: "its engine cannot delete models"})
			}
			continue
		}
		if slices.Contains(chosen, c) || (!c.excluded && !enough) {
			continue
		}
		if why, removable := whyKept(r, w, ollamaKeepsOne); why != "" {
			kept = append(kept, Leftover{Node: r.Node, Why: why, Removable: removable})
		} else if p.keepsOldVersion(c, w) {
			kept = append(kept, Leftover{Node: r.Node, Why: "its Ollama is too old for the current version of the model"})
		} else if coversNights(c, chosen, all) {
			kept = append(kept, Leftover{Node: r.Node, Why: "another node with the model is not always on", Removable: true})
		} else if p.hasBestGPU(c, chosen, all, w) {
			kept = append(kept, Leftover{Node: r.Node, Why: "its node has the best GPU for the model", Removable: true})
		}
	}
	return kept
}

// whyKept says why no plan removes a replica that was not chosen; "" if a plan does.
func whyKept(r cluster.Replica, w cluster.Desired, ollamaKeepsOne bool) (why string, removable bool) {
	isOwn := !r.Model.Placed
	switch {
	case r.Model.Made && !r.Is(w.Digest):
		return "it is a different version of the model, which a user created there", false
	case isOwn && !r.Is(w.Digest):
		return "it is the machine's own, and a different version of the model", false
	case isOllama(r.Node) && !ollamaKeepsOne:
		return "no other Ollama will have the model, and a llama-server gets only its weights", false
	case isOwn:
		return "it is the machine's own", true
	case r.Model.Made:
		return "a user created the model on that node", true
	case r.Model.Asked:
		return "a user asked for it on that node", true
	case w.Pin:
		return "the model is pinned", true
	case !inService(r.Node):
		return "its node is " + string(r.Node.State), true
	case r.Is(w.Digest) && r.Model.Of() != w.Digest && exclusion(r.Node, w) == "":
		return "it is the model's variant for another runner", true
	}
	return "", false
}

// Without returns the change to a placement that keeps the cluster from replacing the replica on a node. The change is nil if the placement
// needs none. Possible is false if the placement allows none of the remaining replicas.
func Without(cfg Config, in Input, w cluster.Desired, id cluster.NodeID) (change *cluster.Place, possible bool) {
	var remaining cluster.Replicas
	for _, c := range newPlanner(cfg, in).candidates(cluster.CanonicalModel(w.Name), w) {
		switch {
		case c.node.ID == id && c.excluded:
			return nil, true
		case c.node.ID == id, c.refusal != "", !inService(c.node) && c.node.Condition != cluster.Dead:
		case c.holding == holdsModel, c.holding == fetchesModel, c.required:
			remaining++
		}
	}
	if remaining == 0 {
		return nil, false
	}
	change = &cluster.Place{Model: w.Name, Seen: w.Version}
	if w.Replicas == cluster.EveryNode || remaining < w.Replicas {
		change.Replicas = &remaining
	}
	if slices.Contains(w.Nodes, id) || slices.Contains(w.Also, id) {
		nodes := except(w.Nodes, id)
		change.Nodes, change.Also = &nodes, except(w.Also, id) // setting Nodes clears Also
	}
	if change.Replicas == nil && change.Nodes == nil {
		return nil, true
	}
	return change, true
}

// except returns the other ids. The result is never nil: a pointer to a nil list would reach the leader as "no change".
func except(ids []cluster.NodeID, id cluster.NodeID) []cluster.NodeID {
	return slices.DeleteFunc(append([]cluster.NodeID{}, ids...), func(other cluster.NodeID) bool { return other == id })
}
