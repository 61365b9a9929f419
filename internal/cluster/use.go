package cluster

import "time"

// Use says when a model was last used on a node. It outlives the replica, so a model that has moved keeps its last use.
type Use struct {
	Name string    `json:"name"` // as CanonicalModel returns it
	At   time.Time `json:"at"`   // on that node's clock; up to a minute early
}

// MaxUses is the number of models whose last use a node remembers.
const MaxUses = 500

// LastUse returns when a model, by its CanonicalModel, was last used on the node. It returns the zero time if that is unknown.
func (n *Node) LastUse(model string) time.Time {
	for _, u := range n.LastUsed {
		if u.Name == model {
			return u.At
		}
	}
	return time.Time{}
}
