package schedule

import (
	"cmp"
	"math"
	"slices"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// keepAlive is how long Ollama keeps an idle model loaded by default.
const keepAlive = 5 * time.Minute

// withOnCPU returns how many times as long a model takes with that share of it on the CPU. These are rough guesses: generation depends
// on the memory's bandwidth, and prefill on the power to compute.
func withOnCPU(share float64) speed { return speed{1 + 7*share, 1 + 29*share} }

// CPUSlowdown is the part of withOnCPU that applies to generation.
func CPUSlowdown(share float64) float64 { return withOnCPU(share).gap }

// showsGPU reports whether the node's system shows an accelerator that the engine uses. If only an engine has shown one,
// the other nodes' systems may hide theirs too.
func showsGPU(n *cluster.Machine) bool {
	named := func(a cluster.Accelerator) bool { return a.Maker != "" }
	return n.Accelerated() && (n.Room == nil || slices.ContainsFunc(n.Accelerators, named))
}

// cpuShare returns how much of the model runs on the CPU, or would. An unknown machine counts as a GPU.
func (o *offer) cpuShare() float64 {
	if l := o.stats.loaded; l != nil && l.Size > 0 {
		return 1 - min(1, max(0, float64(l.VRAM)/float64(l.Size)))
	}
	return o.cpuShareOf(memoryOf(o.model, o.model.Context))
}

func (o *offer) cpuShareOf(bytes int64) float64 {
	if n := o.Machine(); n.Room != nil && o.Engine.Can().TellsSizes && o.model.Spread == "" {
		if share, known := n.FastShare(bytes); known {
			return 1 - share
		}
	}
	return 0
}

// expectSpill lowers the offer's speed if a window of so many tokens would move more of the model to the CPU.
func (o *offer) expectSpill(tokens int) {
	p, f := o.stats, o.model.Footprint
	usual, largest := o.replica().Window()
	if usual == 0 { // the node has measured nothing yet
		usual, largest = cluster.UsualContext, cluster.UsualContext
	}
	if f == nil || tokens <= largest || p.loaded != nil && tokens <= p.loaded.ContextLength {
		return
	}
	grown := cluster.Footprint{Weights: memoryOf(o.model, usual), PerToken: cmp.Or(f.PerLaterToken, f.PerToken)}
	share, before := o.cpuShareOf(grown.Memory(tokens-usual)), o.onCPU
	if p.speed.isKnown() {
		before = p.onCPU
	}
	if share > before {
		from, to := withOnCPU(before), withOnCPU(share)
		o.speed, o.onCPU = o.speed.times(speed{to.gap / from.gap, to.prefill / from.prefill}), share
	}
}

// followOffload forgets the speed if the model has moved between GPU and CPU, or will at its next load. A model that did not fit into
// VRAM is expected not to fit for some minutes.
func (p *modelStats) followOffload(onCPU float64, now time.Time) {
	sure := p.loaded != nil || onCPU == 1 || onCPU == 0 && now.Sub(p.usedAt) > keepAlive
	if sure && p.speed.isKnown() && math.Abs(onCPU-p.onCPU) >= 0.05 {
		p.speed, p.onCPU = speed{}, onCPU
	}
}
