package local

import (
	"cmp"
	"context"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/ollamamax/ollamamax/internal/lib/periodic"
)

// Ollama evicts a model only when its responses have ended. It does not say that a load waits for this, and reports the wait as load
// time. So the node infers it from the models' sizes.

// runAndReportVRAMWait is run, and tells the caller while the call's load waits for the responses of other models.
func (v *visit) runAndReportVRAMWait() (*http.Response, error) {
	if v.claimant.arrivedAt.IsZero() {
		return v.run()
	}

	stop := v.watchVRAMWait()
	defer stop()
	resp, err := v.run()

	v.e.mu.Lock()
	defer v.e.mu.Unlock()
	v.claimant.hasResponse = true
	return resp, err
}

// watchVRAMWait calls WaitsForVRAM when a wait begins and ends. stop ends the wait, and returns after the last such call.
func (v *visit) watchVRAMWait() (stop func()) {
	const checkEvery = 250 * time.Millisecond
	if v.WaitsForVRAM == nil || !v.e.lacksVRAM(&v.claimant) {
		return func() {}
	}

	ctx, cancel := context.WithCancel(v.ctx)
	var watcher sync.WaitGroup
	v.WaitsForVRAM(true)
	watcher.Go(func() {
		defer v.WaitsForVRAM(false)
		for periodic.Sleep(ctx, checkEvery) {
			if !v.e.lacksVRAM(&v.claimant) {
				return
			}
		}
	})

	return func() {
		cancel()
		watcher.Wait()
	}
}

// lacksVRAM reports whether a call's model is not loaded, and is not expected to fit beside the models of earlier calls.
func (e *Engines) lacksVRAM(user *claimant) bool {
	e.mu.Lock()
	defer e.mu.Unlock()

	t := e.main()
	key := keyOf(user.model)
	if _, isLoaded := loadedIn(t, key); isLoaded {
		return false
	}

	var inUse int64
	counted := map[string]bool{key: true}
	for _, earlier := range e.claimants[:slices.Index(e.claimants, user)] {
		if other := keyOf(earlier.model); !counted[other] {
			counted[other] = true
			loaded, _ := loadedIn(t, other)
			inUse += cmp.Or(loaded.VRAM, loaded.Size, earlier.model.Size)
		}
	}

	// An idle model is evicted at once, even if it is pinned.
	facts := e.factsOf(e.modelOf(user.model), t, user.model, time.Now())
	return !facts.FitsBeside(inUse)
}
