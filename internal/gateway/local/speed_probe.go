package local

import (
	"errors"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// ErrNotSpare is the refusal of a speed probe or a background load. Nothing was sent to the engine.
var ErrNotSpare = errors.New("the engine is not free for background work")

// admitSpeedProbe returns an error unless the engine is idle and the speed probe or background load would evict nothing. No route
// tells how many models Ollama may hold, so only a load into an empty engine is sure to evict nothing.
func (v *visit) admitSpeedProbe() error {
	if !v.to.IsMain() || v.unloads() { // a node of 0.5.0 unloads after its probe
		return ErrNotSpare
	}
	held, _ := v.to.Model(v.Request.Key())
	v.e.mu.Lock()
	afterOwnCall := !v.e.claimOf(keyOf(held)).isSettled(time.Now())
	v.e.mu.Unlock()
	if !v.e.deps.IsIdle(v.ctx, afterOwnCall) {
		return ErrNotSpare
	}
	// Ollama lists a model only once it is loaded. Until then, the only sign of a load is the connection of the client that waits
	// for it.
	if v.lacksPrompt() && v.e.deps.HasOtherClients(v.ctx) {
		return ErrNotSpare
	}
	v.refresh() // last, because the owner may load a model at any moment
	_, evictsNothing := v.to.RunnerOf(v.Request.Key())
	if v.lacksPrompt() {
		evictsNothing = len(v.to.Loaded) == 0
	}
	if v.to.Spare != cluster.IsSpare || !evictsNothing {
		return ErrNotSpare
	}
	return nil
}
