package machine

import (
	"fmt"
	"slices"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// The operating system lists the GPUs, but does not say which of them the engine uses, and may hide a GPU or its size. So each GPU begins
// with a guess: cluster.Expected if engines usually use its kind, and cluster.Unused if not. This file corrects the guess from where the
// engine really loads its models. A GPU whose use is confirmed becomes cluster.Used.

// maxVRAM is more than the accelerators of any machine have together. It bounds a figure that nothing else can check.
const maxVRAM = 4 << 40

// evidence is what the engine's reports have shown since the node started.
type evidence struct {
	version     string // the engine's version
	onGPUs      int64  // bytes of the loaded models that are on accelerators now
	loadedTotal int64  // bytes of the loaded models now, on accelerators and in RAM
	peakVRAM    int64  // the most bytes on accelerators at once
	peakRAM     int64  // the most bytes in RAM at once

	// modelOnCPU is a model that ran on the CPU although a GPU had room. One model may do that on purpose.
	modelOnCPU string
	// noGPU says that a second model did so too, or that the engine has found no accelerator.
	noGPU bool

	smiFailing    bool // nvidia-smi fails for all GPUs that the engine would use
	onlySMIBroken bool // the engine has loaded a model on them since, so only nvidia-smi is broken

	overstated string // a message for the user while the engine reports more memory than exists
}

// learn updates the evidence from the engine's report. The accelerators cannot hold more than ceiling bytes.
func (ev *evidence) learn(e Engine, gpus []gpu, ceiling int64) {
	// A new version of the engine may support more GPUs.
	if e.Version != "" && e.Version != ev.version {
		ev.version = e.Version
		ev.modelOnCPU = ""
		ev.noGPU = false
	}

	onGPUsBefore := ev.onGPUs
	ev.countLoaded(e, gpus, ceiling)
	ev.peakVRAM = max(ev.peakVRAM, ev.onGPUs)
	ev.peakRAM = max(ev.peakRAM, ev.loadedTotal-ev.onGPUs)

	// A load onto the GPUs while nvidia-smi fails shows that they still work. That holds until all loaded models are on the CPU.
	loadedWhileFailing := ev.smiFailing && ev.onGPUs > onGPUsBefore
	allOnCPU := len(e.Loaded) > 0 && ev.onGPUs == 0
	ev.smiFailing = driverFailsForAll(gpus)
	if !ev.smiFailing || allOnCPU {
		ev.onlySMIBroken = false
	} else if loadedWhileFailing {
		ev.onlySMIBroken = true
	}
}

// countLoaded adds up the memory of the loaded models, and notes those that are wholly on the CPU.
func (ev *evidence) countLoaded(e Engine, gpus []gpu, ceiling int64) {
	ev.onGPUs = 0
	ev.loadedTotal = 0
	ev.overstated = ""

	anyExpected := slices.ContainsFunc(gpus, isExpected)
	anyOccupied := slices.ContainsFunc(gpus, isOccupied)
	capacity := expectedVRAM(gpus)
	for _, model := range e.Loaded {
		if hasImpossibleSize(model, ceiling-ev.onGPUs) {
			ev.overstated = fmt.Sprintf(
				"the engine reports %s of memory for a model, which is more than this machine has; the figure is ignored",
				cluster.FormatMemory(max(model.VRAM, model.Size, 0)))
			continue
		}

		// A figure that only repeats the size of the model's file is no proof of a hidden or larger GPU.
		exceedsKnownGPUs := !anyExpected || (capacity > 0 && ev.onGPUs+model.VRAM > capacity)
		if exceedsKnownGPUs && isFileSize(model, e.Models) {
			continue
		}

		ev.onGPUs += model.VRAM
		ev.loadedTotal += max(model.Size, model.VRAM)

		// A VRAM of 0 means "on the CPU" only if the engine reports sizes at all.
		onCPU := model.VRAM == 0 && e.Can().TellsSizes
		if onCPU && !anyOccupied {
			foundNoAccelerator := model.Size == 0
			isSecondModel := ev.modelOnCPU != "" && ev.modelOnCPU != model.Name
			ev.noGPU = ev.noGPU || foundNoAccelerator || isSecondModel
			ev.modelOnCPU = model.Name
		}
	}
}

// hasImpossibleSize reports whether a model's sizes are negative, or more than can exist.
func hasImpossibleSize(l cluster.Loaded, possibleVRAM int64) bool {
	negative := l.VRAM < 0 || l.Size < 0
	tooLarge := l.VRAM > possibleVRAM || l.Size > maxVRAM
	return negative || tooLarge
}

// isFileSize reports whether a model's sizes are only the size of its weights. Ollama reports that if it cannot read its runner's log,
// also without a GPU.
func isFileSize(l cluster.Loaded, models []cluster.Model) bool {
	// A model's size on disk includes small files, such as the template and the licence.
	const smallFiles = 1 << 20
	return l.VRAM == l.Size && slices.ContainsFunc(models, func(m cluster.Model) bool {
		return m.Name == l.Name && l.Size <= m.Size && m.Size-l.Size < smallFiles
	})
}

// takesRAMForVRAM reports whether any VRAM that a local engine reports is really RAM. On a CPU with AMX, llama.cpp keeps the weights in
// a buffer of its own, which Ollama counts as a GPU's. There, a report alone is no proof of a GPU.
func (s System) takesRAMForVRAM(gpus []gpu) bool {
	if !s.AMX || slices.ContainsFunc(gpus, isExpected) {
		return false
	}

	// WSL hides all GPUs behind one device.
	return len(s.glob("sys/class/misc/dxg")) == 0
}

// withoutSizes returns the loaded models as an Ollama reports them that has found no GPU.
func withoutSizes(loaded []cluster.Loaded) []cluster.Loaded {
	loaded = slices.Clone(loaded)
	for i, l := range loaded {
		if l.VRAM > 0 {
			loaded[i].Size = 0
			loaded[i].VRAM = 0
		}
	}
	return loaded
}

func isExpected(g gpu) bool { return g.Use == cluster.Expected }

// isOccupied reports whether more than half of an expected GPU's memory is taken, for example by a game.
func isOccupied(g gpu) bool {
	return isExpected(g) && g.Memory.Free != unreported && g.Memory.Free < g.Memory.Total/2
}

// expectedVRAM returns the memory of all expected GPUs together, or 0 if it is unknown.
func expectedVRAM(gpus []gpu) (total int64) {
	for _, g := range gpus {
		if isExpected(g) {
			total += g.Memory.Total
		}
	}
	return total
}

// driverFailsForAll reports whether there are expected GPUs, and the driver reports a failure for each of them.
func driverFailsForAll(gpus []gpu) bool {
	failed := count(gpus, func(g gpu) bool { return isExpected(g) && g.Cause == cluster.CauseDriverFails })
	return failed > 0 && failed == count(gpus, isExpected)
}

// vramCeiling returns the most memory that the engine can have on accelerators, or maxVRAM if a size is unknown. It includes the RAM,
// because drivers can add RAM to a GPU's memory.
func vramCeiling(gpus []gpu, ram cluster.Memory) int64 {
	ceiling := ram.Total
	anyUsable := false
	for _, g := range gpus {
		if !g.Unified && g.Memory.Total == 0 {
			return maxVRAM
		}
		if !g.Unified {
			ceiling += g.Memory.Total
		}
		anyUsable = anyUsable || g.Use != cluster.Unused
	}

	// A system that lists no usable GPU may be hiding one.
	if !anyUsable || ram.Total == 0 {
		return maxVRAM
	}
	return ceiling
}

// correctGPUs corrects the system's list of GPUs with the evidence: which of them the engine uses, and the least memory that they have.
func (ev *evidence) correctGPUs(gpus []gpu, ram cluster.Memory) []gpu {
	// Until the engine has used an accelerator, the guesses stand, unless it has chosen the CPU for a model.
	if ev.peakVRAM == 0 {
		if ev.modelOnCPU != "" {
			for i := range gpus {
				gpus[i].Use = cluster.Unused
			}
		}
		return gpus
	}

	// If the engine uses an accelerator against expectation, it is the first that could have held the peak, or one that the system hides.
	if !slices.ContainsFunc(gpus, isExpected) {
		i := slices.IndexFunc(gpus, func(g gpu) bool { return !g.BuiltIn || ev.peakVRAM <= ram.Total+g.Memory.Total })
		if i < 0 {
			gpus = append(gpus, gpu{})
			i = len(gpus) - 1
		}
		gpus[i].Use = cluster.Expected
	}

	// The expected GPUs are confirmed, which also disproves some of their faults.
	knownVRAM := expectedVRAM(gpus)
	var last *gpu
	for i := range gpus {
		g := &gpus[i]
		if !isExpected(*g) {
			continue
		}

		last = g
		g.Use = cluster.Used
		if g.Cause == cluster.CauseNoDriver {
			g.Cause = ""
			g.Why = ""
		}
		if ev.onlySMIBroken {
			g.Cause = cluster.CauseUnreadable
		}
	}

	// If the GPUs have held more than their known size, the last one is credited with the excess. An unknown size stays unknown.
	// Even after a partial offload the peak may be far below it, because num_gpu or a game may have been the cause.
	excess := ev.peakVRAM - knownVRAM
	if excess > 0 && last.Memory.Total > 0 {
		if last.BuiltIn && ev.peakVRAM <= ram.Total {
			last.Unified = true
		}
		last.Memory = cluster.Memory{Total: last.Memory.Total + excess, Free: unreported}
	}
	return gpus
}
