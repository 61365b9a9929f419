package window

import "github.com/ollamamax/ollamamax/internal/cluster"

// A model that has needed a larger window will probably need it again. So a load that happens anyway takes that window at once, which
// is called the usual window. It is only a guess, so no load is made to get it, and it takes only VRAM that is free.

// usual returns as much of the usual window as the request may get now, or 0.
func (d *decision) usual() int {
	isLeftToNode := d.NumCtx == 0 && (d.Freedom == MayGrow || d.Freedom == MayShare)
	loadsWell := d.Misses == 0 && !d.alwaysSpills && !d.Unlisted
	if !isLeftToNode || !loadsWell || d.LastDefault == 0 {
		return 0
	}

	// Nobody can tell whether such a load would evict a model.
	isBlind := d.Memory.HasUnknownVRAM() && d.Memory.Others > 0
	if isBlind || d.anyLoadMayEvict() {
		return 0
	}

	tokens := min(d.Usual, d.expected, d.ceiling, d.inFreeVRAM())
	if !cluster.WorthGrowing(d.baseline(), tokens) {
		return 0
	}
	return tokens
}

// takesUsual reports whether the usual window replaces the one that the request needs.
func (d *decision) takesUsual(usual, needed int) bool {
	loadsAnyway := needed != d.Loaded || d.Loaded == 0
	holdsPrompt := !cluster.Outgrows(d.Prompt, d.Output, usual)
	return loadsAnyway && usual > d.Loaded && holdsPrompt
}

// Confirms reports whether a request shows that a usual window is still needed, because half of it would not do.
func (n Need) Confirms(usual, defaultWindow int) bool {
	return n.Freedom == MayGrow && cluster.Outgrows(n.Prompt, n.Output, max(usual/2, defaultWindow))
}

// GivesWay returns the window to which a usual one should shrink, because other models of so many bytes lack room beside it. longest is
// the longest prompt since its load. The result is 0 if the window is not to blame, or if that prompt needs it.
func (f *Facts) GivesWay(usual, longest int, others int64) int {
	smallest := max(roundUp(longest+responseRoom), f.baseline())
	largest := f.leavingRoomFor(f.Cost.corrected(f.Samples), others)

	// Without an estimate, only a window that no prompt has needed at all gives way.
	if f.Memory.HasUnknownVRAM() && smallest == f.baseline() {
		largest = smallest
	}

	// The middle leaves room both for the next turns and for an error in the estimate.
	tokens := roundDown((smallest + largest) / 2)
	if largest < smallest || largest >= usual || cluster.Outgrows(longest, 0, tokens) {
		return 0
	}
	return tokens
}
