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

// diskNeeded is the free disk space to fetch so many bytes. They are stored twice: in the spool and in the engine's folder.
func (p *planner) diskNeeded(missing int64) int64 {
	return add(add(missing, missing), p.cfg.DiskReserve)
}

// memoryRefusal says why the node has too little memory for a digest; "" if the digest fits, or the node does not report its memory.
// VRAM and RAM count together. A tenth must stay free.
func (p *planner) memoryRefusal(n *cluster.Node, digest string) string {
	need, total := p.memoryNeeded(digest), n.ForModels().All.Total
	headroom := total / 10
	switch {
	case total <= 0 || need <= total-headroom:
		return ""
	case need > total:
		return fmt.Sprintf("needs %s of memory, has %s", cluster.FormatSize(need), cluster.FormatSize(total))
	}
	return fmt.Sprintf("needs %s of memory, has %s, of which %s is kept free",
		cluster.FormatSize(need), cluster.FormatSize(total), cluster.FormatSize(headroom))
}

// diskRefusal says why the node has too little disk space to fetch a digest besides the running fetches; "" if there is enough.
func (p *planner) diskRefusal(n *cluster.Node, digest string) string {
	s := p.diskShortage(n, digest)
	switch {
	case s == nil:
		return ""
	case s.modelsDisk:
		return fmt.Sprintf("needs %s including headroom on the disk with the engine's models, has %s free",
			cluster.FormatSize(s.need), cluster.FormatSize(s.free))
	}
	return fmt.Sprintf("needs %s of disk space including headroom, has %s free", cluster.FormatSize(s.need), cluster.FormatSize(s.free))
}

// shortage describes a disk that is too small for a fetch, in bytes.
type shortage struct {
	node       *cluster.Node
	need, free int64
	modelsDisk bool // it is the engine's own disk, not the one with the spool
}

func (s *shortage) missing() int64 { return s.need - s.free }

// diskShortage returns the node's disk that is too small to fetch a digest besides the running fetches; nil if there is none.
//
// Nodes do not report which model a partial blob belongs to. So the bytes in the spool count first for the running fetches without a
// progress report, and the rest for this digest. The node itself checks more exactly.
func (p *planner) diskShortage(n *cluster.Node, digest string) *shortage {
	size, work := p.missingBytes(n, digest), p.node(n.ID)
	othersHave := min(work.inSpool, work.unreported)
	have := min(work.inSpool-othersHave, size)
	need, promised := size, work.toSpool
	if n.ModelsDiskFree == 0 { // the spool and the engine's folder share a disk
		need, promised = add(size, size), add(work.toSpool, work.toEngine)
	}
	need, free := add(need-have, p.cfg.DiskReserve), n.DiskFree-(promised-othersHave)
	needsSpool := n.ModelsDiskFree == 0 || n.ID != p.in.Puller
	if needsSpool && n.DiskFree > 0 && free < need {
		return &shortage{node: n, need: need, free: max(free, 0)}
	}
	need, free = add(size, p.cfg.DiskReserve), n.ModelsDiskFree-work.toEngine
	if n.ModelsDiskFree > 0 && free < need {
		return &shortage{node: n, need: need, free: max(free, 0), modelsDisk: true}
	}
	return nil
}

// fitsNoDisk returns a cluster.ErrTooLarge if a model is too large for the disk of every node that could otherwise fetch it now, and else
// nil. It names only the node that lacks the least.
func (p *planner) fitsNoDisk(w cluster.Desired, all []*candidate) error {
	var closest *shortage
	for _, c := range all {
		if c.excluded || !c.available {
			continue
		}
		s := p.diskShortage(c.node, w.Digest)
		if s == nil {
			return nil
		}
		if closest == nil || s.missing() < closest.missing() {
			closest = s
		}
	}
	if closest == nil {
		return nil
	}
	size := cluster.FormatSize
	return cluster.Explained(cluster.ErrTooLarge, fmt.Sprintf(
		"no available node has enough disk space for %s (%s): %s comes closest, with %s free of the %s that the download needs; "+
			"free up %s there, or choose a smaller model",
		w.Name, size(p.size(w.Digest)), closest.node.Name, size(closest.free), size(closest.need), size(closest.missing())))
}

// add is a saturating addition, because other nodes report the sizes, which may be wrong.
func add(a, b int64) int64 {
	if b > 0 && a > math.MaxInt64-b {
		return math.MaxInt64
	}
	return a + b
}
