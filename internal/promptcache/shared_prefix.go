package promptcache

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/engine/runner"
	"github.com/ollamamax/ollamamax/internal/lib/periodic"
)

// The sessions of an agent begin with the same long system prompt. Most models can take that prefix from the KV cache file of any older
// session, by rolling the cache back. Sliding-window and hybrid models cannot roll back far (File.ForwardOnly), so they need a file that
// ends where the prefix ends. Such a shared file is made in three steps:
//
//  1. planShared notices that two saved conversations of one API key have a common prefix.
//  2. shareWhenIdle waits until the engine is idle.
//  3. prefillShared has the runner, the process that runs the model, process the prefix alone. It is then saved like a conversation.

const (
	// shareAfter is how long the engine must have been idle.
	shareAfter = 20 * time.Second
	// shareEvery is the least time between two shared files of a model.
	shareEvery = 10 * time.Minute
	// The tokens are processed in steps that take shareStep, but have at least minStepTokens tokens. A program that uses the engine
	// directly waits for at most one step.
	shareStep     = 5 * time.Second
	minStepTokens = 512
)

// planShared starts to make a shared file if a conversation has a long prefix in common with another one. f is the conversation's new
// file. It must be called before f replaces older files.
func (k *Keeper) planShared(cache *modelCache, turn *cachedTurn, f *File) {
	if !f.ForwardOnly || f.Shared {
		return
	}

	other, common := turn.sibling(k.store.all(), f)
	if other == nil {
		return
	}
	tokens := k.commonTokens(f, other)
	prefillSeconds := float64(len(tokens)) * k.secondsPerToken(cache, 0)
	if prefillSeconds < minGain {
		return
	}

	k.mu.Lock()
	due := time.Now().After(cache.nextSharedAt)
	if due {
		cache.nextSharedAt = time.Now().Add(shareEvery)
	}
	k.mu.Unlock()
	if !due {
		return
	}

	// The prefix is described like a prompt of its own, which has the conversation's digests up to the end of the common bytes.
	beyond := func(piece cluster.Prefix) bool { return piece.Bytes > common }
	digests := slices.DeleteFunc(slices.Clone(turn.Prefix), beyond)
	prefix := &cluster.Turn{Owner: turn.Owner, Model: turn.Model, Bytes: common, Prefix: digests}
	shared := &cachedTurn{
		indexedTurn: indexTurn(prefix),
		prompt:      promptOf(prefix),
		options:     turn.options,
		tokens:      len(tokens),
		shared:      true,
	}
	k.spawn(func(ctx context.Context) { k.shareWhenIdle(ctx, cache, shared, tokens) })
}

// sibling returns the file of another conversation that has the longest prefix in common with the turn, and that prefix's bytes.
// own is the turn's own file. It returns nil if the prefix is not worth a new shared file.
func (turn indexedTurn) sibling(files []*File, own *File) (sibling *File, common int) {
	alreadyShared := 0
	for _, f := range files {
		compatible := turn.mayUse(f, own.Origin) && f.Binding == own.Binding
		if !compatible {
			continue
		}

		// A file that the turn matches completely is an earlier turn of the same conversation.
		bytes := turn.commonBytes(f.Prompt)
		isOtherConversation := bytes < f.Prompt.Bytes
		switch {
		case f.Shared && turn.reachesEndOf(f.Prompt):
			alreadyShared = max(alreadyShared, bytes)
		case isOtherConversation && bytes > common:
			sibling = f
			common = bytes
		}
	}

	// The prefix must be long enough to be saved at all, and at least twice as long as that of an existing shared file.
	if common < max(cluster.LeastSaved, 2*alreadyShared) {
		return nil, 0
	}
	return sibling, common
}

// commonTokens returns the tokens with which both files begin, or none if one cannot be read. The tokens themselves are compared,
// because the common text may end inside a token.
func (k *Keeper) commonTokens(a, b *File) []int32 {
	read := func(f *File) []int32 {
		file, err := k.store.open(f.ID)
		if err != nil {
			return nil
		}
		defer file.Close()
		tokens, _ := runner.Tokens(file, f.Tokens)
		return tokens
	}
	first := read(a)
	second := read(b)

	n := 0
	for n < min(len(first), len(second)) && first[n] == second[n] {
		n++
	}
	return first[:n]
}

// shareWhenIdle makes the shared file in the first long pause. A request interrupts that, and it begins again in the next pause.
// It gives up after shareEvery, or when the API key is no longer valid.
func (k *Keeper) shareWhenIdle(ctx context.Context, cache *modelCache, prefix *cachedTurn, tokens []int32) {
	began := time.Now()
	idleSince := time.Now()
	for periodic.Sleep(ctx, time.Second) && time.Since(began) < shareEvery {
		if k.ownerIsGone(&File{Owner: prefix.Owner}) {
			return
		}

		if k.deps.Busy(cache.engine) > 0 || !k.isIdle(cache.engine, idleSince) || !k.serves(cache.engine) {
			idleSince = time.Now()
		}
		if time.Since(idleSince) < shareAfter {
			continue
		}

		// The prefix will take the slot of a conversation, so those are saved first if that gains as much time as it costs.
		k.saveNow(ctx, 1, func(other *modelCache) bool { return other == cache })

		// A shared file is never worth loading the model, or losing an unsaved conversation.
		r := k.lastRunner(ctx, cache)
		if r == nil || k.overwritesUnsaved(cache, prefix) {
			idleSince = time.Now()
			continue
		}

		err := k.prefillShared(ctx, cache, r, prefix, tokens)
		if errors.Is(err, errInUse) {
			idleSince = time.Now()
			continue
		}
		if err == nil {
			k.save(ctx, cache, prefix, k.worthOf(cache, prefix))
		}
		k.deps.Log.Debug("processed a shared prefix", "model", cache.model.Name, "tokens", len(tokens), "error", err)
		return
	}
}

// overwritesUnsaved reports whether the prefix would replace a conversation in the runner that no file could bring back.
func (k *Keeper) overwritesUnsaved(cache *modelCache, prefix *cachedTurn) bool {
	k.mu.Lock()
	old, _ := cache.bestMatch(prefix.indexedTurn)
	k.mu.Unlock()

	// A conversation without a Turn is known from its file, so it is saved.
	if old == nil || old.Turn == nil {
		return false
	}

	// Saving it would gain time only if the files lack some of its tokens.
	return k.worthOf(cache, old).gain >= minGain
}

// serves reports whether the cluster may use an engine. It may not if the node is drained, or the machine's owner needs it.
func (k *Keeper) serves(engine string) bool {
	target, ok := k.deps.View().SelfNode().Target(engine)
	return ok && target.Serves() && !k.deps.State().Members[k.deps.Self].Draining
}

// isIdle reports whether no request has been in an engine's queue since a time.
func (k *Keeper) isIdle(engine string, since time.Time) bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	q := k.queueOf(engine)
	return len(q.requests) == 0 && !q.leftAt.After(since)
}

// prefillShared has a runner process the tokens of a prefix, and records in prefix which slot has them. It returns errInUse as soon as
// somebody needs the engine.
func (k *Keeper) prefillShared(ctx context.Context, cache *modelCache, r Runner, prefix *cachedTurn, tokens []int32) error {
	ctx, interrupt := context.WithCancel(ctx)
	defer interrupt()
	step := max(int(shareStep.Seconds()/k.secondsPerToken(cache, 0)), minStepTokens)

	// If the engine is free, interrupt is left in its queue, where the next request calls it.
	k.mu.Lock()
	q := k.queueOf(cache.engine)
	taken := len(q.requests) > 0 || q.interrupt != nil
	if !taken {
		q.interrupt = interrupt
		cache.overwrite(prefix.indexedTurn)
	}
	k.mu.Unlock()
	if taken {
		return errInUse
	}
	defer k.updateQueue(cache.engine, func(q *queue) { q.interrupt = nil })

	slot, task, err := prefillInSteps(ctx, r, tokens, step)
	if err != nil {
		return err
	}

	k.mu.Lock()
	defer k.mu.Unlock()
	prefix.slot = slot
	prefix.task = task
	prefix.unsaved = true
	cache.pushHeld(prefix)
	return nil
}

// prefillInSteps has a runner process the tokens, step more at a time. It returns their slot, and the runner's number for the last
// request there. It returns errInUse if ctx ends, or if somebody else uses the runner.
func prefillInSteps(ctx context.Context, r Runner, tokens []int32, step int) (slot, task int, _ error) {
	done := 0
	for {
		slots, err := r.Slots(ctx)
		if ctx.Err() != nil || countBusy(slots) > 0 {
			return 0, 0, errInUse
		}
		if err != nil {
			return 0, 0, err
		}

		// Another request may have taken the slot since the last step.
		if done > 0 && !slotHolds(slots, slot, done) {
			return 0, 0, errInUse
		}
		if done > 0 && done == len(tokens) {
			return slot, *slots[slot].Task, nil
		}

		// The runner has the earlier tokens cached, and processes only the new ones. If ctx ends, the next round returns errInUse.
		done = min(done+step, len(tokens))
		slot, err = r.Read(ctx, tokens[:done])
		if err != nil && ctx.Err() == nil {
			return 0, 0, err
		}
	}
}

// slotHolds reports whether a slot exists, has served a request, and has exactly this number of tokens.
func slotHolds(slots []runner.Slot, id, tokens int) bool {
	exists := id >= 0 && id < len(slots)
	return exists && slots[id].Task != nil && slots[id].Tokens == tokens
}

func countBusy(slots []runner.Slot) (busy int) {
	for _, slot := range slots {
		if slot.Busy {
			busy++
		}
	}
	return busy
}
