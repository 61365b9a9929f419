package signals

import (
	"cmp"
	"slices"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// lostGPU returns the evidence that the machine has lost an accelerator. A driver update does not count, because a running engine can
// keep using the GPU.
func lostGPU(m *cluster.Machine) cluster.Reason {
	gpu, isFaulty := m.FaultyAccelerator()
	if !isFaulty || gpu.Cause == cluster.CauseDriverUpdated {
		return cluster.Reason{}
	}
	return cluster.Reason{Cause: gpu.Cause, Text: cmp.Or(gpu.Name, "a GPU") + ": " + shorten(gpu.Why, maxDetail)}
}

// gpuBaseline remembers how much of a model is normally in VRAM, so that it shows when the model falls back to the CPU.
type gpuBaseline struct {
	vram    int64 // bytes; 0 if it has never been in VRAM
	whole   bool  // all of it was in VRAM
	context int   // its context length at that time

	// tunedAt is when a client last sent options that may move the model off the GPU, such as num_gpu.
	// It is the zero time if the model has been back on the GPU since.
	tunedAt time.Time
}

// staleFor is how long the list of loaded models may still show a model where it was before a client moved it.
const staleFor = 30 * time.Second

// learn takes a loaded model as the new baseline if it is wholly in VRAM, or at least as much as before. Anything less may be a fault.
func (b *gpuBaseline) learn(loaded cluster.Loaded, now time.Time) {
	isWhole := float64(loaded.VRAM) >= 0.9*float64(loaded.Size)
	isOnlyBuffer := loaded.VRAM < loaded.Size/10
	isBestPartSoFar := !b.whole && loaded.VRAM >= b.vram && !isOnlyBuffer
	isNormal := loaded.VRAM > 0 && (isWhole || isBestPartSoFar)
	if !isNormal || loaded.Fit == cluster.FitUnknown {
		return
	}

	b.vram = loaded.VRAM
	b.whole = isWhole
	b.context = loaded.ContextLength
	if now.Sub(b.tunedAt) > staleFor {
		b.tunedAt = time.Time{}
	}
}

// gpuState is the current state of the accelerators, as one model finds it.
type gpuState struct {
	machine *cluster.Machine
	others  int64 // bytes of VRAM that other models use now
	peak    int64 // the most bytes of VRAM that models have ever used at once
}

// offGPUEvidence returns the evidence that a loaded model runs on the CPU for no good reason, or "" if there is none.
func (b *gpuBaseline) offGPUEvidence(loaded cluster.Loaded, gpus gpuState) string {
	clientMovedIt := !b.tunedAt.IsZero()
	if clientMovedIt {
		return ""
	}

	// An engine that has lost its GPU altogether shows even with a model that has no baseline.
	noModelOnGPU := loaded.VRAM == 0 && gpus.others == 0
	hadGPU := gpus.peak > 0
	if noModelOnGPU && hadGPU && foundNoGPU(loaded, gpus.machine) {
		return "the engine used to have a GPU and now finds none"
	}

	// Nothing is wrong if the model is about where it always was.
	neverOnGPU := b.vram == 0
	mostlyOnGPU := loaded.VRAM > loaded.Size/2
	alwaysPartial := loaded.VRAM > 0 && !b.whole
	if neverOnGPU || mostlyOnGPU || alwaysPartial {
		return ""
	}

	// A longer context, or other models, are good reasons why it no longer fits.
	hasLongerContext := loaded.ContextLength > b.context
	isCrowdedOut := gpus.others+b.vram > gpus.peak
	if hasLongerContext || isCrowdedOut {
		return ""
	}

	// The last good reason is another program, such as a game, that has taken the VRAM. Enough free VRAM rules that out.
	const evidence = "the model used to run on the GPU and now runs on the CPU"
	free, isFreeKnown := freeOnGPUs(gpus.machine)
	if isFreeKnown && free+loaded.VRAM >= b.vram {
		return evidence
	}

	// If the free VRAM is unknown, it is a fault when none of the model is on the GPU, because a game would leave room for a part.
	// The same goes for unified memory, which cannot have been full, because the CPU runs the model from it.
	if loaded.VRAM == 0 && (!isFreeKnown || onlyUnified(gpus.machine)) {
		return evidence
	}
	return ""
}

// foundNoGPU reports whether the engine surely had no accelerator when it loaded a model. Some Ollamas then report no size at all.
// After a driver update, no newly started program finds the GPU.
func foundNoGPU(loaded cluster.Loaded, m *cluster.Machine) bool {
	gpu, _ := m.FaultyAccelerator()
	return loaded.Size == 0 || gpu.Cause == cluster.CauseDriverUpdated
}

// freeOnGPUs returns the bytes that no program uses on the engine's accelerators.
func freeOnGPUs(m *cluster.Machine) (free int64, known bool) {
	for _, a := range m.Accelerators {
		if a.Use == cluster.Unused {
			continue
		}
		isFaulty := a.Cause != ""
		if a.Memory.Total == 0 || a.FreeGuessed || isFaulty {
			return 0, false
		}

		// The figures of a sleeping GPU are old, but no program uses it.
		if a.Asleep {
			free += a.Memory.Total
		} else {
			free += a.Memory.Free
		}
		known = true
	}
	return free, known
}

// onlyUnified reports whether all accelerators of the engine compute in RAM.
func onlyUnified(m *cluster.Machine) bool {
	usesVRAM := func(a cluster.Accelerator) bool { return a.Use != cluster.Unused && !a.Unified }
	return !slices.ContainsFunc(m.Accelerators, usesVRAM)
}
