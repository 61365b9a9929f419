package placement

import (
	"cmp"
	"fmt"
	"math"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// size is a digest's size in bytes; 0 if unknown.
func (p *planner) size(digest string) int64 { return max(p.digest(digest).size, 0) }

// memoryNeeded is the memory that a digest takes when loaded; 0 if unknown. Without a footprint, it is the digest's size.
// What an engine reports does not count: its cache depends on its own context and number of slots.
func (p *planner) memoryNeeded(digest string) int64 {
	d := p.digest(digest)
	return cmp.Or(d.footprint.Memory(p.cfg.Context), d.size)
}

// memoryToLoad is memoryNeeded, but never less than the digest's size: a preload that does not fit would unload other models.
func (p *planner) memoryToLoad(digest string) int64 {
	return max(p.memoryNeeded(digest), p.digest(digest).size)
}

// diskNeeded is the free disk space for a fetch of which no byte has come: the model lies in the spool and in the engine's folder.
func (p *planner) diskNeeded(digest string) int64 {
	return add(add(p.size(digest), p.size(digest)), p.cfg.Reserve)
}

// memoryRefusal says why the node has too little memory for a digest; "" if the digest fits, or the node does not report its memory.
// The cards and the main memory count together. A tenth must stay free.
func (p *planner) memoryRefusal(n *cluster.Node, digest string) string {
	need, total := p.memoryNeeded(digest), n.ForModels().All.Total
	reserve := total / 10
	switch {
	case total <= 0 || need <= total-reserve:
		return ""
	case need > total:
		return fmt.Sprintf("needs %s of memory, has %s", cluster.FormatSize(need), cluster.FormatSize(total))
	}
	return fmt.Sprintf("needs %s of memory, has %s, of which %s are kept free",
		cluster.FormatSize(need), cluster.FormatSize(total), cluster.FormatSize(reserve))
}

// diskRefusal says why the node has too little disk space to fetch a digest besides the running fetches; "" if there is enough.
//
// Nodes do not report which model a partial blob belongs to. So the bytes in the spool count first for the running fetches without a
// progress report, and the rest for this digest. The node itself checks more exactly.
func (p *planner) diskRefusal(n *cluster.Node, digest string) string {
	size, work := p.size(digest), p.node(n.ID)
	othersHave := min(work.inSpool, work.unreported)
	have := min(work.inSpool-othersHave, size)
	need, promised := size, work.toSpool
	if n.ModelsDiskFree == 0 { // the spool and the engine's folder share a disk
		need, promised = add(size, size), add(work.toSpool, work.toEngine)
	}
	need, free := add(need-have, p.cfg.Reserve), n.DiskFree-(promised-othersHave)
	needsSpool := n.ModelsDiskFree == 0 || n.ID != p.in.Puller
	if needsSpool && n.DiskFree > 0 && free < need {
		return fmt.Sprintf("needs %s of disk with the reserve, has %s free", cluster.FormatSize(need), cluster.FormatSize(max(free, 0)))
	}
	need, free = add(size, p.cfg.Reserve), n.ModelsDiskFree-work.toEngine
	if n.ModelsDiskFree > 0 && free < need {
		return fmt.Sprintf("needs %s with the reserve on the disk of the engine's models, has %s free",
			cluster.FormatSize(need), cluster.FormatSize(max(free, 0)))
	}
	return ""
}

// add returns the greatest number instead of overflowing: other nodes report the sizes, which may be wrong.
func add(a, b int64) int64 {
	if b > 0 && a > math.MaxInt64-b {
		return math.MaxInt64
	}
	return a + b
}
