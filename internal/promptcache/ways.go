package promptcache

import (
	"slices"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// way is a file for a turn, and how long it takes to bring that into an engine.
type way struct {
	file  *File
	from  cluster.NodeID
	takes time.Duration
}

// waysFor returns the best file of each node for a turn on the node with the list. binding may be "" if it is not known.
func (k *Keeper) waysFor(a asked, l *list, at cluster.NodeID, origin, binding string) (ways []way) {
	disk, had := rateIn(l, at, guessDisk), 0
	usable := func(f *File) bool { return f != nil && a.common(f.Prompt) > max(had, a.Bytes/leastShare) }
	own := a.best(l.Files, origin, binding)
	if usable(own) {
		ways, had = append(ways, way{own, at, duration(float64(own.Size) / disk)}), a.common(own.Prompt)
	}
	for _, n := range k.deps.View().Nodes {
		if n.ID == at || l.Full || n.PromptCache == nil || n.PromptCache.Files == 0 {
			continue
		}
		other := k.listOf(n)
		if other == nil {
			continue
		}
		if f := a.best(other.Files, origin, binding); usable(f) {
			missing := float64(f.Size) * max(1-float64(had)/float64(f.Prompt.Bytes), 0)
			ways = append(ways, way{f, n.ID, duration(missing/rateIn(l, n.ID, k.guessRate(at, n.ID)) + float64(f.Size)/disk)})
		}
	}
	return ways
}

// A file must cover 1/leastShare of a prompt. If it covers less than a tenth, llama.cpp takes another slot.
const leastShare = 8

// Saved returns the ways in which each engine with a turn's model can restore the turn's beginning instead of prefilling it.
func (k *Keeper) Saved(turn *cluster.Turn) (all []cluster.Saved) {
	v := k.deps.View()
	if !slices.ContainsFunc(v.Nodes, func(n *cluster.Node) bool { return n.PromptCache != nil && n.PromptCache.Files > 0 }) {
		return nil
	}
	a := askedOf(turn)
	for _, replica := range v.Holders(turn.Model) {
		l, origin := k.listOf(replica.Node), originOf(replica.Target, replica.Model)
		if !l.serves(replica, origin) {
			continue
		}
		for _, w := range k.waysFor(a, l, replica.Node.ID, origin, l.Bindings[origin]) {
			all = append(all, cluster.Saved{For: replica.ID(), From: w.from, Bytes: a.common(w.file.Prompt), Takes: w.takes})
		}
	}
	return all
}
