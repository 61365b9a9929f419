package cluster

import "slices"

// DeletionKind says who deleted a replica from its node.
type DeletionKind string

// The kinds of deletion.
const (
	ByOwner    DeletionKind = "owner"    // the machine's owner deleted it directly in Ollama
	ByOperator DeletionKind = "operator" // an operator deleted it through the cluster
	InDoubt    DeletionKind = "doubt"    // either the owner deleted it, or the model store was lost
)

// Deletion is a replica that a user has deleted from a node. The node reports it until it gets the model again, so it needs no quorum.
type Deletion struct {
	Name    string       `json:"name"` // as CanonicalModel returns it
	Kind    DeletionKind `json:"kind"`
	Version uint64       `json:"version"` // of the model's Desired at that time; 0 if the replica had another digest
	Left    int          `json:"left"`    // replicas on other nodes at that time
}

// Deletion returns the node's deletion of a model, by its canonical name; the zero value if there is none.
func (n *Node) Deletion(key string) Deletion {
	if i := slices.IndexFunc(n.Deletions, func(d Deletion) bool { return d.Name == key }); i >= 0 {
		return n.Deletions[i]
	}
	return Deletion{}
}

// DeletedByOwners returns how many replicas their owners have deleted since the model's placement last changed.
func (v *View) DeletedByOwners(key string, desired Desired) int {
	return len(v.leftByOwners(key, desired))
}

// leftByOwners returns the Left of each Deletion that an owner has made since the model's placement last changed.
func (v *View) leftByOwners(key string, desired Desired) (left []int) {
	for _, n := range v.Nodes {
		if d := n.Deletion(key); d.Kind == ByOwner && d.Version == desired.Version {
			left = append(left, d.Left)
		}
	}
	return left
}

// IsKeptBy reports whether a replica has the desired version, or will get it from the registry. Neither is true of a different model that
// a user has given the same name.
func (d Desired) IsKeptBy(r Replica) bool {
	return r.Is(d.Digest) || (!d.Made && d.MayReplace(r.Node.ID, r.Model))
}

// Abandoned reports whether a model has no replica because owners have deleted the last ones. It is false if a replica
// outlived their deletions and was then lost.
func (v *View) Abandoned(key string, desired Desired) bool {
	if slices.ContainsFunc(v.Replicas(key), desired.IsKeptBy) {
		return false
	}

	left := v.leftByOwners(key, desired)
	if len(left) == 0 {
		return false
	}

	// Nodes that delete at the same moment still count each other's replicas, so none of them reports that it had the last one.
	oneWasLast := slices.Min(left) == 0
	onlyCountedEachOther := slices.Max(left) < len(left)
	return oneWasLast || onlyCountedEachOther
}
