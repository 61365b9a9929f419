package window

import "github.com/ollamamax/ollamamax/internal/cluster"

// A model that has needed a larger window will probably need it again. So a load that happens anyway takes that window at once, which
// is called the usual window. It is only a guess, so it is never the reason for a load, and takes only VRAM that is free.

// usual returns as much of the usual window as the request may get now, or 0.
func (d *decision) usual() int {
	isLeftToNode := d.NumCtx == 0 && (d.Freedom == MayGrow || d.Freedom == MayShare)
	loadsWell := d.Misses == 0 && !d.alwaysSpills && !d.Unlisted
	if !isLeftToNode || !loadsWell || d.LastDefault == 0 {
		return 0
	}

	// Nobody can tell whether such a load would evict a model, and the larger window would be blamed for it.
	isBlind := d.Memory.HasUnknownVRAM() && d.Memory.Others > 0
	if isBlind || (d.Loaded == 0 && d.MayBeFull) {
		return 0
	}

	tokens := min(d.Usual, d.expected, d.ceiling, d.largestBeside(d.cost, d.Memory.Others))
	if d.Memory.VRAM > 0 {
		// The expected window covers all that have fitted before, although a game may have begun since.
		tokens = min(tokens, d.cost.tokensIn(float64(d.Memory.usableVRAM())))
	}

	if !cluster.WorthGrowing(d.baseline(), tokens) {
		return 0
	}
	return tokens
}

// trustsLastDefault reports whether the request stays within the usual window, so that no load is spent on finding out whether Ollama's
// default has changed. A prompt may nearly fill that window if the node could not give it much more anyway.
func (d *decision) trustsLastDefault(usual int) bool {
	if d.Usual > 0 && d.Freedom == MayGrow {
		usual = max(usual, d.Loaded)
	}

	canGrow := d.Freedom != MayGrow || cluster.WorthGrowing(usual, min(d.expected, d.ceiling))
	if canGrow {
		return usual > 0 && !cluster.Outgrows(d.Prompt, d.Output, usual)
	}
	return d.Prompt+responseRoom <= usual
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
