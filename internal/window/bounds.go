package window

import (
	"cmp"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// This file computes how large a context window may be. A load spills if a part of the model ends up on the CPU, and it misses if it
// spills or fails. Other models are pinned if they never expire. Only those limit a window: any other model returns with its next request.

const (
	// ramPart is the part of the memory that a model may take.
	ramPart = 0.75
	// blindGrowth is the number of bytes that a KV cache may always take if the size of the RAM is unknown.
	blindGrowth = 2 << 30
	// unbounded is larger than any window. It stands for a limit that does not apply.
	unbounded = largestSetting + 1
)

// bounds are the sizes between which a window is chosen. The comment of Decide shows them side by side.
type bounds struct {
	cost         Cost
	alwaysSpills bool // the model does not fit on the GPU even with the default window

	largestFitted    int // the largest window that has stayed on the GPU, or 0
	largestConfirmed int // the same, without the windows that only seem to have stayed there
	expected         int // the largest window that is estimated to stay on the GPU
	smallestMissed   int // the smallest window that has spilled or failed to load, or unbounded
	smallestFailed   int // the smallest window that has failed to load, or unbounded
	ceiling          int // no window beyond this is tried, not even with a partial offload
	possible         int // the same without context.max
	advertised       int // the context length that clients are told
}

// bounds starts from the estimate and the settings, corrects them by what earlier loads have shown, and then applies the
// limits of the memory.
func (f *Facts) bounds(n Need) bounds {
	b := bounds{
		cost:           f.Cost.corrected(f.Samples),
		expected:       unbounded,
		smallestMissed: unbounded,
		smallestFailed: unbounded,
	}
	inVRAM := 0
	if f.Memory.VRAM > 0 {
		inVRAM = b.cost.tokensIn(float64(f.Memory.usableVRAM()))
		b.expected = inVRAM
	}
	allowed := f.Trained
	pinned := f.Memory.Pinned

	for _, s := range f.Samples {
		switch s.Result {
		case Fitted:
			// A game that has begun since takes its VRAM from the window, unless the estimate says that there is room for both.
			lost := b.cost.tokensOf(s.Available - f.Memory.VRAM)
			stillFits := min(s.Tokens, max(s.Tokens-lost, inVRAM))
			b.largestFitted = max(b.largestFitted, stillFits)
			if !s.IsUnconfirmed {
				b.largestConfirmed = max(b.largestConfirmed, stillFits)
			}
		case Spilled:
			b.smallestMissed = min(b.smallestMissed, s.Tokens)
			b.expected = min(b.expected, b.cost.expectedAfter(s))
		case Failed:
			b.smallestFailed = min(b.smallestFailed, s.Tokens)
		case Crashed:
			allowed = min(allowed, f.allowedAfterHarm(s.Tokens))
		case Evicted:
			if pinned > 0 {
				allowed = min(allowed, max(f.allowedAfterHarm(s.Tokens), f.provenBeside(pinned)))
			}
		}
	}

	// No window grows while a program that uses Ollama directly keeps reloading the model.
	if f.Contested {
		allowed = 0
	}

	// If the model spills even with the default window, a spill is no reason to avoid a larger one.
	b.alwaysSpills = max(b.largestFitted, b.expected) < f.baseline() && !f.mayFitSmaller(n, b.smallestMissed)
	if b.alwaysSpills {
		b.expected = unbounded
		b.smallestMissed = unbounded
	}

	// The expected window stays well below one that has failed, but covers all that have worked.
	b.smallestMissed = min(b.smallestMissed, b.smallestFailed)
	b.expected = min(b.expected, roundDown(b.smallestFailed*3/4))
	b.expected = max(b.expected, b.largestConfirmed)

	inFreeRAM := max(f.largestWithin(b.cost, f.Memory.All.Free), inVRAM)
	inAllRAM := max(f.largestWithin(b.cost, f.Memory.All.Total), inVRAM)
	besidePinned := f.limitBesidePins(b.cost)
	b.possible = min(allowed, inFreeRAM, besidePinned)
	b.ceiling = min(b.possible, f.Setting)

	b.advertised = f.advertisedWithin(&b, min(allowed, inAllRAM, besidePinned, f.Setting))
	return b
}

// mayFitSmaller reports whether the window that a growing prompt needs may stay on the GPU, although a larger one has spilled. If a token
// costs more than its estimate, that spill makes the weights seem too large for any window. So only a load can tell.
func (f *Facts) mayFitSmaller(n Need, smallestSpilled int) bool {
	needed := max(n.smallest(), f.baseline())
	estimateAllows := f.Memory.HasUnknownVRAM() || needed <= f.Cost.tokensIn(float64(f.Memory.usableVRAM()))
	return n.Freedom == MayGrow && needed < smallestSpilled && estimateAllows
}

// advertisedWithin returns the context length that clients are told. limit follows from the settings, the RAM and the pinned models.
func (f *Facts) advertisedWithin(b *bounds, limit int) int {
	// A default that has never been seen may be larger than the estimate. The first request usually shows that. If it has a
	// num_ctx instead, the default stays unknown, and the estimate applies.
	if f.Default == 0 && f.LastDefault == 0 {
		likelyDefault := min(ollamasDefault(f.Memory.VRAM), f.Trained)
		if !f.WasUsed {
			return max(min(f.Setting, f.Trained), likelyDefault)
		}
		limit = max(limit, likelyDefault)
	}

	// If the spill left no room even for the default window, then a smaller window is no remedy.
	belowSpill := b.cost.expectedAfter(f.LastSpill)
	if belowSpill >= f.baseline() {
		limit = min(limit, max(belowSpill, b.largestConfirmed))
	}
	return max(min(limit, b.expected), f.baseline())
}

// expectedAfter returns the largest window that is expected to stay on the GPU after a spill. It is smaller by as many tokens as
// were on the CPU, and by at least an eighth.
func (c Cost) expectedAfter(spill Sample) int {
	excess := int(min(float64(spill.Size-spill.VRAM)/c.PerToken, largestSetting))

	// A token's cost is an estimate, and its error adds up over a long step. Without a margin, that step would end in another spill.
	if excess > spill.Tokens/2 {
		excess += excess / 10
	}
	return roundDown(spill.Tokens - max(excess, spill.Tokens/8))
}

// allowedAfterHarm returns the limit after a window has evicted a model or crashed the engine. That is half of the window, or
// the largest smaller window that has worked if that is more.
func (f *Facts) allowedAfterHarm(harmful int) int {
	tokens := harmful / 2
	for _, s := range f.Samples {
		if s.Result == Fitted && s.Tokens < harmful {
			tokens = max(tokens, s.Tokens)
		}
	}
	return tokens
}

// baseline returns Ollama's default window, or the best guess at it.
func (f *Facts) baseline() int { return cmp.Or(f.Default, f.LastDefault, cluster.UsualContext) }

// ollamasDefault returns the window that Ollama chooses for so much VRAM. Its thresholds are a little lower than Ollama's,
// because other programs take a part of the VRAM.
func ollamasDefault(vram int64) int {
	switch {
	case vram >= 44<<30:
		return 262144
	case vram >= 21<<30:
		return 32768
	}
	return cluster.UsualContext
}

// largestWithin returns the largest window that so many bytes of Memory.All allow.
func (f *Facts) largestWithin(c Cost, bytes int64) int {
	switch {
	case f.Memory.All.Total == 0:
		// The size of the RAM is unknown, so the KV cache may take as much as the model itself, or blindGrowth if that is more.
		return c.tokensIn(c.Fixed + max(c.Fixed, blindGrowth))
	case f.Memory.HasUnknownVRAM():
		// The GPU is assumed to hold the weights.
		return c.tokensIn(c.Fixed + ramPart*float64(bytes))
	}
	return c.tokensIn(ramPart * float64(bytes))
}

// limitBesidePins returns the largest window that is expected or known to leave the pinned models loaded. There is no limit if Ollama
// alone would evict them too.
func (f *Facts) limitBesidePins(c Cost) int {
	pinned := f.Memory.Pinned
	if f.evictsAnyway(c, pinned) {
		return unbounded
	}
	return max(f.largestBeside(c, pinned), f.provenBeside(pinned))
}

// evictsAnyway reports whether the model has to be loaded, and would evict other models of so many bytes even with its default window.
func (f *Facts) evictsAnyway(c Cost, others int64) bool {
	return f.Loaded == 0 && f.largestBeside(c, others) < f.baseline()
}

// mayEvict reports whether loading a window may evict a busy or pinned model that Ollama alone would leave loaded. Ollama decides that
// by an estimate of its own, which is often higher than what the model then takes.
func (f *Facts) mayEvict(c Cost, tokens int) bool {
	// A model that takes at most this part of the remaining VRAM surely evicts nothing.
	const surelyShared = 0.6

	others := f.Memory.InUse()
	if others == 0 || f.evictsAnyway(c, others) || !f.Memory.GPU {
		return false
	}
	return c.bytesFor(tokens) > surelyShared*float64(f.Memory.VRAM-others)
}

// provenBeside returns the largest window that has worked beside other models of at least so many bytes, or 0.
func (f *Facts) provenBeside(others int64) (tokens int) {
	for _, s := range f.Samples {
		if s.Result == Coexisted && s.Beside >= others {
			tokens = max(tokens, s.Tokens)
		}
	}
	return tokens
}

// largestBeside returns the largest window that is not expected to evict other models, which take so many bytes.
func (f *Facts) largestBeside(c Cost, others int64) int {
	total := f.Memory.shared()
	if others == 0 || total == 0 {
		return unbounded
	}
	return c.tokensIn(cluster.SharedPart * float64(total-others))
}

// leavingRoomFor returns the largest window beside which other models of so many bytes are expected to load wholly into VRAM. It is more
// than largestBeside, because Ollama wants room to spare only for the model that it loads last.
func (f *Facts) leavingRoomFor(c Cost, others int64) int {
	if others == 0 {
		return unbounded
	}
	return c.tokensIn(float64(f.Memory.VRAM - cluster.DriverShare - cluster.VRAMToLoadBeside(others, f.Memory.Reserve)))
}

// FitsBeside reports whether the model, with its default window, is expected to fit beside other models of so many bytes.
func (f *Facts) FitsBeside(others int64) bool {
	cost := f.Cost.corrected(f.Samples)
	return f.largestBeside(cost, others) >= f.baseline()
}
