package enginetest

import (
	"time"

	"github.com/ollamamax/ollamamax/internal/engine/enginetest/sched"
)

// This file imitates what Ollama believes about the free VRAM of a Timed GPU. The caller of its methods holds the lock.

func (g *GPU) isAbsent() bool { return g.Timed && g.VRAM == 0 }

// believedFree returns the free VRAM by which Ollama decides on shared slots and on a smaller window.
func (m *memory) believedFree(loaded []sched.Runner) int64 {
	// Ollama never believes more than what its own models leave (updateFreeSpace). On a Mac it has no other figure (discover.GPUDevices).
	left := m.leftByModels(loaded)
	if m.gpu.Unified {
		return left
	}

	if !m.gpu.Timed || len(loaded) == 0 {
		return m.freeVRAM(loaded)
	}

	// Elsewhere it asks whichever runner comes first in a map, and that one knows only what was free after its own load (GetDeviceInfos).
	// This figure misses a game that began later, and still counts a model that has left.
	all := m.describe(loaded)
	asked := all[len(m.history)%len(all)]
	return min(asked.freeAfterLoad, left)
}

// leftByModels returns the VRAM that would be free without other programs.
func (m *memory) leftByModels(loaded []sched.Runner) int64 {
	left := m.gpu.VRAM
	for _, l := range m.describe(loaded) {
		left -= l.vram
	}
	return left
}

// recoveryTime returns how long an eviction from a discrete GPU delays a load on average (waitForVRAMRecovery). If Ollama happens to ask
// a runner that stays, the free VRAM never seems to change, and it waits until its timeout.
func (m *memory) recoveryTime() time.Duration {
	if m.gpu == nil || m.gpu.Unified || m.gpu.isAbsent() {
		return 0
	}

	const poll = 250 * time.Millisecond
	const timeout = 5 * time.Second
	runners := time.Duration(len(m.sched.List()))
	return (poll + (runners-1)*timeout) / runners
}
