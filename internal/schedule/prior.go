package schedule

import (
	"cmp"
	"math"
	"slices"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// Until a node has answered, its speeds are guessed from those of the other nodes, and from how much of the model is on its card.

// How many times as long a processor takes as a card. These are rough guesses: writing depends on the memory's bandwidth, and
// reading a prompt on the power to compute.
const (
	processorWrites = 8
	processorReads  = 30
)

// speeds are the guesses for nodes without measurements.
type speeds struct {
	gap, prefill, load float64 // as in pair, for a node with the best share
	best               float64 // the greatest share of the model that a node has on its card
	compares           bool    // a node's system shows a card; otherwise all nodes count as alike
}

// typicalSpeeds returns speeds for nodes without measurements: a little better than the best measured ones, so that
// such a node gets a request if its machine is as good. holders is the number of nodes that have the model loaded.
func typicalSpeeds(offers []offer) (u speeds, holders int) {
	least := func(a *float64, b float64) {
		if b > 0 && (*a == 0 || b < *a) {
			*a = b
		}
	}
	for i := range offers {
		if o := &offers[i]; showsCard(o.Machine()) {
			share, _ := o.cardShare()
			u.best, u.compares = max(u.best, share), true
		}
	}
	for i := range offers {
		o := &offers[i]
		writes, reads := u.slowness(o)
		least(&u.gap, o.pair.gap/writes)
		least(&u.prefill, o.pair.prefill/reads)
		least(&u.load, o.pair.loadTime)
		if o.warm {
			holders++
		}
	}
	u.gap, u.prefill = 0.9*cmp.Or(u.gap, guessGap), 0.9*cmp.Or(u.prefill, u.gap/10)
	return u, holders
}

// slowness returns how many times as long the offer's node should take as one with the best share. An unknown machine counts as the best.
func (u *speeds) slowness(o *offer) (writes, reads float64) {
	if !u.compares {
		return 1, 1
	}
	share, known := o.cardShare()
	if !known {
		return 1, 1
	}
	times := func(onProcessor float64) float64 {
		return (share + (1-share)*onProcessor) / (u.best + (1-u.best)*onProcessor)
	}
	return times(processorWrites), times(processorReads)
}

// showsCard reports whether the node's system shows an accelerator that the engine uses. If only an engine has shown one,
// the other nodes' systems may hide theirs too.
func showsCard(n *cluster.Machine) bool {
	named := func(a cluster.Accelerator) bool { return a.Maker != "" }
	return n.Accelerated() && (n.Room == nil || slices.ContainsFunc(n.Accelerators, named))
}

// cardShare returns how much of the model is on the node's accelerators, or would be.
func (o *offer) cardShare() (share float64, known bool) {
	n := o.Machine()
	if share, known = loadedShare(o.pair.loaded); known {
		return share, true
	}
	if n.Room == nil || !o.Engine.Can().TellsSizes || o.model.Spread != "" {
		return 1, false // the node is of 466aa22, or its machine says little about the engine
	}
	if share, known = n.FastShare(memoryOf(o.model, o.model.Context)); !known {
		return 1, false
	}
	return share, true
}

// loadedShare returns how much of a loaded model is on an accelerator, as the engine reports it.
func loadedShare(l *cluster.Loaded) (share float64, known bool) {
	if l == nil || l.Size <= 0 {
		return 0, false
	}
	return min(1, max(0, float64(l.VRAM)/float64(l.Size))), true
}

// smallestSlip is the change of a model's share on the card from which its learned speeds are wrong.
const smallestSlip = 0.05

// followCard forgets the learned speeds if the model has moved between the card and the processor, or will at its next load.
func (p *pair) followCard(n *cluster.Machine, now time.Time) {
	share, known := loadedShare(p.loaded)
	switch {
	case known:
	case p.shareOf == 0 || n.Room == nil:
		return
	case !n.Accelerated(): // the card is lost
		share = 0
	default:
		// The node gets no requests while it seems slow, so it could not show that the card is free again.
		fits, _ := n.FastShare(p.shareOf)
		if p.loaded != nil || fits < 1 || now.Sub(p.answeredAt) <= forgivesAfter {
			return
		}
		share = 1
	}
	moved := p.shareOf > 0 && math.Abs(share-p.share) >= smallestSlip
	if moved {
		p.gap, p.fastestGap, p.prefill, p.slowestPrefill = 0, 0, 0, 0
	}
	if moved || p.shareOf == 0 {
		p.share = share
	}
	if known {
		p.shareOf = p.loaded.Size
	}
}
