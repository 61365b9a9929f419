package cluster

import (
	"cmp"
	"slices"
)

// MemoryNeeded estimates the bytes of RAM and VRAM together that the model takes with a context window, where 0 stands for UsualContext.
// The size of its files leaves out the KV cache, so it stands in only if the model's node reports no Footprint. Code that has no Model
// asks the Footprint itself, or uses that size before the model is downloaded.
func (m Model) MemoryNeeded(tokens int) int64 {
	return cmp.Or(m.Footprint.Memory(cmp.Or(tokens, UsualContext)), m.Size)
}

// VRAMNeeded is like MemoryNeeded for a model that runs wholly on a GPU. It adds the compute buffers, and leaves out the weights that
// always stay in RAM, so it can be less than the size of the files.
func (m Model) VRAMNeeded(tokens int) int64 {
	return cmp.Or(m.Footprint.VRAM(cmp.Or(tokens, UsualContext)), m.Size)
}

// UsableMemory returns how much of the machine's VRAM and RAM together a model may take, or 0 if that is unknown. A tenth stays free.
func (m *Machine) UsableMemory() int64 {
	total := m.ForModels().All.Total
	return total - total/10
}

// HasMemoryFor reports whether a model of the given size fits into the node's UsableMemory. It is true for a node that does not report
// its memory, so that the node may try.
func (n *Node) HasMemoryFor(bytes int64) bool {
	usable := n.UsableMemory()
	return usable <= 0 || bytes <= usable
}

// RunsOnlyElsewhere reports whether a model of so many bytes is too large for the viewer's memory, and another node can help: it has
// enough memory, or lends some.
func (v *View) RunsOnlyElsewhere(bytes int64) bool {
	self := v.SelfNode()
	if self == nil || self.HasMemoryFor(bytes) {
		return false
	}

	return slices.ContainsFunc(v.Nodes, func(n *Node) bool {
		if n == self || n.Condition == Dead {
			return false
		}
		isOllama := n.Engine.Can().Stores
		canRun := isOllama && n.HasMemoryFor(bytes)
		return canRun || n.Lends != nil
	})
}
