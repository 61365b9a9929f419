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

// Sliding-window and hybrid models cannot roll a KV cache back far, so a new session of an agent gains nothing from the file of an
// older one. When two conversations of one API key share a prefix, the idle runner processes that prefix, and the node saves it.

const (
	// shareAfter is how long the engine must have been idle.
	shareAfter = 20 * time.Second
	// shareEvery is the least time between two shared files of a model.
	shareEvery = 10 * time.Minute
	// The tokens are processed in steps that take shareStep, but have at least leastStep tokens. A program that uses the engine
	// directly waits for at most one step.
	shareStep = 5 * time.Second
	leastStep = 512
)

// planShared plans to save the prefix that a new file shares with another conversation, if a third one would need it.
// It must be called before the new file replaces older ones.
func (k *Keeper) planShared(s *modelCache, t *cachedTurn, f *File) {
	if !f.ForwardOnly || f.Shared {
		return
	}
	other, common := t.sibling(k.store.all(), f)
	if other == nil {
		return
	}
	tokens := k.commonTokens(f, other)
	if float64(len(tokens))*k.secondsPerToken(s, 0) < leastGain {
		return
	}
	k.mu.Lock()
	due := time.Now().After(s.nextSharedAt)
	if due {
		s.nextSharedAt = time.Now().Add(shareEvery)
	}
	k.mu.Unlock()
	if !due {
		return
	}
	beyond := func(piece cluster.Prefix) bool { return piece.Bytes > common }
	turn := &cluster.Turn{Owner: t.Owner, Model: t.Model, Bytes: common, Prefix: slices.DeleteFunc(slices.Clone(t.Prefix), beyond)}
	shared := &cachedTurn{asked: askedOf(turn), prompt: promptOf(turn), options: t.options, tokens: len(tokens), shared: true}
	k.spawn(func(ctx context.Context) { k.shareWhenIdle(ctx, s, shared, tokens) })
}

// sibling returns the file of another conversation that has most in common with the turn of a new file, and their common bytes.
// It returns nil if a shared file has at least half of that.
func (a asked) sibling(files []*File, own *File) (sibling *File, common int) {
	shared := 0
	for _, f := range files {
		bytes := a.common(f.Prompt)
		switch {
		case !a.mayUse(f, own.Origin) || f.Binding != own.Binding:
		case f.Shared && a.reaches(f.Prompt):
			shared = max(shared, bytes)
		case bytes < f.Prompt.Bytes && bytes > common:
			sibling, common = f, bytes
		}
	}
	if common < max(cluster.LeastSaved, 2*shared) {
		return nil, 0
	}
	return sibling, common
}

// commonTokens returns the tokens with which both files begin, or none if one cannot be read. A common text may end inside a token.
func (k *Keeper) commonTokens(a, b *File) []int32 {
	read := func(f *File) []int32 {
		file, err := k.store.open(f.ID)
		if err != nil {
			return nil
		}
		defer file.Close()
		tokens, _ := runner.Tokens(file, f.Tokens) // nil after an error
		return tokens
	}
	first, second, n := read(a), read(b), 0
	for n < min(len(first), len(second)) && first[n] == second[n] {
		n++
	}
	return first[:n]
}

// shareWhenIdle makes the shared file in the first long pause. A request interrupts that, and it begins again in the next pause.
func (k *Keeper) shareWhenIdle(ctx context.Context, s *modelCache, t *cachedTurn, tokens []int32) {
	began, idleSince := time.Now(), time.Now()
	for periodic.Sleep(ctx, time.Second) && time.Since(began) < shareEvery {
		if k.ownerIsGone(&File{Owner: t.Owner}) {
			return
		}
		if k.deps.Busy(s.engine) > 0 || !k.isIdle(s.engine, idleSince) || !k.serves(s.engine) {
			idleSince = time.Now()
		}
		if time.Since(idleSince) < shareAfter {
			continue
		}
		k.saveNow(ctx, 1, func(other *modelCache) bool { return other == s }) // the tokens will take the slot of a conversation
		r := k.lastRunner(ctx, s)
		if r == nil || k.overwritesUnsaved(s, t) { // this is never worth a load, or an unsaved conversation
			idleSince = time.Now()
			continue
		}
		err := k.readShared(ctx, s, r, t, tokens)
		if err == nil {
			k.save(ctx, s, t, k.worthOf(s, t))
		}
		if !errors.Is(err, errInUse) {
			k.deps.Log.Debug("processed a shared prefix", "model", s.model.Name, "tokens", len(tokens), "error", err)
			return
		}
		idleSince = time.Now()
	}
}

// overwritesUnsaved reports whether the shared tokens would replace a conversation in the runner that no file could bring back.
func (k *Keeper) overwritesUnsaved(s *modelCache, t *cachedTurn) bool {
	k.mu.Lock()
	old, _ := s.holds(t.asked)
	k.mu.Unlock()
	if old == nil || old.Turn == nil { // without a turn, it is known from its file
		return false
	}
	return k.worthOf(s, old).gain >= leastGain
}

// serves reports whether the cluster may use an engine. It may not if the node is drained, or the machine's owner needs it.
func (k *Keeper) serves(engine string) bool {
	t, there := k.deps.View().SelfNode().Target(engine)
	return there && t.Serves() && !k.deps.State().Members[k.deps.Self].Draining
}

// isIdle reports whether no request has been in an engine's line since a time.
func (k *Keeper) isIdle(engine string, since time.Time) bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	l := k.lineOf(engine)
	return len(l.visits) == 0 && !l.leftAt.After(since)
}

// readShared has a runner process the tokens, and notes their slot in t. It returns errInUse as soon as somebody needs the engine.
func (k *Keeper) readShared(ctx context.Context, s *modelCache, r Runner, t *cachedTurn, tokens []int32) error {
	ctx, interrupt := context.WithCancel(ctx)
	defer interrupt()
	step := max(int(shareStep.Seconds()/k.secondsPerToken(s, 0)), leastStep)
	k.mu.Lock()
	l := k.lineOf(s.engine)
	taken := len(l.visits) > 0 || l.interrupt != nil
	if !taken {
		l.interrupt = interrupt
		s.overwrite(t.asked)
	}
	k.mu.Unlock()
	if taken {
		return errInUse
	}
	defer k.changeLine(s.engine, func(l *line) { l.interrupt = nil })
	var slot runner.Slot
	for done := 0; ; {
		slots, err := r.Slots(ctx)
		switch {
		case ctx.Err() != nil, slices.ContainsFunc(slots, func(other runner.Slot) bool { return other.Busy }):
			return errInUse
		case err != nil:
			return err
		case done == 0:
		case slot.ID < 0 || slot.ID >= len(slots) || slots[slot.ID].Tokens != done || slots[slot.ID].Task == nil:
			return errInUse
		case done == len(tokens):
			k.mu.Lock()
			defer k.mu.Unlock()
			t.slot, t.task, t.unsaved = slot.ID, *slots[slot.ID].Task, true
			s.held = slices.Insert(s.held[:min(len(s.held), maxHeld-1)], 0, t)
			return nil
		}
		done = min(done+step, len(tokens))
		if slot.ID, err = r.Read(ctx, tokens[:done]); err != nil && ctx.Err() == nil {
			return err
		}
	}
}
