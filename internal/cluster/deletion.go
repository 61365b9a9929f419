package cluster

import "slices"

// DeletionKind says how a replica has left its node.
type DeletionKind string

// The kinds of deletion.
const (
	ByOwner    DeletionKind = "owner"    // with the node's own Ollama
	ByOperator DeletionKind = "operator" // through the cluster
	InDoubt    DeletionKind = "doubt"    // by the owner, or the model store was lost
)

// Deletion is a replica that a person has deleted from a node. The node tells it until it gets the model again, so it needs no quorum.
type Deletion struct {
	Name    string       `json:"name"` // as CanonicalModel returns it
	Kind    DeletionKind `json:"kind"`
	Version uint64       `json:"version"` // of the model's Wanted at that time
}

// Deletion returns the node's deletion of a model, by its canonical name; the zero value if there is none.
func (n *Node) Deletion(key string) Deletion {
	if i := slices.IndexFunc(n.Deletions, func(d Deletion) bool { return d.Name == key }); i >= 0 {
		return n.Deletions[i]
	}
	return Deletion{}
}

// DeletedByOwners returns how many replicas their owners have deleted since the model's placement last changed.
func (v *View) DeletedByOwners(key string, w Wanted) (count int) {
	for _, n := range v.Nodes {
		if d := n.Deletion(key); d.Kind == ByOwner && d.Version == w.Version {
			count++
		}
	}
	return count
}
