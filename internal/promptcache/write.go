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

// save writes a turn's cache into a new file. It tries once, unless the runner is in use.
func (k *Keeper) save(ctx context.Context, s *modelCache, t *cachedTurn, w worth) {
	ctx, cancel := context.WithTimeout(ctx, workTimeout)
	defer cancel()
	if s.lock(ctx) != nil {
		return
	}
	defer s.unlock()
	if !k.isUnsaved(t) {
		return
	}
	began := time.Now()
	f, err := k.write(ctx, s, t, w.size)
	if errors.Is(err, errInUse) {
		return
	}
	k.mu.Lock()
	t.unsaved = false
	if err == nil {
		s.perToken = float64(f.Size) / float64(f.Tokens)
	}
	k.mu.Unlock()
	switch {
	case err == nil:
		k.measured(writingRate, f.Size, time.Since(began), cluster.PerDay) // kept long, because a slow save blocks the engine
		k.deps.Log.Debug("saved a KV cache", "model", s.model.Name, "tokens", f.Tokens, "bytes", f.Size, "took", time.Since(began))
		k.queueStandbyCopy(f)
	case errors.Is(err, runner.ErrNoFolder):
		k.setUnable(s, err)
	default:
		k.deps.Log.Debug("a KV cache was not saved", "model", s.model.Name, "why", err)
	}
}

// write has the runner save a turn's slot, if that still holds the turn.
func (k *Keeper) write(ctx context.Context, s *modelCache, t *cachedTurn, size int64) (*File, error) {
	r := k.lastRunner(ctx, s)
	if r == nil {
		return nil, errors.New("the model is no longer loaded")
	}
	slots, err := r.Slots(ctx)
	switch {
	case err != nil:
		return nil, err
	case !slices.ContainsFunc(slots, t.isIn):
		return nil, errors.New("its slot now holds another prompt")
	case slices.ContainsFunc(slots, func(slot runner.Slot) bool { return slot.Busy }):
		return nil, errInUse
	}
	f := &File{
		ID: strings.ToLower(rand.Text()), Owner: t.Owner, Model: t.Model, Origin: s.origin, Binding: short(r.Facts().Binding),
		Prompt: t.prompt, SavedAt: time.Now(), StateVersion: k.deps.State().Version,
		Runner: r.Facts().ID, Reading: k.secondsPerToken(s, 0), Shared: t.shared,
	}
	k.mu.Lock()
	f.ForwardOnly = s.isForwardOnly()
	k.mu.Unlock()
	if k.ownerIsGone(f) {
		return nil, errors.New("its API key is no longer valid")
	}
	if err := k.store.begin(ctx, f.ID, size); err != nil {
		return nil, err
	}
	if f.Tokens, f.Size, err = r.Save(ctx, t.slot, k.store.name(f.ID)); err == nil {
		err = k.seal(f, t)
	}
	if err != nil {
		return nil, errors.Join(err, k.store.end(f.ID, f.Size, nil, nil))
	}
	k.planShared(s, t, f)
	return f, k.store.end(f.ID, f.Size, f, func(old *File) bool { return t.continues(old.Prompt) })
}

func (t *cachedTurn) isIn(slot runner.Slot) bool {
	return slot.ID == t.slot && slot.Task != nil && *slot.Task == t.task && slot.Tokens == t.tokens
}

// seal checks a file that the runner has written, and sets its checksum.
func (k *Keeper) seal(f *File, t *cachedTurn) error {
	if f.Tokens != t.tokens || !f.valid() { // a request may have taken the slot before the save
		return fmt.Errorf("the engine saved %d tokens in %d bytes, but %d tokens were expected", f.Tokens, f.Size, t.tokens)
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
