package window

import (
	"cmp"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

const (
	// ramPart is the part of the memory that a model may take. Ollama evicts other models for one that needs more than
	// sharedPart of what they leave.
	ramPart, sharedPart = 0.75, 0.8
	// blindGrowth is what a KV cache may take at least, if the size of the RAM is unknown.
	blindGrowth = 2 << 30
	unbounded   = largestSetting + 1
)

// bounds are the sizes between which a window is chosen.
type bounds struct {
	cost         Cost
	alwaysSpills bool // even with the default window

	fits       int // the largest window that has stayed on the GPU
	expected   int // the largest one that is expected to
	tooLarge   int // the smallest one that has not
	fails      int // the smallest one that has not even loaded
	ceiling    int // no window beyond this is tried, not even with a partial offload
	advertised int
}

func (f *Facts) bounds() bounds {
	b := bounds{cost: f.Cost.corrected(f.Samples), expected: unbounded, tooLarge: unbounded, fails: unbounded}
	onGPU := 0 // by the estimate
	if f.Memory.VRAM > 0 {
		onGPU = b.cost.tokensIn(float64(f.Memory.VRAM - gpuHeadroom))
		b.expected = onGPU
	}
	allowed := min(f.Setting, f.Trained)
	for _, s := range f.Samples {
		switch s.Result {
		case Fitted:
			b.fits = s.Tokens
		case Spilled:
			excess := int(min(float64(s.Size-s.VRAM)/b.cost.PerToken, largestSetting))
			b.tooLarge = min(b.tooLarge, s.Tokens)
			b.expected = min(b.expected, (s.Tokens-max(excess, s.Tokens/8))/step*step)
		case Failed:
			b.fails = min(b.fails, s.Tokens)
		case Crashed:
			allowed = min(allowed, f.below(s.Tokens))
		case Evicted:
			if f.Memory.Pinned+f.Memory.Busy > 0 {
				allowed = min(allowed, f.below(s.Tokens))
			}
		}
	}
	if f.Contested {
		allowed = 0
	}
	b.alwaysSpills = b.fits == 0 && b.expected < f.floor()
	if b.alwaysSpills { // a spill rules nothing out
		b.expected, b.tooLarge = unbounded, unbounded
	}
	b.tooLarge = min(b.tooLarge, b.fails)
	b.expected = max(min(b.expected, b.fails*3/4/step*step), b.fits)

	inFreeRAM := max(f.within(b.cost, f.Memory.All.Free), onGPU)
	inAllRAM := max(f.within(b.cost, f.Memory.All.Total), onGPU)
	besidePinned, besideBusy := f.beside(b.cost, f.Memory.Pinned), f.beside(b.cost, f.Memory.Pinned+f.Memory.Busy)
	if f.Loaded == 0 { // two models take turns, and this one gets back what it had
		besideBusy = max(besideBusy, b.fits)
	}
	b.ceiling = min(allowed, inFreeRAM, besidePinned, besideBusy)
	b.advertised = max(min(allowed, inAllRAM, besidePinned, b.expected), f.floor())
	if f.Default == 0 && f.LastDefault == 0 { // its owner may have set a default that is larger than the estimate
		b.advertised = min(max(f.Setting, usualDefault(f.Memory.VRAM)), f.Trained)
	}
	return b
}

// below returns what is allowed after a window has done harm: half of it, or a smaller window that has worked.
func (f *Facts) below(harmful int) int {
	tokens := harmful / 2
	for _, s := range f.Samples {
		if s.Result == Fitted && s.Tokens < harmful {
			tokens = max(tokens, s.Tokens)
		}
	}
	return tokens
}

// floor returns the window that Ollama alone would give.
func (f *Facts) floor() int { return cmp.Or(f.Default, f.LastDefault, cluster.UsualContext) }

// usualDefault returns the window that Ollama chooses for so much VRAM. It errs upwards, because other programs take a part of it.
func usualDefault(vram int64) int {
	switch {
	case vram >= 44<<30:
		return 262144
	case vram >= 21<<30:
		return 32768
	}
	return cluster.UsualContext
}

// within returns the largest window that so much of Memory.All allows.
func (f *Facts) within(c Cost, bytes int64) int {
	unknownVRAM := f.Memory.GPU && f.Memory.VRAM == 0
	switch {
	case f.Memory.All.Total == 0:
		return c.tokensIn(c.Fixed + max(c.Fixed, blindGrowth))
	case unknownVRAM: // the GPU is taken to hold the weights
		return c.tokensIn(c.Fixed + ramPart*float64(bytes))
	}
	return c.tokensIn(ramPart * float64(bytes))
}

// beside returns the largest window that is not expected to evict other models of that size.
func (f *Facts) beside(c Cost, others int64) int {
	tokens := f.sharing(c, others)
	if f.Loaded == 0 && tokens < f.floor() { // Ollama alone would evict them too
		return unbounded
	}
	return tokens
}

func (f *Facts) sharing(c Cost, others int64) int {
	total := f.Memory.All.Total
	if f.Memory.GPU {
		total = f.Memory.VRAM
	}
	if others == 0 || total == 0 {
		return unbounded
	}
	return c.tokensIn(sharedPart * float64(total-others))
}

// FitsBeside reports whether the model, with its default window, is expected to fit beside the pinned and busy ones.
func (f *Facts) FitsBeside() bool {
	return f.sharing(f.Cost.corrected(f.Samples), f.Memory.Pinned+f.Memory.Busy) >= f.floor()
}
