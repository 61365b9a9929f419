package promptcache

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/plaintext"
)

const (
	// maxHeld is the most conversations that are remembered for a runner.
	maxHeld = 64
	// guessPerToken is the size of a token in a file, in bytes, until one has been saved: that of a dense 8B model.
	guessPerToken = 128 << 10
	// guessPrefill is the prefill time in seconds per token, until that is measured.
	guessPrefill = 1.0 / 250
	// slowestPrefill bounds the prefill time per token that an engine reports.
	slowestPrefill = 10.0
	// askTimeout bounds a request to which a healthy engine responds at once.
	askTimeout = 5 * time.Second
	// firstPause is how long nothing is saved or restored for a model whose restores have not helped. Each further pause is four
	// times as long, up to longestPause.
	firstPause   = time.Hour
	longestPause = 7 * cluster.PerDay
)

// modelCacheKey identifies a model in an engine of this node. Another digest or another version of the engine gives another key.
type modelCacheKey struct{ engine, origin string }

// modelCache is what is known about the KV caches of one model in one engine. The model's runner is the llama-server process that runs
// it, and has a slot for each request that it can serve at once. Keeper.mu guards the fields that change.
type modelCache struct {
	modelCacheKey
	model cluster.Model
	// using is a lock that a context can stop waiting for. It is held to find the runner, and to save or restore a slot.
	using chan struct{}

	runner      Runner        // the last one seen; nil if none is known
	binding     string        // identifies the last runner's weights, build and settings; it outlasts the runner
	cannotSave  error         // why this runner cannot save
	held        []*cachedTurn // the conversations that the runner is believed to have, the newest first
	tasks       map[int]int   // the last request of each slot, when the slots were last read
	filledSlots int           // number of slots that had a prompt then; slots that share one cache are emptied when they are idle
	arriving    int           // number of prompts for which the model is being loaded and restored
	justEnded   int           // number of responses that have ended, and whose slots have not been identified yet

	bytesPerToken           float64   // bytes of a token in the last file
	fileTokens              int       // the length of that file; 0 if there has been none
	prefillTime             float64   // the prefill time in seconds per token, or an upper bound of it; 0 if unknown
	firstTurns, secondTurns float64   // decaying counts of first and second turns
	misses                  int       // restores in a row that have not helped
	forwardOnlyUntil        time.Time // until then, a turn does not reuse the beginning of another conversation's file
	nextSharedAt            time.Time // until then, no further file of a shared system prompt is planned

	pause    time.Duration // length of the last pause
	pausedAt time.Time     // its beginning; zero once it is over
}

// modelCacheOf returns what is known of a model's KV cache, or nil if its engine does not save it or it is paused.
func (k *Keeper) modelCacheOf(target cluster.Target, model string) *modelCache {
	place := k.place.Load()
	if place.Folder == "" || !slices.Contains(place.Engines, target.ID().Name) {
		return nil
	}
	m, ok := target.Model(model)
	if !ok {
		return nil
	}
	isSplitModel := m.Spread != ""
	if isSplitModel || m.Damaged || m.MLX() {
		return nil
	}

	key := modelCacheKey{engine: target.ID().Name, origin: originOf(target, m)}
	k.mu.Lock()
	defer k.mu.Unlock()
	cache := k.modelCaches[key]
	if cache == nil {
		cache = &modelCache{modelCacheKey: key, model: m, using: make(chan struct{}, 1), bytesPerToken: guessPerToken}
		if m.Footprint != nil && m.Footprint.PerToken > 0 {
			cache.bytesPerToken = float64(m.Footprint.PerToken)
		}
		k.modelCaches[key] = cache
	}

	if cache.isPaused() {
		return nil
	}
	return cache
}

// allModelCaches returns the modelCaches in a fixed order.
func (k *Keeper) allModelCaches() []*modelCache {
	k.mu.Lock()
	defer k.mu.Unlock()
	return slices.SortedFunc(maps.Values(k.modelCaches), func(a, b *modelCache) int {
		return cmp.Or(cmp.Compare(a.engine, b.engine), cmp.Compare(a.origin, b.origin))
	})
}

// tidyModelCaches forgets the models that are gone, and ends the pauses that are over.
func (k *Keeper) tidyModelCaches() {
	self := k.deps.View().SelfNode()
	k.mu.Lock()
	defer k.mu.Unlock()

	for key, cache := range k.modelCaches {
		name := cluster.CanonicalModel(cache.model.Name)
		target, exists := self.Target(key.engine)
		var m cluster.Model
		if exists {
			m, exists = target.Model(name)
		}

		switch {
		case !exists || originOf(target, m) != key.origin:
			delete(k.modelCaches, key)
			delete(k.queueOf(key.engine).oneSlot, name)
			k.changed()
		case !cache.pausedAt.IsZero() && !cache.isPaused():
			cache.pausedAt = time.Time{}
			k.changed()
		}
	}
}

func (cache *modelCache) lock(ctx context.Context) error {
	select {
	case cache.using <- struct{}{}:
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

func (cache *modelCache) unlock() { <-cache.using }

// learnSize measures the size of the model's KV caches by one of its files. The caller holds Keeper.mu.
func (cache *modelCache) learnSize(f *File) {
	cache.bytesPerToken = float64(f.Size) / float64(f.Tokens)
	cache.fileTokens = f.Tokens
}

// sizeOf estimates the bytes of a KV cache, in a file or in the runner's RAM. A short file of a hybrid or sliding-window model consists
// mostly of checkpoints, so further tokens add only their own keys and values. The caller holds Keeper.mu.
func (cache *modelCache) sizeOf(tokens int) float64 {
	size := float64(tokens) * cache.bytesPerToken
	shape := cache.model.Shape()
	perFurtherToken := cmp.Or(shape.PerLaterToken, shape.PerToken)
	if cache.fileTokens == 0 || perFurtherToken == 0 {
		return size
	}

	further := float64(tokens-cache.fileTokens) * float64(perFurtherToken)
	return min(size, float64(cache.fileTokens)*cache.bytesPerToken+max(further, 0))
}

func (cache *modelCache) isPaused() bool {
	return !cache.pausedAt.IsZero() && time.Since(cache.pausedAt) < cache.pause
}

// pauseModel stops saving and restoring for a model, for a while.
func (k *Keeper) pauseModel(cache *modelCache, why error) {
	k.mu.Lock()
	cache.pause = min(max(4*cache.pause, firstPause), longestPause)
	cache.pausedAt = time.Now()
	pause := cache.pause
	k.mu.Unlock()

	k.deps.Log.Warn("restoring the KV cache does not speed up this model; pausing it", "model", cache.model.Name, "for", pause, "why", why)
	k.changed()
}

// trouble returns the first problem that keeps caches from being saved, as a sentence for users, or "".
func (k *Keeper) trouble() string {
	if err := k.store.trouble(); err != nil {
		return err.Error()
	}

	modelCaches := k.allModelCaches()
	k.mu.Lock()
	defer k.mu.Unlock()
	for _, cache := range modelCaches {
		switch {
		case cache.isPaused():
			text := fmt.Sprintf("%s: restoring the KV cache has not helped, so it is paused for %v", cache.model.Name, cache.pause)
			return plaintext.Line(text)
		case cache.cannotSave != nil:
			return plaintext.Line(fmt.Sprintf("%s: %v", cache.model.Name, cache.cannotSave))
		}
	}
	return ""
}

// setCannotSave records why the current runner cannot save, or with nil that it can.
func (k *Keeper) setCannotSave(cache *modelCache, why error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if fmt.Sprint(why) != fmt.Sprint(cache.cannotSave) {
		k.changed()
	}
	cache.cannotSave = why
}

// secondsPerToken returns the engine's prefill time per token, from the best source that knows it: the node's measurement, the last
// turns, the caller's hint, which may be 0, or a guess.
func (k *Keeper) secondsPerToken(cache *modelCache, hint float64) float64 {
	measured := k.deps.PrefillPerToken(cluster.EngineID{Node: k.deps.Self, Name: cache.engine}, cluster.CanonicalModel(cache.model.Name))
	k.mu.Lock()
	defer k.mu.Unlock()
	return cmp.Or(measured, cache.prefillTime, hint, guessPrefill)
}

// duration converts seconds to a Duration between 0 and one day.
func duration(seconds float64) time.Duration {
	seconds = min(max(seconds, 0), cluster.PerDay.Seconds())
	return time.Duration(seconds * float64(time.Second))
}
