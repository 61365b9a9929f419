package schedule

import (
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// No engine reports how many models it can hold. This file learns that from the evictions that the Views show.

// idlePolicy says whether an engine keeps an idle model loaded by default. If it does not, a model that leaves shows no eviction.
type idlePolicy int

const (
	probablyKeeps idlePolicy = iota // no View has shown it yet
	surelyKeeps
	unloadsAtOnce // as with OLLAMA_KEEP_ALIVE=0
)

// learnIdlePolicy learns from the expiry of a model that a new View shows as loaded.
func (engine *engineState) learnIdlePolicy(stats *modelStats, now time.Time) {
	expiry := stats.loaded.ExpiresAt
	if engine.idlePolicy == surelyKeeps || expiry.IsZero() || !stats.usesDefaultKeepAlive(now) {
		return
	}

	isAlone := engine.requests() == stats.busy
	switch {
	case expiry.Sub(now) > viewLag:
		engine.idlePolicy = surelyKeeps
	case isAlone && engine.idlePolicy == probablyKeeps:
		// What seemed to be evictions were none.
		engine.idlePolicy = unloadsAtOnce
		engine.memoryLimit = 0
	}
}

// learnMemoryLimit learns from evictions how much memory the engine has for models. previous has the loaded models of the last View,
// and bytesNow is the size of those in the new one.
func (engine *engineState) learnMemoryLimit(previous map[*modelStats]*cluster.Loaded, bytesNow int64, now time.Time) {
	var bytesBefore, bytesAdded int64
	evicted := false
	for _, stats := range engine.everLoaded {
		old := previous[stats]
		if old == nil {
			// A model with a request is being loaded, even if it is already assumed to be evicted again, or its eviction was missed.
			if stats.isLoaded(now) || !stats.loadingSince.IsZero() || stats.busy > 0 {
				bytesAdded += stats.size
			}
			continue
		}
		bytesBefore += stats.size
		evicted = evicted || stats.wasEvicted(old, now)
	}

	// If a load has evicted a model, the old and the new models did not fit together. Sizes that have fitted before are outdated,
	// because Ollama may have chosen a larger context window since.
	together := bytesBefore + bytesAdded
	loadEvicted := evicted && bytesAdded > 0 && together > engine.mostLoaded
	lowersLimit := engine.memoryLimit == 0 || together <= engine.memoryLimit
	if loadEvicted && lowersLimit {
		engine.memoryLimit = together - 1
	}

	engine.mostLoaded = max(engine.mostLoaded, bytesNow)
	if engine.memoryLimit > 0 {
		engine.memoryLimit = max(engine.memoryLimit, bytesNow)
	}
}

// wasEvicted reports whether a model that the last View listed as old has left the memory before the end of its keep-alive.
func (stats *modelStats) wasEvicted(old *cluster.Loaded, now time.Time) bool {
	if stats.loaded != nil || old.ExpiresAt.IsZero() {
		return false
	}

	// Ollama lists a model as expired if another one already waits for its memory, or if it has been busy for its whole keep-alive.
	shouldHaveStayed := stats.engine.idlePolicy != unloadsAtOnce && stats.usesDefaultKeepAlive(now)
	return old.ExpiresAt.After(now) || shouldHaveStayed
}

// usesDefaultKeepAlive reports whether this gateway has just used the model with a request that named no keep_alive.
func (stats *modelStats) usesDefaultKeepAlive(now time.Time) bool {
	isInUse := stats.busy > 0 || now.Sub(stats.usedAt) < viewLag
	return isInUse && !stats.namedKeepAlive
}
