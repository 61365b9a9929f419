package window

import "github.com/ollamamax/ollamamax/internal/cluster"

// This file says how far a window grows in one step. Each reload processes the whole prompt again, so the steps are large.

// generous returns the window for a prompt that fits on the GPU. One that outgrows a grown window will probably go on growing, so it gets
// at least half of the free VRAM.
func (d *decision) generous() int {
	tokens := d.roomy()
	if !d.Memory.IsDedicated || d.alwaysSpills {
		return tokens
	}

	needed := max(roundUp(d.Prompt+d.roomBesideRivals()), d.Default)
	free := min(d.inFreeVRAM(), d.safe())
	if free < needed {
		// Evicting a larger model that is in use would cost more than reloading this one again.
		if float64(d.Memory.InUse()) > d.cost.Fixed {
			return needed
		}
		return tokens
	}

	if growsAgain := d.Loaded > d.Default; growsAgain {
		tokens = max(tokens, roundDown((needed+free)/2))
	}
	return min(tokens, free)
}

// inFreeVRAM returns the largest window that neither evicts the other loaded models nor spills beside them. They do not count if Ollama
// alone would evict them too.
func (d *decision) inFreeVRAM() int {
	others := d.Memory.Others
	if d.evictsAnyway(d.cost, others) {
		return unbounded
	}
	return min(d.largestBeside(d.cost, others), d.leavingRoomFor(d.cost, others))
}

// roomy returns a window for the prompt and its response. It doubles, so that a growing conversation causes few loads.
func (d *decision) roomy() int {
	tokens := d.Default
	for tokens < d.ceiling && cluster.Outgrows(d.Prompt, d.Output, tokens) {
		tokens = doubled(tokens)
	}
	return tokens
}

// nextStep returns the next window to try beyond the estimate.
func (d *decision) nextStep() int {
	halfMore := d.largestFitted + d.largestFitted/2
	halfwayToMiss := (d.largestFitted + d.smallestMissed) / 2
	return roundDown(min(halfMore, halfwayToMiss, d.ceiling))
}
