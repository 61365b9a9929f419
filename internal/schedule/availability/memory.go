package availability

const (
	// memoryLooks is the number of consecutive looks at which the owner must need the machine before models are unloaded.
	memoryLooks = 4
	// returnLooks replaces gpuLooks for an idle GPU after an unload, so that a loading screen does not bring the models back.
	returnLooks = 8
	// An unload was necessary only if the GPU is still busy provenLooks later, because some drivers report a GPU as busy while it merely
	// holds a model.
	provenLooks = 4
	// Each needless unload in a row makes the next one wait eight times as long. maxNeedless bounds how often that happens.
	maxNeedless = 4
)

// NeedsMemory reports whether the owner has needed the machine for so long that the cluster's models should be unloaded.
func (w *Watch) NeedsMemory() bool {
	if w.reserved > 0 {
		return w.reserved >= memoryLooks
	}
	backoff := 1 << (3 * w.needless) // 8 to the power of needless
	return w.looks >= memoryLooks*backoff
}

// Unloaded notes that models were unloaded because of NeedsMemory. Only the first time in a game counts.
func (w *Watch) Unloaded() {
	if w.reserved == 0 && w.unloadedAt == 0 {
		w.unloadedAt = w.looks
		w.needless = min(w.needless+1, maxNeedless) // followGPU resets it if the unload proves necessary
	}
}

// followGPU updates gpuBusy after a look at the GPU.
func (w *Watch) followGPU() {
	idleLooksNeeded := gpuLooks
	if w.unloadedAt != 0 {
		idleLooksNeeded = returnLooks
	}
	switch {
	case w.looks >= gpuLooks:
		w.gpuBusy = true
		unloadWasNecessary := w.unloadedAt > 0 && w.looks >= w.unloadedAt+provenLooks
		if unloadWasNecessary {
			w.needless = 0
		}
	case w.looks <= -idleLooksNeeded:
		w.gpuBusy = false
		w.unloadedAt = 0
	}
}
