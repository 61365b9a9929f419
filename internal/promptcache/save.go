package promptcache

import (
	"context"
	"slices"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/periodic"
)

// This file decides when the KV cache of a turn, which is one long prompt of a conversation, is saved. The cost of a save is the time
// that it takes, and its gain is the prefill time that it is expected to avoid.
//
// The runner, the process that runs the model, does nothing else while it saves, and cannot be interrupted. So a save never begins if
// its cost exceeds its gain. If the cost is more than a small part of the gain, the save waits until a new request has become unlikely.
// A save also stalls the responses in the runner's other slots, so beside these only a cheap one is made, and only before its loss.

const (
	// minIdle is the least time that an engine must have been idle before a save. A request that is queued elsewhere arrives within
	// it.
	minIdle = 100 * time.Millisecond
	// A save is cheap if it costs at most cheapShare of its gain. It then does not wait for a longer pause.
	cheapShare = 0.1
	// If a waiting request would destroy the cache, it is saved first only if the gain is gainBeforeLoss times the cost.
	gainBeforeLoss = 2
	// Before a save that is not cheap, the engine must have been idle for idleTimes as long as the save takes.
	idleTimes = 4
	// Up to maxExtraIdle is added to that as the limit of daily writes is used up. It is shorter than Ollama's default keep-alive.
	maxExtraIdle = 2 * time.Minute
	// minGain is the least gain in seconds that is worth a write. With standby copies, smaller gains are saved too.
	minGain = 1.0
	// maxWaitForIdle is how long a turn waits for an idle engine.
	maxWaitForIdle = 10 * time.Minute
	// workTimeout bounds the work of a runner on a slot.
	workTimeout = 10 * time.Minute
	// guessWriting is the bytes a second of a save, until one is measured.
	guessWriting = 500e6
	// slowWriting takes the place of that guess if a wrong one would stall running responses. It is the speed of a slow hard disk.
	slowWriting = 50e6
	// maxStall is how many seconds a save may stall running responses.
	maxStall = 0.5
)

// worth is what a save is expected to cost and to gain.
type worth struct {
	cost, gain float64 // in seconds
	stall      float64 // the cost at the measured speed of saves, or else on a slow disk
	size       int64   // of the file, in bytes
}

// worthOf estimates the cost and the gain of saving a turn. Tokens that are already in a file gain nothing.
func (k *Keeper) worthOf(cache *modelCache, turn *cachedTurn) worth {
	perToken := k.secondsPerToken(cache, 0)
	files := k.store.all()
	writeRate := k.rateOf(writingRate, guessWriting)
	safeRate := k.rateOf(writingRate, slowWriting)

	k.mu.Lock()
	defer k.mu.Unlock()
	tokens := turn.tokens
	if f := turn.bestFile(files, cache.origin, cache.binding); f != nil {
		tokens -= turn.tokensIn(f)
	}

	size := cache.sizeOf(turn.tokens)
	return worth{
		cost:  size / writeRate,
		gain:  cache.continueChance(turn) * float64(tokens) * perToken,
		stall: size / safeRate,
		size:  int64(size),
	}
}

// mayStall reports whether the save is cheap enough to stall so many running responses.
func (w worth) mayStall(responses int) bool {
	isCheap := w.stall <= maxStall && float64(responses)*w.stall <= cheapShare*w.gain
	return responses == 0 || isCheap
}

// idleNeeded returns how long the engine must have been idle before a save. pays is false if the save is not worth its time.
func (w worth) idleNeeded(standby bool) (idle time.Duration, pays bool) {
	switch {
	case standby && w.cost <= w.gain:
		return 0, true
	case w.gain < minGain || 2*w.cost > w.gain:
		return 0, false
	case w.cost > cheapShare*w.gain:
		return duration(idleTimes * w.cost), true
	}
	return 0, true
}

// saveWhenIdle saves a turn once the engine has been idle for long enough. It returns early if the save is not worth its time, or no
// longer possible.
func (k *Keeper) saveWhenIdle(ctx context.Context, cache *modelCache, turn *cachedTurn) {
	idleSince := time.Now()
	step := minIdle
	for k.isUnsaved(turn) {
		if !periodic.Sleep(ctx, step) || time.Since(turn.endedAt) >= maxWaitForIdle {
			return
		}

		w := k.worthOf(cache, turn)
		usedShare := k.store.usedToday()
		idle, pays := w.idleNeeded(k.config.Load().Standby)
		idle += duration(usedShare * usedShare * maxExtraIdle.Seconds())

		switch {
		case !pays && time.Since(turn.endedAt) > askTimeout:
			// The save is not given up sooner, because another node may still report a prefill speed that makes it pay.
			return
		case k.deps.Busy(cache.engine) > 0:
			idleSince = time.Now()
		case pays && time.Since(idleSince) >= max(idle, minIdle):
			k.save(ctx, cache, turn, w)
		}

		// The polls slow down as the turn gets older.
		step = min(max(time.Since(turn.endedAt)/4, minIdle), time.Second)
	}
}

func (k *Keeper) isUnsaved(turn *cachedTurn) bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	return turn.unsaved
}

// MakeWay must be called before a request that loads or unloads a model in an engine of this node. It saves the conversations that
// could be lost, if a save takes at most half of the time that it is expected to gain. It also waits for any restore for which a
// model has just been loaded.
func (k *Keeper) MakeWay(ctx context.Context, engine, model string, unloads bool) {
	// An unload affects the named model, and a load may evict any other.
	atRisk := func(cache *modelCache) bool {
		if cache.engine != engine {
			return false
		}
		isNamed := cluster.CanonicalModel(cache.model.Name) == model
		if unloads {
			return isNamed
		}
		return !isNamed
	}

	awaitsPrompt := func(cache *modelCache) bool {
		k.mu.Lock()
		defer k.mu.Unlock()
		return atRisk(cache) && cache.arriving > 0
	}
	for slices.ContainsFunc(k.allModelCaches(), awaitsPrompt) {
		if !periodic.Sleep(ctx, pollInterval) {
			break
		}
	}

	k.saveNow(ctx, gainBeforeLoss, atRisk)
}

// saveDisplaced saves the conversations whose slot a prompt for a loaded model may take, if that is worth the prompt's wait.
// turn is nil for a short prompt.
func (k *Keeper) saveDisplaced(ctx context.Context, engine, model string, turn *cluster.Turn) {
	var cache *modelCache
	k.mu.Lock()
	for _, candidate := range k.modelCaches {
		if candidate.hasUnsaved() && candidate.engine == engine && cluster.CanonicalModel(candidate.model.Name) == model {
			cache = candidate
		}
	}
	k.mu.Unlock()
	if cache == nil {
		return
	}

	// A short prompt keeps the zero value, which has nothing in common with any conversation.
	var incoming indexedTurn
	if turn != nil {
		incoming = indexTurn(turn)
	}

	for _, t := range k.unsavedOf(ctx, cache) {
		// A conversation loses nothing to its own next turn.
		if incoming.follows(t.prompt) {
			continue
		}

		destroysCache := !incoming.continues(t.prompt) && incoming.overwrites(t.prompt)
		if destroysCache {
			k.saveIfWorth(ctx, cache, t, gainBeforeLoss)
		} else {
			// The runner keeps most of the conversation, in the slot or in its RAM, so only a cheap save is worth the wait.
			k.saveIfWorth(ctx, cache, t, 1/cheapShare)
		}
	}
}

// SaveAll saves the conversations of all engines, before these stop.
func (k *Keeper) SaveAll(ctx context.Context) {
	k.saveNow(ctx, 1, func(*modelCache) bool { return true })
}

// saveNow saves the turns of the selected models whose ratio of gain to cost is at least minRatio. If ctx ends, it returns early, but
// a running save continues.
func (k *Keeper) saveNow(ctx context.Context, minRatio float64, selected func(*modelCache) bool) {
	for _, cache := range k.allModelCaches() {
		if !selected(cache) {
			continue
		}
		for _, t := range k.unsavedOf(ctx, cache) {
			k.saveIfWorth(ctx, cache, t, minRatio)
		}
	}
}

// saveIfWorth is saveNow for one turn.
func (k *Keeper) saveIfWorth(ctx context.Context, cache *modelCache, turn *cachedTurn, minRatio float64) {
	w := k.worthOf(cache, turn)
	if w.gain < minGain || minRatio*w.cost > w.gain || !w.mayStall(k.deps.Busy(cache.engine)) {
		return
	}

	// The save runs in the background, so that the caller waits no longer than the time that it gains.
	saving, done := context.WithTimeout(ctx, duration(w.gain))
	defer done()
	started := k.spawn(func(runCtx context.Context) {
		defer done()
		k.save(runCtx, cache, turn, w)
	})
	if started {
		<-saving.Done()
	}
}

// unsavedOf returns the turns that could be saved, including those whose response has just ended.
func (k *Keeper) unsavedOf(ctx context.Context, cache *modelCache) []*cachedTurn {
	k.awaitRecorded(ctx, cache)

	k.mu.Lock()
	defer k.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(cache.held), func(t *cachedTurn) bool { return !t.unsaved })
}
