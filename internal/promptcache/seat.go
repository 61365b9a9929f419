package promptcache

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/plaintext"
	"github.com/ollamamax/ollamamax/internal/runner"
)

const (
	// maxHeld is the number of conversations that are known of a runner.
	maxHeld = 64
	// guessPerToken is the size of a token in a file, in bytes, until one has been saved: that of a dense 8B model.
	guessPerToken = 128 << 10
	// guessReading is the seconds in which an engine reads a token, until that is measured.
	guessReading = 1.0 / 250
	// askTimeout bounds a question that a healthy engine answers at once.
	askTimeout = 5 * time.Second
	// firstPause is how long a model is left alone after a restore has not helped. Each further one makes it four times as long.
	firstPause, longestPause = time.Hour, 7 * cluster.PerDay
)

// seatKey names a model in an engine of this node. With another digest or another version of the engine, it is another seat.
type seatKey struct{ engine, origin string }

// seat is what is known of a model in an engine. Keeper.mu guards the fields that change.
type seat struct {
	seatKey
	model cluster.Model
	// using is a lock whose wait a context can end. It is held to find the runner, and to save or restore a slot.
	using chan struct{}

	runner  Runner // the last one seen; nil if none is known
	binding string // see File; it outlasts the runner
	unable  error  // why this runner cannot save
	held    []*talk
	tasks   map[int]int // the last request of each slot, at the last look
	filled  int         // slots that had a prompt then. Slots that share one cache are emptied when they are idle.
	arrives int         // prompts for which the model is being loaded and restored
	ending  int         // answers that have ended, and whose slots have not been looked for yet

	perToken          float64 // bytes of a token in a file
	reading           float64 // a bound of the seconds for reading a token; 0 if none is known
	opened, continued float64 // decaying counts of first and second turns
	misses            int     // restores in a row that were in vain
	pause             time.Duration
	pausedAt          time.Time
}

// talk is the last turn of a conversation that a runner has read. The runner keeps it in a slot, and later in its memory.
type talk struct {
	asked
	prompt  prompt
	options uint64 // see Sending
	number  int    // of the turn
	tokens  int
	endedAt time.Time
	// unjudged is set if this is a file that has been restored, and has had no answer yet.
	unjudged *restored

	unsaved    bool // and still in its slot, as far as known
	slot, task int
}

// seatOf returns the seat of a model, or nil if its engine saves nothing of it.
func (k *Keeper) seatOf(t cluster.Target, model string) *seat {
	place := k.place.Load()
	if place.Folder == "" || !slices.Contains(place.Engines, t.ID().Name) {
		return nil
	}
	m, held := t.Model(model)
	if !held || m.Spread != "" || m.Damaged || m.MLX() {
		return nil
	}
	key := seatKey{t.ID().Name, originOf(t, m)}
	k.mu.Lock()
	defer k.mu.Unlock()
	s := k.seats[key]
	if s == nil {
		s = &seat{seatKey: key, model: m, using: make(chan struct{}, 1), perToken: guessPerToken}
		if m.Footprint != nil && m.Footprint.PerToken > 0 {
			s.perToken = float64(m.Footprint.PerToken)
		}
		k.seats[key] = s
	}
	if s.isPaused() {
		return nil
	}
	return s
}

// allSeats returns the seats, in a fixed order.
func (k *Keeper) allSeats() []*seat {
	k.mu.Lock()
	defer k.mu.Unlock()
	return slices.SortedFunc(maps.Values(k.seats), func(a, b *seat) int {
		return cmp.Or(cmp.Compare(a.engine, b.engine), cmp.Compare(a.origin, b.origin))
	})
}

// tidySeats forgets the seats of models that are gone, and ends pauses.
func (k *Keeper) tidySeats() {
	self := k.deps.View().SelfNode()
	k.mu.Lock()
	defer k.mu.Unlock()
	for key, s := range k.seats {
		t, there := self.Target(key.engine)
		var m cluster.Model
		if there {
			m, there = t.Model(cluster.CanonicalModel(s.model.Name))
		}
		switch {
		case !there || originOf(t, m) != key.origin:
			delete(k.seats, key)
			k.changed()
		case !s.pausedAt.IsZero() && !s.isPaused():
			s.pausedAt = time.Time{}
			k.changed()
		}
	}
}

func (s *seat) lock(ctx context.Context) error {
	select {
	case s.using <- struct{}{}:
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

func (s *seat) unlock() { <-s.using }

func (s *seat) isPaused() bool { return !s.pausedAt.IsZero() && time.Since(s.pausedAt) < s.pause }

// giveUp stops saving and restoring for a model, for a while.
func (k *Keeper) giveUp(s *seat, why error) {
	k.mu.Lock()
	s.pause, s.pausedAt = min(max(4*s.pause, firstPause), longestPause), time.Now()
	pause := s.pause
	k.mu.Unlock()
	k.deps.Log.Warn("restoring does not help this model; its prompts are read", "model", s.model.Name, "for", pause, "why", why)
	k.changed()
}

// trouble returns cluster.PromptCache.Trouble.
func (k *Keeper) trouble() string {
	if err := k.store.trouble(); err != nil {
		return err.Error()
	}
	seats := k.allSeats()
	k.mu.Lock()
	defer k.mu.Unlock()
	for _, s := range seats {
		switch {
		case s.isPaused():
			return plaintext.Line(fmt.Sprintf("%s: restoring has not helped, so it rests for %v", s.model.Name, s.pause))
		case s.unable != nil:
			return plaintext.Line(fmt.Sprintf("%s: %v", s.model.Name, s.unable))
		}
	}
	return ""
}

// cannot notes why the present runner saves nothing, or that it does.
func (k *Keeper) cannot(s *seat, why error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if fmt.Sprint(why) != fmt.Sprint(s.unable) {
		k.changed()
	}
	s.unable = why
}

// lastRunner returns the runner that was seen last, if it still has its caches. Otherwise it forgets them, and returns nil.
func (k *Keeper) lastRunner(ctx context.Context, s *seat) Runner {
	k.mu.Lock()
	r := s.runner
	k.mu.Unlock()
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	if r == nil || r.Awake(ctx) || ctx.Err() != nil { // slow is not gone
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

// findRunner returns the seat's runner. The caller holds the seat's lock.
func (k *Keeper) findRunner(ctx context.Context, s *seat, load bool) (Runner, error) {
	if r := k.lastRunner(ctx, s); r != nil {
		k.mu.Lock()
		defer k.mu.Unlock()
		return r, s.unable
	}
	r, err := k.deps.Runner(ctx, s.engine, s.model, load)
	if err == nil || errors.Is(err, runner.ErrUnsafe) || errors.Is(err, runner.ErrNotFound) && k.isLoaded(s) {
		k.cannot(s, err)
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
			s.held = append(s.held, &talk{prompt: f.Prompt, tokens: f.Tokens, number: 1})
		}
	}
	return r, nil
}

// isLoaded reports whether the View shows the seat's model in memory, and not about to leave it.
func (k *Keeper) isLoaded(s *seat) bool {
	t, there := k.deps.View().SelfNode().Target(s.engine)
	if !there {
		return false
	}
	loaded, is := t.LoadedModel(cluster.CanonicalModel(s.model.Name))
	return is && (loaded.ExpiresAt.IsZero() || time.Until(loaded.ExpiresAt) > askTimeout)
}

// holds returns the conversation in the runner that has most in common with a turn, and their common bytes. The runner drops the oldest
// prompts when its memory is full. The caller holds Keeper.mu.
func (s *seat) holds(a asked) (best *talk, common int) {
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
		if bytes := a.common(t.prompt); bytes > common {
			best, common = t, bytes
		}
	}
	return best, common
}

// remember puts a turn first, instead of the one that it continues. The caller holds Keeper.mu.
func (s *seat) remember(t *talk) {
	s.held = slices.DeleteFunc(s.held, func(old *talk) bool {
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
func (s *seat) chance(t *talk) float64 {
	const benefit = 4 // so many first turns count as continued from the start
	if t.number > 1 {
		return 1
	}
	return min(1, (s.continued+benefit)/s.opened)
}

// findSlot finds the slot of a turn that has just ended. A runner does not tell it. So it must be the only idle slot that has had a
// request of such a length since the last look. Otherwise the turn is not saved: it might be another person's. The caller holds Keeper.mu.
func (s *seat) findSlot(t *talk, slots []runner.Slot) {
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

// secondsPerToken returns how long the engine needs to read a token. otherwise is used if it has not shown that; it may be 0.
func (k *Keeper) secondsPerToken(s *seat, otherwise float64) float64 {
	measured := k.deps.Reading(cluster.EngineID{Node: k.deps.Self, Name: s.engine}, cluster.CanonicalModel(s.model.Name))
	k.mu.Lock()
	defer k.mu.Unlock()
	return cmp.Or(measured, s.reading, otherwise, guessReading)
}

func duration(seconds float64) time.Duration {
	return time.Duration(min(max(seconds, 0), cluster.PerDay.Seconds()) * float64(time.Second))
}

// sleep waits, and returns false if ctx has ended.
func sleep(ctx context.Context, d time.Duration) bool {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-timer.C:
		return true
	case <-ctx.Done():
		return false
	}
}
