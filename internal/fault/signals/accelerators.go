package signals

import (
	"cmp"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// lostGPU returns the evidence that the machine has lost an accelerator. A driver update does not count, because a running engine can
// keep using the GPU.
func lostGPU(m *cluster.Machine) cluster.Reason {
	a, ill := m.IllAccelerator()
	if !ill || a.Cause == cluster.CauseDriverUpdated {
		return cluster.Reason{}
	}
	return cluster.Reason{Cause: a.Cause, Text: cmp.Or(a.Name, "a GPU") + ": " + shorten(a.Why, 160)}
}

// place remembers how much of a model was in VRAM.
type place struct {
	vram    int64     // bytes; 0 if it has never been in VRAM
	whole   bool      // all of it was in VRAM
	context int       // its context length at that time
	tuned   time.Time // when a client last sent options that may have moved it; zero if it has been back since then
}

// staleFor is how long the list of loaded models may still show a model where it was before a client moved it.
const staleFor = 30 * time.Second

// learn notes where a loaded model is, unless that may be a fault.
func (p *place) learn(l cluster.Loaded, now time.Time) {
	whole := float64(l.VRAM) >= 0.9*float64(l.Size)
	larger := !p.whole && l.VRAM >= p.vram && l.VRAM >= l.Size/10 // a smaller part is only a buffer
	if l.VRAM <= 0 || (!whole && !larger) {
		return
	}
	p.vram, p.whole, p.context = l.VRAM, whole, l.ContextLength
	if now.Sub(p.tuned) > staleFor {
		p.tuned = time.Time{}
	}
}

// gpusNow is the current state of the accelerators, as one model finds it.
type gpusNow struct {
	machine *cluster.Machine
	others  int64 // bytes that other models have there
	peak    int64 // the most bytes that models had there at once
}

// slipped returns the evidence that a loaded model runs on the CPU for no good reason, or "".
func (p *place) slipped(l cluster.Loaded, gpus gpusNow) string {
	const left = "the model used to run on the GPU and now runs on the CPU"
	switch {
	case !p.tuned.IsZero():
		return "" // a client has asked for that
	case l.VRAM == 0 && gpus.others == 0 && gpus.peak > 0 && foundNoGPU(l, gpus.machine):
		return "the engine used to have a GPU and now finds none"
	case p.vram == 0, l.VRAM > l.Size/2, l.VRAM > 0 && !p.whole:
		return "" // it is about where it always was
	case l.ContextLength > p.context, gpus.others+p.vram > gpus.peak:
		return "" // a longer context, or another model, has taken its VRAM
	}
	free, known := freeOnGPUs(gpus.machine)
	switch {
	case known && free+l.VRAM >= p.vram:
		return left
	case l.VRAM == 0 && (!known || onlyUnified(gpus.machine)):
		// A game would leave VRAM for a part of the model. Unified memory cannot have been full, because the CPU runs the model from it.
		return left
	}
	return ""
}

// foundNoGPU reports whether the engine surely had no accelerator when it loaded a model. Some Ollamas then report no size at all.
func foundNoGPU(l cluster.Loaded, m *cluster.Machine) bool {
	a, _ := m.IllAccelerator()
	return l.Size == 0 || a.Cause == cluster.CauseDriverUpdated
}

// freeOnGPUs returns the bytes that no program uses on the engine's accelerators.
func freeOnGPUs(m *cluster.Machine) (free int64, known bool) {
	for _, a := range m.Accelerators {
		switch {
		case a.Use == cluster.Unused:
			continue
		case a.Memory.Total == 0 || a.FreeGuessed || a.Cause != "":
			return 0, false
		case a.Asleep: // no program uses it, and its figures are old
			free += a.Memory.Total
		default:
			free += a.Memory.Free
		}
		known = true
	}
	return free, known
}

// onlyUnified reports whether all accelerators of the engine compute in RAM.
func onlyUnified(m *cluster.Machine) bool {
	for _, a := range m.Accelerators {
		if a.Use != cluster.Unused && !a.Unified {
			return false
		}
	}
	return true
}
