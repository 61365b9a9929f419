package local

import (
	"errors"
	"slices"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// A speed probe is a synthetic prompt that measures an engine, and a background load loads a model ahead of its requests. No client has
// asked for either, so they run only on a spare engine, which its owner does not need, and never evict a model.

// ErrNotSpare is the refusal of a speed probe or a background load. Nothing was sent to the engine.
var ErrNotSpare = errors.New("the engine is not free for background work")

// Host is what only an engine's own node knows about it.
type Host struct {
	HoldsOwnersModel bool
	AcceptsProbes    bool // the setting schedule.background_work
	EngineElsewhere  bool // in a container, or on another machine
}

// Spare returns NeededByOwner if the owner needs a node's main engine, IsSpare if the engine takes speed probes, and otherwise "".
// The GPU's utilization changes too quickly for a heartbeat, so it is checked only when a probe arrives.
func (h Host) Spare(self *cluster.Node) cluster.Spare {
	if !self.Engine.Can().Stores {
		return ""
	}
	if self.OnBattery || h.HoldsOwnersModel {
		return cluster.NeededByOwner
	}

	gpuUnknown := slices.ContainsFunc(self.Accelerators, func(a cluster.Accelerator) bool { return a.Works() && a.Busy == nil })
	if !h.AcceptsProbes || h.EngineElsewhere || gpuUnknown {
		return ""
	}
	return cluster.IsSpare
}

// Probe is a speed probe or a background load, with the state of the machine when it arrives.
type Probe struct {
	Model        string
	Loads        bool // it is a load, and has no prompt
	IsIdle       bool // the machine is on mains power, and its GPU is idle
	MayBeLoading bool // the engine may be loading a model for another program
}

// IsHarmless reports whether the engine is idle and the probe would evict nothing.
func (p Probe) IsHarmless(to cluster.Target) bool {
	if !p.IsIdle || to.Spare != cluster.IsSpare {
		return false
	}

	// No route tells how many models Ollama may hold, so only a load into an empty engine is sure to evict nothing. Ollama lists a model
	// only once it is loaded.
	if p.Loads {
		return len(to.Loaded) == 0 && !p.MayBeLoading
	}
	_, isLoaded := to.RunnerOf(p.Model)
	return isLoaded
}

// admitSpeedProbe returns ErrNotSpare unless the call is a harmless probe.
func (v *visit) admitSpeedProbe() error {
	if !v.target.IsMain() {
		return ErrNotSpare
	}

	afterOwnCall := !v.e.status(keyOf(v.held)).IsSettled

	// A request without a prompt counts as a load, so it reaches only an empty engine.
	p := Probe{Model: v.Request.Key(), Loads: v.lacksPrompt(), IsIdle: v.e.deps.IsIdle(v.ctx, afterOwnCall)}
	p.MayBeLoading = p.Loads && v.e.deps.MayBeLoading(v.ctx)

	// The list is read last, because the owner may load a model at any moment.
	v.refresh()
	if !p.IsHarmless(v.target) {
		return ErrNotSpare
	}
	return nil
}
