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

// withOnCPU returns the factors by which a model is slower with the given share of it on the CPU. These are rough guesses:
// generation is bound by memory bandwidth, and prefill by compute.
func withOnCPU(share float64) speed {
	const (
		// The extra time on the CPU alone, as a multiple of the time on the GPU.
		extraGeneration = 7
		extraPrefill    = 29
	)
	return speed{gap: 1 + extraGeneration*share, prefill: 1 + extraPrefill*share}
}

// CPUSlowdown is the part of withOnCPU that applies to generation.
func CPUSlowdown(share float64) float64 { return withOnCPU(share).gap }

// showsGPU reports whether the node's operating system shows an accelerator that the engine uses. An accelerator that only the
// engine has reported does not count, because the other nodes' systems may then hide theirs too.
func showsGPU(n *cluster.Machine) bool {
	named := func(a cluster.Accelerator) bool { return a.Maker != "" }
	return n.Accelerated() && (n.Room == nil || slices.ContainsFunc(n.Accelerators, named))
}

// cpuShare returns how much of the model runs on the CPU, or would. An unknown machine counts as a GPU.
func (o *offer) cpuShare() float64 {
	if l := o.stats.loaded; l != nil && l.Size > 0 {
		onGPU := float64(l.VRAM) / float64(l.Size)
		return 1 - min(1, max(0, onGPU))
	}
	return o.cpuShareOf(memoryOf(o.model, o.model.Context))
}

// cpuShareOf returns the share of a model of the given size that would not fit into VRAM, or 0 if that is unknown.
func (o *offer) cpuShareOf(bytes int64) float64 {
	machine := o.Machine()
	canEstimate := machine.Room != nil && o.Engine.Can().TellsSizes && o.model.Spread == ""
	if !canEstimate {
		return 0
	}
	onGPU, known := machine.FastShare(bytes)
	if !known {
		return 0
	}
	return 1 - onGPU
}

// expectSpill lowers the offer's speed if a context window of the given size would move more of the model to the CPU.
func (o *offer) expectSpill(tokens int) {
	p := o.stats
	footprint := o.model.Footprint
	usual, largest := o.replica().Window()
	if usual == 0 { // the node has measured nothing yet
		usual = cluster.UsualContext
		largest = cluster.UsualContext
	}
	fitsLoadedWindow := p.loaded != nil && tokens <= p.loaded.ContextLength
	if footprint == nil || tokens <= largest || fitsLoadedWindow {
		return
	}
	grown := cluster.Footprint{Weights: memoryOf(o.model, usual), PerToken: cmp.Or(footprint.PerLaterToken, footprint.PerToken)}
	shareAfter := o.cpuShareOf(grown.Memory(tokens - usual))
	shareBefore := o.onCPU
	if p.speed.isKnown() {
		shareBefore = p.onCPU
	}
	if shareAfter > shareBefore {
		from := withOnCPU(shareBefore)
		to := withOnCPU(shareAfter)
		o.speed = o.speed.times(speed{gap: to.gap / from.gap, prefill: to.prefill / from.prefill})
		o.onCPU = shareAfter
	}
}

// followOffload forgets the speed if the model has moved between GPU and CPU, or will at its next load. A model that did not fit into
// VRAM is expected not to fit for some minutes.
func (p *modelStats) followOffload(onCPU float64, now time.Time) {
	const leastChange = 0.05 // of the share on the CPU
	fitsAgain := onCPU == 0 && now.Sub(p.usedAt) > keepAlive
	isCertain := p.loaded != nil || onCPU == 1 || fitsAgain
	hasMoved := math.Abs(onCPU-p.onCPU) >= leastChange
	if isCertain && p.speed.isKnown() && hasMoved {
		p.speed = speed{}
		p.onCPU = onCPU
	}
}
