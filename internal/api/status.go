package api

import (
	"slices"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// Removed reports whether the entry node has left its cluster, and has had no API key or other member since.
func (s Status) Removed() bool {
	return slices.ContainsFunc(s.Nodes, func(n *cluster.Node) bool { return n.Left != "" })
}
