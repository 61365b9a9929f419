package window

import (
	"cmp"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// FitsInstead returns the largest window that would keep a model on the GPU, which has spilled with a grown window. asked is the window
// that Ollama alone would use, or 0 for its default. The result is 0 if the growth is not the cause of the spill.
func (f *Facts) FitsInstead(l cluster.Loaded, asked int) int {
	asked = cmp.Or(asked, f.baseline())

	// If the GPU has room for the whole model, then num_gpu limits its layers, or a game has ended since the load.
	hasRoom := l.Size <= f.Memory.usableVRAM()
	if hasRoom || f.Has(asked, Spilled) {
		return 0
	}

	spill := Sample{Tokens: l.ContextLength, Size: l.Size, VRAM: l.VRAM}
	fits := f.Cost.corrected(f.Samples).expectedAfter(spill)

	// That estimate can be too low, because whole layers move to the CPU. So a window that has fitted counts too, unless it took clearly
	// more VRAM than the model could get this time.
	layerSlack := l.VRAM / 8
	for _, s := range f.Samples {
		if s.Result == Fitted && !s.IsUnconfirmed && s.Size <= l.VRAM+layerSlack {
			fits = max(fits, s.Tokens)
		}
	}

	if fits < asked {
		return 0
	}

	// The estimate from the free VRAM may be lower, and a limit that still spills would be no remedy.
	return max(min(fits, f.bounds(Need{}).expected), asked)
}
