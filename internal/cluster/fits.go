package cluster

import "slices"

// HasMemoryFor reports whether a model of so many bytes fits into the node's VRAM and RAM, with a tenth to spare. A node that does not
// report its memory may try.
func (n *Node) HasMemoryFor(bytes int64) bool {
	total := n.ForModels().All.Total
	return total <= 0 || bytes <= total-total/10
}

// RunsOnlyElsewhere reports whether a model of so many bytes is too large for the viewer's memory, and another node can help: it has
// enough memory, or lends some.
func (v *View) RunsOnlyElsewhere(bytes int64) bool {
	self := v.SelfNode()
	if self == nil || self.HasMemoryFor(bytes) {
		return false
	}

	return slices.ContainsFunc(v.Nodes, func(n *Node) bool {
		canRun := n.Engine.Can().Stores && n.HasMemoryFor(bytes)
		return n != self && n.Condition != Dead && (canRun || n.Lends != nil)
	})
}
