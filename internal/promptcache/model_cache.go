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
	firstPause, longestPause = time.Hour, 7 * cluster.PerDay
)

// modelCacheKey identifies a model in an engine of this node. Another digest or another version of the engine gives another key.
type modelCacheKey struct{ engine, origin string }

// modelCache is what is known of a model in an engine. Keeper.mu guards the fields that change.
type modelCache struct {
	modelCacheKey
	model cluster.Model
	// using is a lock that a context can stop waiting for. It is held to find the runner, and to save or restore a slot.
	using chan struct{}

	runner   Runner // the last one seen; nil if none is known
	binding  string // see File; it outlasts the runner
	unable   error  // why this runner cannot save
	held     []*cachedTurn
	tasks    map[int]int // the last request of each slot, when the slots were last read
	filled   int         // the slots that had a prompt then; slots that share one cache are emptied when they are idle
	arriving int         // the prompts for which the model is being loaded and restored
	ending   int         // the responses that have ended, and whose slots have not been identified yet

	perToken          float64   // bytes of a token in a file
	prefillTime       float64   // the prefill time in seconds per token, or an upper bound of it; 0 if unknown
	opened, continued float64   // decaying counts of first and second turns
	misses            int       // restores in a row that have not helped
	forwardOnlyUntil  time.Time // until then, a turn does not reuse the beginning of another conversation's file
	nextSharedAt      time.Time // until then, no further shared file is planned
	pause             time.Duration
	pausedAt          time.Time
}

// modelCacheOf returns what is known of a model's KV cache, or nil if its engine does not save it or it is paused.
func (k *Keeper) modelCacheOf(t cluster.Target, model string) *modelCache {
	place := k.place.Load()
	if place.Folder == "" || !slices.Contains(place.Engines, t.ID().Name) {
		return nil
	}
	m, held := t.Model(model)
	if !held || m.Spread != "" || m.Damaged || m.MLX() {
		return nil
	}
	key := modelCacheKey{t.ID().Name, originOf(t, m)}
	k.mu.Lock()
	defer k.mu.Unlock()
	s := k.modelCaches[key]
	if s == nil {
		s = &modelCache{modelCacheKey: key, model: m, using: make(chan struct{}, 1), perToken: guessPerToken}
		if m.Footprint != nil && m.Footprint.PerToken > 0 {
			s.perToken = float64(m.Footprint.PerToken)
		}
		k.modelCaches[key] = s
	}
	if s.isPaused() {
		return nil
	}
	return s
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
	for key, s := range k.modelCaches {
		t, there := self.Target(key.engine)
		var m cluster.Model
		if there {
			m, there = t.Model(cluster.CanonicalModel(s.model.Name))
		}
		switch {
		case !there || originOf(t, m) != key.origin:
			delete(k.modelCaches, key)
			delete(k.lineOf(key.engine).oneSlot, cluster.CanonicalModel(s.model.Name))
			k.changed()
		case !s.pausedAt.IsZero() && !s.isPaused():
			s.pausedAt = time.Time{}
			k.changed()
		}
	}
}

func (s *modelCache) lock(ctx context.Context) error {
	select {
	case s.using <- struct{}{}:
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

func (s *modelCache) unlock() { <-s.using }

func (s *modelCache) isPaused() bool { return !s.pausedAt.IsZero() && time.Since(s.pausedAt) < s.pause }

// giveUp stops saving and restoring for a model, for a while.
func (k *Keeper) giveUp(s *modelCache, why error) {
	k.mu.Lock()
	s.pause, s.pausedAt = min(max(4*s.pause, firstPause), longestPause), time.Now()
	pause := s.pause
	k.mu.Unlock()
	k.deps.Log.Warn("restoring the KV cache does not speed up this model; pausing it", "model", s.model.Name, "for", pause, "why", why)
	k.changed()
}

// trouble returns cluster.PromptCache.Trouble.
func (k *Keeper) trouble() string {
	if err := k.store.trouble(); err != nil {
		return err.Error()
	}
	modelCaches := k.allModelCaches()
	k.mu.Lock()
	defer k.mu.Unlock()
	for _, s := range modelCaches {
		switch {
		case s.isPaused():
			return plaintext.Line(fmt.Sprintf("%s: restoring the KV cache has not helped, so it is paused for %v", s.model.Name, s.pause))
		case s.unable != nil:
			return plaintext.Line(fmt.Sprintf("%s: %v", s.model.Name, s.unable))
		}
	}
	return ""
}

// setUnable records why the current runner cannot save, or with nil that it can.
func (k *Keeper) setUnable(s *modelCache, why error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if fmt.Sprint(why) != fmt.Sprint(s.unable) {
		k.changed()
	}
	s.unable = why
}

// secondsPerToken returns the engine's prefill time per token. If that is unknown, it returns otherwise, or a guess if that is 0.
func (k *Keeper) secondsPerToken(s *modelCache, otherwise float64) float64 {
	measured := k.deps.Reading(cluster.EngineID{Node: k.deps.Self, Name: s.engine}, cluster.CanonicalModel(s.model.Name))
	k.mu.Lock()
	defer k.mu.Unlock()
	return cmp.Or(measured, s.prefillTime, otherwise, guessPrefill)
}

func duration(seconds float64) time.Duration {
	return time.Duration(min(max(seconds, 0), cluster.PerDay.Seconds()) * float64(time.Second))
}
