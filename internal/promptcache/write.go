package promptcache

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/engine/runner"
)

// errInUse says that the runner is serving another request, perhaps from a program that uses the engine directly.
var errInUse = errors.New("the engine is in use")

// save writes the KV cache of a conversation's last turn into a new file. A turn gets only one try, but a try that finds the runner in
// use does not count.
func (k *Keeper) save(ctx context.Context, cache *modelCache, turn *cachedTurn, w worth) {
	ctx, cancel := context.WithTimeout(ctx, workTimeout)
	defer cancel()
	if cache.lock(ctx) != nil {
		return
	}
	defer cache.unlock()
	if !k.isUnsaved(turn) {
		return
	}

	began := time.Now()
	f, err := k.write(ctx, cache, turn, w)
	if errors.Is(err, errInUse) {
		return
	}

	k.mu.Lock()
	turn.unsaved = false
	if err == nil {
		cache.learnSize(f)
	}
	k.mu.Unlock()

	switch {
	case err == nil:
		k.deps.Log.Debug("saved a KV cache", "model", cache.model.Name, "tokens", f.Tokens, "bytes", f.Size, "took", time.Since(began))
		k.queueStandbyCopy(f)
	case errors.Is(err, runner.ErrNoFolder):
		k.setCannotSave(cache, err)
	default:
		k.deps.Log.Debug("a KV cache was not saved", "model", cache.model.Name, "why", err)
	}
}

// write has the runner save a turn's slot, if that still holds the turn.
func (k *Keeper) write(ctx context.Context, cache *modelCache, turn *cachedTurn, w worth) (*File, error) {
	r := k.lastRunner(ctx, cache)
	if r == nil {
		return nil, errors.New("the model is no longer loaded")
	}
	slots, err := r.Slots(ctx)
	switch {
	case err != nil:
		return nil, err
	case !slices.ContainsFunc(slots, turn.isIn):
		return nil, errors.New("its slot now holds another prompt")
	case !w.mayStall(countBusy(slots)):
		return nil, errInUse
	}

	f := &File{
		ID:           strings.ToLower(rand.Text()),
		Owner:        turn.Owner,
		Model:        turn.Model,
		Origin:       cache.origin,
		Binding:      shortHash(r.Facts().Binding),
		Prompt:       turn.prompt,
		SavedAt:      time.Now(),
		StateVersion: k.deps.State().Version,
		Runner:       r.Facts().ID,
		Reading:      k.secondsPerToken(cache, 0),
		Shared:       turn.shared,
	}
	k.mu.Lock()
	f.ForwardOnly = cache.isForwardOnly()
	k.mu.Unlock()
	if k.ownerIsGone(f) {
		return nil, errors.New("its API key is no longer valid")
	}

	if err := k.store.beginWrite(ctx, f.ID, w.size); err != nil {
		return nil, err
	}
	saved, err := r.Save(ctx, turn.slot, k.store.name(f.ID))
	savedAt := time.Now()
	f.Tokens = saved.Tokens
	f.Size = saved.Size
	if err == nil {
		err = k.seal(f, turn)
	}
	if err != nil {
		return nil, errors.Join(err, k.store.discard(f.ID, f.Size))
	}

	// This rate is remembered for long, because a slow save blocks the engine.
	k.recordRate(writingRate, f.Size, saved.Took+time.Since(savedAt), cluster.PerDay)

	// The new file is compared with the others for a shared system prompt, before it replaces those of its own conversation.
	k.planShared(cache, turn, f)
	replaces := func(old *File) bool { return turn.continues(old.Prompt) }
	return f, k.store.endWrite(f.ID, f.Size, f, replaces)
}

// isIn reports whether a slot still holds the turn.
func (turn *cachedTurn) isIn(slot runner.Slot) bool {
	sameRequest := slot.Task != nil && *slot.Task == turn.task
	return slot.ID == turn.slot && sameRequest && slot.Tokens == turn.tokens
}

// seal checks a file that the runner has written, and sets its checksum.
func (k *Keeper) seal(f *File, turn *cachedTurn) error {
	// Another request may have taken the slot just before the save.
	if f.Tokens != turn.tokens || !f.valid() {
		return fmt.Errorf("the engine saved %d tokens in %d bytes, but %d tokens were expected", f.Tokens, f.Size, turn.tokens)
	}

	file, err := k.store.open(f.ID)
	if err != nil {
		return fmt.Errorf("%w in the node's folder", runner.ErrNoFolder)
	}
	defer file.Close()

	sum := newSum(f)
	if size, err := io.Copy(sum, file); err != nil || size != f.Size {
		return errors.Join(fmt.Errorf("the file has %d bytes, but %d were expected", size, f.Size), err)
	}
	f.Sum = sum.String()
	return nil
}
