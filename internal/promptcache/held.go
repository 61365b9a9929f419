package promptcache

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/engine/runner"
)

// cachedTurn is the last turn of a conversation that a runner has processed. The runner keeps its KV cache in a slot, and later in
// RAM.
type cachedTurn struct {
	asked
	prompt  prompt
	options uint64 // see Sending
	number  int    // of the turn
	tokens  int
	endedAt time.Time
	// unjudged is set if this is a file that has been restored, and has had no response yet.
	unjudged *restored

	restored bool // its prefix was restored from a file
	shared   bool // this is the shared prefix of several conversations, and not a turn

	unsaved    bool // it is not saved yet, and is believed to be still in its slot
	slot, task int
}

// lastRunner returns the runner that was seen last, if it still has its caches. Otherwise it forgets them, and returns nil.
func (k *Keeper) lastRunner(ctx context.Context, s *modelCache) Runner {
	k.mu.Lock()
	r := s.runner
	k.mu.Unlock()
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	if r == nil || r.Awake(ctx) || ctx.Err() != nil { // a runner that responds slowly is not gone
		return r
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	if s.runner == r {
		for _, t := range s.held {
			t.unsaved = false
		}
		s.runner, s.held, s.tasks = nil, nil, nil
	}
	return nil
}

// findRunner returns the model's runner. The caller holds the lock of s.
func (k *Keeper) findRunner(ctx context.Context, s *modelCache, load bool) (Runner, error) {
	if r := k.lastRunner(ctx, s); r != nil {
		k.mu.Lock()
		defer k.mu.Unlock()
		return r, s.unable
	}
	r, err := k.deps.Runner(ctx, s.engine, s.model, load)
	if err == nil || errors.Is(err, runner.ErrUnsafe) || (errors.Is(err, runner.ErrNotFound) && k.isLoaded(s)) {
		k.setUnable(s, err)
	}
	if err != nil {
		return nil, err
	}
	facts, files, awake := r.Facts(), k.store.all(), r.Awake(ctx)
	k.mu.Lock()
	defer k.mu.Unlock()
	if binding := short(facts.Binding); binding != s.binding {
		s.binding = binding
		k.changed()
	}
	s.runner, s.held, s.tasks, s.filled = r, nil, nil, 0
	for _, f := range files {
		if f.Binding != s.binding {
			continue
		}
		s.perToken = float64(f.Size) / float64(f.Tokens)
		if f.Runner == facts.ID && awake { // this node has been restarted, and the engine has not
			s.held = append(s.held, &cachedTurn{prompt: f.Prompt, tokens: f.Tokens, number: 1})
		}
	}
	return r, nil
}

// isLoaded reports whether the View shows the model as loaded, and not about to expire.
func (k *Keeper) isLoaded(s *modelCache) bool {
	t, there := k.deps.View().SelfNode().Target(s.engine)
	if !there {
		return false
	}
	loaded, is := t.LoadedModel(cluster.CanonicalModel(s.model.Name))
	return is && (loaded.ExpiresAt.IsZero() || time.Until(loaded.ExpiresAt) > askTimeout)
}

// holds returns the conversation in the runner that has most in common with a turn, and their common bytes. The runner drops the oldest
// prompts when its memory is full. The caller holds Keeper.mu.
func (s *modelCache) holds(a asked) (best *cachedTurn, common int) {
	if s.runner == nil {
		return nil, 0
	}
	room := float64(s.runner.Facts().Memory)
	for i, t := range s.held {
		if i >= max(s.filled, 1) {
			if room -= float64(t.tokens) * s.perToken; room < 0 {
				break
			}
		}
		bytes := a.common(t.prompt)
		if bytes > common {
			best, common = t, bytes
		}
		if i == 0 && s.filled <= 1 && 2*bytes >= t.prompt.Bytes { // the runner then does not look into its memory
			break
		}
	}
	if best != nil && s.isForwardOnly() && !a.reaches(best.prompt) {
		return best, 0
	}
	return best, common
}

// isForwardOnly reports whether the model is known to be unable to roll its KV cache back far. The caller holds Keeper.mu.
func (s *modelCache) isForwardOnly() bool {
	return (s.runner != nil && s.runner.Facts().ForwardOnly) || time.Now().Before(s.forwardOnlyUntil)
}

// overwrite forgets the conversation whose cache the runner reuses for a prompt that begins like it, such as another session of the
// same agent. The runner keeps no copy. The caller holds Keeper.mu.
func (s *modelCache) overwrite(a asked) {
	if old, _ := s.holds(a); old != nil && a.overwrites(old.prompt) {
		old.unsaved = false
		s.held = slices.DeleteFunc(s.held, func(t *cachedTurn) bool { return t == old })
	}
}

// remember puts a turn first in s.held, and removes the turn that it continues. The caller holds Keeper.mu.
func (s *modelCache) remember(t *cachedTurn) {
	if old, _ := s.holds(t.asked); old != nil && !t.restored && !t.continues(old.prompt) {
		s.overwrite(t.asked)
	}
	s.held = slices.DeleteFunc(s.held, func(old *cachedTurn) bool {
		if !t.continues(old.prompt) {
			return false
		}
		t.number, old.unsaved = max(t.number, old.number+1), false
		return true
	})
	s.held = slices.Insert(s.held[:min(len(s.held), maxHeld-1)], 0, t)
	const decay = 0.95
	switch t.number {
	case 1:
		s.opened, s.continued = s.opened*decay+1, s.continued*decay
	case 2:
		s.continued++
	}
}

// chance returns how likely a conversation is to go on. Many long prompts, such as questions about documents, never do.
func (s *modelCache) chance(t *cachedTurn) float64 {
	const benefit = 4 // so many first turns count as continued from the start
	if t.number > 1 {
		return 1
	}
	return min(1, (s.continued+benefit)/s.opened)
}

// findSlot finds the slot of a turn that has just ended, which the runner does not report. It accepts a slot only if that is the
// only idle one that has had a long enough request since the slots were last read. Otherwise the turn is not saved, because the slot
// might hold another user's conversation. The caller holds Keeper.mu.
func (s *modelCache) findSlot(t *cachedTurn, slots []runner.Slot) {
	const mostBytesPerToken = 16
	var found []runner.Slot
	if s.tasks == nil {
		s.tasks = map[int]int{}
	}
	s.filled = 0
	for _, slot := range slots {
		if slot.Tokens >= cluster.LeastSaved/mostBytesPerToken {
			s.filled++
		}
		before, seen := s.tasks[slot.ID]
		if !seen {
			before, s.tasks[slot.ID] = -1, -1
		}
		if slot.Busy || slot.Task == nil || *slot.Task == before {
			continue
		}
		if s.tasks[slot.ID] = *slot.Task; slot.Tokens >= t.Bytes/mostBytesPerToken {
			found = append(found, slot)
		}
	}
	if len(found) == 1 && s.ending == 1 {
		t.unsaved, t.slot, t.task, t.tokens = true, found[0].ID, *found[0].Task, found[0].Tokens
	}
	for _, other := range s.held {
		other.unsaved = other.unsaved && s.tasks[other.slot] == other.task
	}
}
