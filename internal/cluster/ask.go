package cluster

import "slices"

// Ask records that somebody asked for a model through a node, wherever its replicas went. Nodes report their asks, instead of committing
// them, because a pull needs no quorum and must not lock older releases out of the State.
type Ask struct {
	Name string `json:"name"` // as CanonicalModel returns it
	// ForCluster says that the model was asked for in the cluster's name, as with `ollamamax pull`, or that nobody knows who asked. Otherwise
	// the node's machine asked, with one of Ollama's commands.
	ForCluster bool   `json:"for_cluster,omitempty"`
	Version    uint64 `json:"version"` // of the State at that time
}

// AsksFor reports whether a model is still wanted through the node, by its canonical name.
func (n *Node) AsksFor(key string) bool {
	held, _ := n.Model(key)
	return held.Origin().IsAskedHere() || slices.ContainsFunc(n.Asks, func(a Ask) bool { return a.Name == key })
}
