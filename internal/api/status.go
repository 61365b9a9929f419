package api

import (
	"slices"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// Removed reports whether the entry node was removed from its cluster. Such a node lists only itself.
func (s Status) Removed() bool {
	return slices.ContainsFunc(s.Nodes, func(n *cluster.Node) bool { return n.State == cluster.Removed })
}
