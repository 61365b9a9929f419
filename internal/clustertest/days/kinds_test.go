package days_test

import (
	"math/bits"
	"slices"
	"testing"
)

// kind is the one way in which a household differs from a basic one, so that a cost can be traced to it.
type kind string

const (
	// basic has one NVIDIA GPU and an Ollama without settings. Its clients use Ollama's own API, and set no options.
	basic         kind = "basic"
	unknownVRAM   kind = "unknown-vram"
	unifiedMemory kind = "unified-memory"
	openAIClients kind = "v1"
	clientsNumCtx kind = "num_ctx"
	pinnedModel   kind = "pin"
	severalSlots  kind = "slots"
	slidingWindow kind = "sliding-window"
	// These two have a second machine with the same models. They are compared with Ollama alone on the first machine.
	slowSecond kind = "slow-second"
	fastSecond kind = "fast-second"
)

var kinds = []kind{
	basic, unknownVRAM, unifiedMemory, openAIClients, clientsNumCtx, pinnedModel, severalSlots, slidingWindow, slowSecond, fastSecond,
}

// kindOf returns the kind that the flag names. Without the flag the kinds take turns, so that a few seeds cover them evenly.
func kindOf(t *testing.T, seed uint64) kind {
	if *onlyKind == "" {
		return kinds[seed%uint64(len(kinds))]
	}
	if !slices.Contains(kinds, kind(*onlyKind)) {
		t.Fatalf("got the kind %q, want one of %v", *onlyKind, kinds)
	}
	return kind(*onlyKind)
}

// applyKind changes the clients or the models of a household whose days are drawn.
func (h *household) applyKind(d dice) {
	switch h.kind {
	case clientsNumCtx:
		// The owner has set a window in the front end. Titles and scripts do not send it.
		h.numCtx = min(powerOfTwoAbove(h.neededWindow()), h.largestWindow(h.model(mainModel)))
	case pinnedModel:
		if models := h.modelsOf(slices.DeleteFunc(h.sessions(), session.isScript)); len(models) > 0 {
			h.pinned = pick(d, models...).Name
		}
	case slidingWindow:
		for i, m := range h.models {
			if m.Name == mainModel || m.Name == secondModel {
				h.models[i].SlidingWindow = 1024
			}
		}
	}
}

func powerOfTwoAbove(n int) int { return 1 << bits.Len(uint(n)) }
