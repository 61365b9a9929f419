package promptcache

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/engine/runner"
)

// A runner is the llama-server process that runs a model. It keeps the KV cache of a conversation in the slot that has served it, and
// moves it to RAM when the slot is needed again. It does not report which conversations it has, so this file tracks them in
// modelCache.held, the newest first.

// cachedTurn is the last turn, or prompt, of a conversation that a runner has processed.
type cachedTurn struct {
	indexedTurn // empty if the conversation is known only from its file
	prompt      prompt
	options     uint64 // a digest of the request's options
	number      int    // 1 for the first turn of a conversation
	tokens      int
	endedAt     time.Time
	// unjudged is set if this is a restored file whose request has failed, so that it is not yet known whether the restore helps.
	unjudged *restoration

	restored bool // its prefix was restored from a file
	shared   bool // this is the shared prefix of several conversations, and not a turn

	unsaved bool // it is not saved yet, and is believed to be still in its slot
	slot    int
	task    int // the runner's number for the request
}

// lastRunner returns the runner that was seen last, if it still has its caches. Otherwise it forgets them, and returns nil.
func (k *Keeper) lastRunner(ctx context.Context, cache *modelCache) Runner {
	k.mu.Lock()
	r := cache.runner
	k.mu.Unlock()

	// A runner that is too slow to respond is not gone.
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	if r == nil || r.Awake(ctx) || ctx.Err() != nil {
		return r
	}

	k.mu.Lock()
	defer k.mu.Unlock()
	if cache.runner == r {
		for _, t := range cache.held {
			t.unsaved = false
		}
		cache.runner = nil
		cache.held = nil
		cache.tasks = nil
	}
	return nil
}

// findRunner returns the model's runner. For a known runner that cannot save, it returns the reason too. If the runner is new, the
// tracking starts afresh. load is passed to Deps.Runner. The caller holds the lock of cache.
func (k *Keeper) findRunner(ctx context.Context, cache *modelCache, load bool) (Runner, error) {
	if r := k.lastRunner(ctx, cache); r != nil {
		k.mu.Lock()
		defer k.mu.Unlock()
		return r, cache.cannotSave
	}

	// Only two errors show that the model's caches cannot be saved. Success clears an earlier error.
	r, err := k.deps.Runner(ctx, cache.engine, cache.model, load)
	missingAlthoughLoaded := errors.Is(err, runner.ErrNotFound) && k.isLoaded(cache) && !k.isSwitchingFrom(cache)
	if err == nil || errors.Is(err, runner.ErrUnsafe) || missingAlthoughLoaded {
		k.setCannotSave(cache, err)
	}
	if err != nil {
		return nil, err
	}

	facts := r.Facts()
	files := k.store.all()
	awake := r.Awake(ctx)

	k.mu.Lock()
	defer k.mu.Unlock()
	if binding := shortHash(facts.Binding); binding != cache.binding {
		cache.binding = binding
		k.changed()
	}
	cache.runner = r
	cache.held = nil
	cache.tasks = nil
	cache.filledSlots = 0

	for _, f := range files {
		if f.Binding != cache.binding {
			continue
		}
		cache.learnSize(f)

		// If this very runner has written the file, only the node has restarted, and the runner still has the conversation.
		if f.Runner == facts.ID && awake {
			cache.held = append(cache.held, &cachedTurn{prompt: f.Prompt, tokens: f.Tokens, number: 1})
		}
	}
	return r, nil
}

// isLoaded reports whether the View shows the model as loaded, and not about to expire.
func (k *Keeper) isLoaded(cache *modelCache) bool {
	target, ok := k.deps.View().SelfNode().Target(cache.engine)
	if !ok {
		return false
	}
	loaded, ok := target.LoadedModel(cluster.CanonicalModel(cache.model.Name))
	return ok && (loaded.ExpiresAt.IsZero() || time.Until(loaded.ExpiresAt) > askTimeout)
}

// bestMatch returns the conversation in the runner that has most in common with a turn, and how many bytes of it the runner can reuse.
// The caller holds Keeper.mu.
func (cache *modelCache) bestMatch(turn indexedTurn) (best *cachedTurn, common int) {
	if cache.runner == nil {
		return nil, 0
	}

	freeRAM := float64(cache.runner.Facts().Memory)
	inSlots := max(cache.filledSlots, 1)
	for i, t := range cache.held {
		// The newest conversations are in the slots. The others are in RAM, from which the runner drops the oldest when it is full.
		if i >= inSlots {
			freeRAM -= cache.sizeOf(t.tokens)
			if freeRAM < 0 {
				break
			}
		}

		bytes := turn.commonBytes(t.prompt)
		if bytes > common {
			best = t
			common = bytes
		}

		// If half of the prompt in its only filled slot matches, the runner does not search its RAM.
		inOnlySlot := i == 0 && inSlots == 1
		if inOnlySlot && 2*bytes >= t.prompt.Bytes {
			break
		}
	}

	// The match is useless if the model would have to roll its KV cache back further than it can.
	if best != nil && cache.isForwardOnly() && !turn.reachesEndOf(best.prompt) {
		return best, 0
	}
	return best, common
}

// isForwardOnly reports whether the model is known to be unable to roll its KV cache back far. The caller holds Keeper.mu.
func (cache *modelCache) isForwardOnly() bool {
	return (cache.runner != nil && cache.runner.Facts().ForwardOnly) || time.Now().Before(cache.forwardOnlyUntil)
}

// overwrite forgets the conversation whose cache the runner reuses for a prompt that begins like it, such as another session of the
// same agent. The runner keeps no copy. The caller holds Keeper.mu.
func (cache *modelCache) overwrite(turn indexedTurn) {
	if old, _ := cache.bestMatch(turn); old != nil && turn.overwrites(old.prompt) {
		old.unsaved = false
		cache.held = slices.DeleteFunc(cache.held, func(t *cachedTurn) bool { return t == old })
	}
}

// remember records a turn that the runner has processed. The caller holds Keeper.mu.
func (cache *modelCache) remember(turn *cachedTurn) {
	// Unless the turn came from a file, it may have overwritten another conversation that begins like it.
	if old, _ := cache.bestMatch(turn.indexedTurn); old != nil && !turn.restored && !turn.continues(old.prompt) {
		cache.overwrite(turn.indexedTurn)
	}

	// The turn replaces the earlier turns of its own conversation.
	cache.held = slices.DeleteFunc(cache.held, func(old *cachedTurn) bool {
		if !turn.continues(old.prompt) {
			return false
		}
		turn.number = max(turn.number, old.number+1)
		old.unsaved = false
		return true
	})
	cache.pushHeld(turn)

	// These counts show how many of the recent conversations have had a second turn.
	const decay = 0.95
	switch turn.number {
	case 1:
		cache.firstTurns = cache.firstTurns*decay + 1
		cache.secondTurns *= decay
	case 2:
		cache.secondTurns++
	}
}

// pushHeld puts a turn first in held, and drops the oldest one if the list is full. The caller holds Keeper.mu.
func (cache *modelCache) pushHeld(turn *cachedTurn) {
	kept := cache.held[:min(len(cache.held), maxHeld-1)]
	cache.held = slices.Insert(kept, 0, turn)
}

// hasUnsaved reports whether the runner may have a turn that can still be saved. The caller holds Keeper.mu.
func (cache *modelCache) hasUnsaved() bool {
	return cache.justEnded > 0 || slices.ContainsFunc(cache.held, func(t *cachedTurn) bool { return t.unsaved })
}

// continueChance returns how likely a conversation is to go on. Many long prompts, such as questions about documents, never do.
func (cache *modelCache) continueChance(turn *cachedTurn) float64 {
	if turn.number > 1 {
		return 1
	}

	// A few conversations count as continued in advance, so that the first ones are saved.
	const prior = 4
	return min(1, (cache.secondTurns+prior)/cache.firstTurns)
}

// findSlot finds the slot of a turn that has just ended, which the runner does not report. It accepts a slot only if that is the
// only idle one that has had a long enough request since the slots were last read. Otherwise the turn is not saved, because the slot
// might hold another user's conversation. The caller holds Keeper.mu.
func (cache *modelCache) findSlot(turn *cachedTurn, slots []runner.Slot) {
	const (
		maxBytesPerToken = 16
		noTask           = -1
	)
	if cache.tasks == nil {
		cache.tasks = map[int]int{}
	}

	var candidates []runner.Slot
	cache.filledSlots = 0
	for _, slot := range slots {
		hasLongPrompt := slot.Tokens >= cluster.LeastSaved/maxBytesPerToken
		if hasLongPrompt {
			cache.filledSlots++
		}

		if _, seen := cache.tasks[slot.ID]; !seen {
			cache.tasks[slot.ID] = noTask
		}
		finishedNewTask := !slot.Busy && slot.Task != nil && *slot.Task != cache.tasks[slot.ID]
		if !finishedNewTask {
			continue
		}
		cache.tasks[slot.ID] = *slot.Task
		if slot.Tokens >= turn.Bytes/maxBytesPerToken {
			candidates = append(candidates, slot)
		}
	}

	// If another response has just ended too, the slot could belong to either.
	if len(candidates) == 1 && cache.justEnded == 1 {
		slot := candidates[0]
		turn.unsaved = true
		turn.slot = slot.ID
		turn.task = *slot.Task
		turn.tokens = slot.Tokens
	}

	// A turn can no longer be saved once its slot has served another request.
	for _, other := range cache.held {
		other.unsaved = other.unsaved && cache.tasks[other.slot] == other.task
	}
}
