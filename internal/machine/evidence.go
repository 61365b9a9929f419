package machine

import (
	"fmt"
	"slices"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// maxVRAM is more than the accelerators of any machine have together. It bounds a figure that nothing else can check.
const maxVRAM = 4 << 40

// evidence is what the engine's reports have shown since the node started.
type evidence struct {
	version  string // of the engine
	onGPUs   int64  // bytes now
	inAll    int64  // bytes now
	peak     int64  // the most bytes on accelerators at once
	peakMain int64  // the most bytes in RAM at once
	spilled  bool   // a model was only partly on the accelerators, so peak is near their size
	// offGPU is a model that ran on the CPU although a GPU had room. One model may do that on purpose.
	offGPU string
	noGPU  bool // a second model did so, or the engine has found no accelerator

	failing bool // nvidia-smi fails for all GPUs that the engine would use
	despite bool // the engine has loaded a model on them since, so only nvidia-smi is broken

	overstated string // a message for the user while the engine reports more memory than exists
}

// learn updates the evidence from the engine's report. exists is the most memory that its accelerators can have.
func (ev *evidence) learn(e Engine, gpus []gpu, exists int64) {
	if e.Version != "" && e.Version != ev.version { // a new version may support more GPUs
		ev.version, ev.offGPU, ev.noGPU = e.Version, "", false
	}
	before := ev.onGPUs
	ev.onGPUs, ev.inAll, ev.overstated = 0, 0, ""
	expected := slices.ContainsFunc(gpus, isExpected)
	taken := slices.ContainsFunc(gpus, func(g gpu) bool { // as by a game
		return g.Use == cluster.Expected && g.Memory.Free != unreported && g.Memory.Free < g.Memory.Total/2
	})
	var size int64 // of the expected GPUs; 0: unknown
	for _, g := range gpus {
		if isExpected(g) {
			size += g.Memory.Total
		}
	}
	for _, l := range e.Loaded {
		if l.VRAM < 0 || l.Size < 0 || l.VRAM > exists-ev.onGPUs || l.Size > maxVRAM {
			ev.overstated = fmt.Sprintf(
				"the engine reports %s of memory for a model, which is more than this machine has; the figure is ignored",
				cluster.FormatSize(max(l.VRAM, l.Size, 0)))
			continue
		}
		unlikely := !expected || (size > 0 && ev.onGPUs+l.VRAM > size)
		if unlikely && isFileSize(l, e.Models) {
			continue
		}
		ev.onGPUs += l.VRAM
		ev.inAll += max(l.Size, l.VRAM)
		ev.spilled = ev.spilled || (l.VRAM > 0 && l.VRAM < l.Size)
		if l.VRAM == 0 && e.Can().TellsSizes && !taken { // other engines report no sizes
			ev.noGPU = ev.noGPU || l.Size == 0 || (ev.offGPU != "" && ev.offGPU != l.Name)
			ev.offGPU = l.Name
		}
	}
	ev.peak, ev.peakMain = max(ev.peak, ev.onGPUs), max(ev.peakMain, ev.inAll-ev.onGPUs)

	failing := expected && !slices.ContainsFunc(gpus, func(g gpu) bool { return isExpected(g) && g.Cause != cluster.CauseDriverFails })
	onlyOffGPU := len(e.Loaded) > 0 && ev.onGPUs == 0
	loadedSince := ev.failing && ev.onGPUs > before
	ev.failing, ev.despite = failing, failing && !onlyOffGPU && (ev.despite || loadedSince)
}

// isFileSize reports whether a model's sizes are only the size of its weights. Ollama reports that if it cannot read its runner's log,
// also without a GPU.
func isFileSize(l cluster.Loaded, models []cluster.Model) bool {
	const smallFiles = 1 << 20 // such as the template and the licence
	return l.VRAM == l.Size && slices.ContainsFunc(models, func(m cluster.Model) bool {
		return m.Name == l.Name && l.Size <= m.Size && m.Size-l.Size < smallFiles
	})
}

func isExpected(g gpu) bool { return g.Use == cluster.Expected }

// mostOnGPUs returns the most memory that the engine can have on accelerators. Drivers can add RAM to a GPU's.
func mostOnGPUs(gpus []gpu, main cluster.Memory) int64 {
	most, known := main.Total, false
	for _, g := range gpus {
		if !g.Unified && g.Memory.Total == 0 {
			return maxVRAM
		}
		if !g.Unified {
			most += g.Memory.Total
		}
		known = known || g.Use != cluster.Unused
	}
	if !known || main.Total == 0 { // the system may hide a GPU
		return maxVRAM
	}
	return most
}

// judge corrects the system's list of GPUs with the evidence: which of them the engine uses, and the least memory that they have.
func (ev *evidence) judge(gpus []gpu, main cluster.Memory) []gpu {
	if ev.peak == 0 {
		for i := range gpus {
			if ev.offGPU != "" {
				gpus[i].Use = cluster.Unused
			}
		}
		return gpus
	}
	if !slices.ContainsFunc(gpus, isExpected) {
		i := slices.IndexFunc(gpus, func(g gpu) bool { return !g.BuiltIn || ev.peak <= main.Total+g.Memory.Total })
		if i < 0 {
			i, gpus = len(gpus), append(gpus, gpu{}) // the system hides it
		}
		gpus[i].Use = cluster.Expected
	}
	var total int64
	var last *gpu
	for i := range gpus {
		if g := &gpus[i]; isExpected(*g) {
			g.Use, total, last = cluster.Used, total+g.Memory.Total, g
			if g.Cause == cluster.CauseNoDriver {
				g.Cause, g.Why = "", ""
			}
			if ev.despite {
				g.Cause = cluster.CauseUnreadable
			}
		}
	}
	if ev.peak > total && (last.Memory.Total > 0 || ev.spilled) {
		last.Unified = last.Unified || (last.BuiltIn && ev.peak <= main.Total)
		last.Memory = cluster.Memory{Total: last.Memory.Total + ev.peak - total, Free: unreported}
	}
	return gpus
}
