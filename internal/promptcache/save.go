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
	"github.com/ollamamax/ollamamax/internal/runner"
)

// A runner does nothing else while it saves, and cannot be stopped. So no save begins that takes longer than the reading which it is
// expected to spare. If it takes more than a small part of that, it waits until a request has become unlikely.

const (
	// settle is how long an engine must be idle at least. Requests that wait elsewhere arrive sooner.
	settle = 100 * time.Millisecond
	// cheap is the share of its gain that a save may take without waiting.
	cheap = 0.1
	// idleTimes is how many times as long as a dearer save the engine must have been idle.
	idleTimes = 4
	// sparingWait is added when the daily limit is nearly reached. It is shorter than Ollama keeps a model loaded.
	sparingWait = 2 * time.Minute
	// leastGain is the least time in seconds that is worth a write. A standby copy takes each turn.
	leastGain = 1.0
	// followFor is how long a turn waits for an idle engine.
	followFor = 10 * time.Minute
	// workTimeout bounds the work of a runner on a slot.
	workTimeout = 10 * time.Minute
	// guessWriting is the bytes a second of a save, until one is measured.
	guessWriting = 500e6
)

// worth is what a save should take and spare, in seconds.
type worth struct {
	cost, gain float64
	size       int64
}

// worthOf compares the save of a turn with the best file that there is already.
func (k *Keeper) worthOf(s *seat, t *talk) worth {
	perToken, files, writing := k.secondsPerToken(s, 0), k.store.all(), k.rateOf(writingRate, guessWriting)
	k.mu.Lock()
	defer k.mu.Unlock()
	tokens := t.tokens
	if f := t.best(files, s.origin, s.binding); f != nil {
		tokens -= t.tokensIn(f)
	}
	size := float64(t.tokens) * s.perToken
	return worth{cost: size / writing, gain: s.chance(t) * float64(tokens) * perToken, size: int64(size)}
}

// saveWhenIdle waits until a turn should be saved, or until it is clear that it will not be.
func (k *Keeper) saveWhenIdle(ctx context.Context, s *seat, t *talk) {
	for idleSince, step := time.Now(), settle; k.isUnsaved(t) && sleep(ctx, step) && time.Since(t.endedAt) < followFor; {
		w, standby := k.worthOf(s, t), k.config.Load().Standby
		wait := duration(k.store.usedToday() * k.store.usedToday() * sparingWait.Seconds())
		switch {
		case standby && w.cost <= w.gain:
		case w.gain < leastGain || 2*w.cost > w.gain:
			if time.Since(t.endedAt) > askTimeout { // until then, another node may tell how fast the engine reads
				return
			}
			wait = followFor
		case w.cost > cheap*w.gain:
			wait += duration(idleTimes * w.cost)
		}
		if k.deps.Busy(s.engine) > 0 {
			idleSince = time.Now()
		} else if time.Since(idleSince) >= max(wait, settle) {
			k.save(ctx, s, t, w)
		}
		step = min(max(time.Since(t.endedAt)/4, settle), time.Second)
	}
}

func (k *Keeper) isUnsaved(t *talk) bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	return t.unsaved
}

// MakeWay comes before a request that may push models out of an engine of this node: one that loads a model, or unloads it. It saves
// the conversations that could be lost, if the request waits at most half as long as that should spare. It also waits for a restore
// for which a model has been loaded.
func (k *Keeper) MakeWay(ctx context.Context, engine, model string, unloads bool) {
	mayGo := func(s *seat) bool {
		return s.engine == engine && (cluster.CanonicalModel(s.model.Name) == model) == unloads
	}
	awaitsPrompt := func(s *seat) bool {
		k.mu.Lock()
		defer k.mu.Unlock()
		return mayGo(s) && s.arrives > 0
	}
	for slices.ContainsFunc(k.allSeats(), awaitsPrompt) && sleep(ctx, lookEvery) {
	}
	k.saveNow(ctx, 2, mayGo)
}

// SaveAll saves the conversations of all idle engines, before these stop.
func (k *Keeper) SaveAll(ctx context.Context) { k.saveNow(ctx, 1, func(*seat) bool { return true }) }

// saveNow saves the turns of some seats, if they spare so many times their cost. It returns early if ctx ends; a save then goes on.
func (k *Keeper) saveNow(ctx context.Context, times float64, which func(*seat) bool) {
	for _, s := range k.allSeats() {
		if !which(s) {
			continue
		}
		for _, t := range k.unsavedOf(ctx, s) {
			w := k.worthOf(s, t)
			if w.gain < leastGain || times*w.cost > w.gain || k.deps.Busy(s.engine) > 0 {
				continue
			}
			saving, done := context.WithTimeout(ctx, duration(w.gain))
			if k.spawn(func(life context.Context) { defer done(); k.save(life, s, t, w) }) {
				<-saving.Done()
			}
			done()
		}
	}
}

// unsavedOf returns the turns that could be saved. It gives an answer that has just ended a moment to be noted.
func (k *Keeper) unsavedOf(ctx context.Context, s *seat) []*talk {
	const moment, step = 250 * time.Millisecond, 5 * time.Millisecond
	for began := time.Now(); ; {
		k.mu.Lock()
		ending, unsaved := s.ending, slices.DeleteFunc(slices.Clone(s.held), func(t *talk) bool { return !t.unsaved })
		k.mu.Unlock()
		if ending == 0 || time.Since(began) >= moment || !sleep(ctx, step) {
			return unsaved
		}
	}
}

// errInUse says that a runner works for somebody who does not use this node.
var errInUse = errors.New("the engine is in use")

// save writes a turn's cache into a new file. It tries once, unless the runner is in use.
func (k *Keeper) save(ctx context.Context, s *seat, t *talk, w worth) {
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
		k.measured(writingRate, f.Size, time.Since(began), cluster.PerDay) // a wrong guess stops the engine
		k.deps.Log.Debug("saved the cache of a prompt", "model", s.model.Name, "tokens", f.Tokens, "bytes", f.Size, "took", time.Since(began))
		k.wantCopy(f)
	case errors.Is(err, runner.ErrNoFolder):
		k.cannot(s, err)
	default:
		k.deps.Log.Debug("the cache of a prompt is not saved", "model", s.model.Name, "why", err)
	}
}

// write has the runner save a turn's slot, if that still holds the turn.
func (k *Keeper) write(ctx context.Context, s *seat, t *talk, size int64) (*File, error) {
	r := k.lastRunner(ctx, s)
	if r == nil {
		return nil, errors.New("the model is no longer loaded")
	}
	slots, err := r.Slots(ctx)
	switch {
	case err != nil:
		return nil, err
	case !slices.ContainsFunc(slots, t.isIn):
		return nil, errors.New("its slot has another prompt")
	case slices.ContainsFunc(slots, func(slot runner.Slot) bool { return slot.Busy }):
		return nil, errInUse
	}
	f := &File{
		ID: strings.ToLower(rand.Text()), Owner: t.Owner, Model: t.Model, Origin: s.origin, Binding: short(r.Facts().Binding),
		Prompt: t.prompt, SavedAt: time.Now(), StateVersion: k.deps.State().Version,
		Runner: r.Facts().ID, Reading: k.secondsPerToken(s, 0),
	}
	if k.ownerIsGone(f) {
		return nil, errors.New("its key is gone")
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
	return f, k.store.end(f.ID, f.Size, f, func(old *File) bool { return t.continues(old.Prompt) })
}

func (t *talk) isIn(slot runner.Slot) bool {
	return slot.ID == t.slot && slot.Task != nil && *slot.Task == t.task && slot.Tokens == t.tokens
}

// seal gives a file that the runner has written its checksum.
func (k *Keeper) seal(f *File, t *talk) error {
	if f.Tokens != t.tokens || !f.valid() { // a request may have taken the slot before the save
		return fmt.Errorf("the engine has saved %d tokens in %d bytes, and should have %d tokens", f.Tokens, f.Size, t.tokens)
	}
	file, err := k.store.open(f.ID)
	if err != nil {
		return fmt.Errorf("%w into the node's folder", runner.ErrNoFolder)
	}
	defer file.Close()
	sum := newSum(f)
	if size, err := io.Copy(sum, file); err != nil || size != f.Size {
		return errors.Join(fmt.Errorf("the file has %d bytes, and should have %d", size, f.Size), err)
	}
	f.Sum = sum.String()
	return nil
}
