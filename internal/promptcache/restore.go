package promptcache

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/engine/runner"
	"github.com/ollamamax/ollamamax/internal/lib/periodic"
)

const (
	// leastSpared is the least time that a restore must save.
	leastSpared = 200 * time.Millisecond
	// A link or a disk may turn out too slow. Finding that out may take this share of the prefill time: blindTrial for a link of
	// unknown speed, and knownTrial otherwise.
	blindTrial, knownTrial = 0.015, 0.25
	// leastBlind is the shortest prefill for which a link of unknown speed is tried. leastTrial is then a small part of it.
	leastBlind = 40 * leastTrial
	// lookEvery is how often the slots are polled while a request waits for them.
	lookEvery = 20 * time.Millisecond
)

var (
	errDamaged   = errors.New("the file does not match its checksum")
	errRestarted = errors.New("the model was unloaded or restarted in the meantime")
)

// plan is a file that is worth restoring.
type plan struct {
	way
	tokens   int           // the tokens that the engine need not prefill
	perToken float64       // the prefill time in seconds per token
	gain     time.Duration // the prefill time of these tokens
}

// planFor returns the way that saves the most time, or nil if prefill is faster. cached is the number of the prompt's bytes that the
// runner already holds.
func (k *Keeper) planFor(s *modelCache, a asked, binding string, cached int) (best *plan) {
	k.mu.Lock()
	mayBorrow := time.Now().After(s.forwardOnlyUntil)
	k.mu.Unlock()
	for _, w := range k.waysFor(a, k.ownList(), k.deps.Self, s.origin, binding) {
		if !mayBorrow && !a.follows(w.file.Prompt) {
			continue
		}
		p := &plan{way: w, perToken: k.secondsPerToken(s, w.file.Reading)}
		p.tokens = a.tokensIn(w.file) - int(float64(cached)*float64(w.file.Tokens)/float64(w.file.Prompt.Bytes))
		p.gain = duration(float64(p.tokens) * p.perToken)
		if p.gain-p.takes < max(leastSpared, p.gain/10) || (k.isBlind(w) && p.gain < leastBlind) {
			continue
		}
		if best == nil || p.gain-p.takes > best.gain-best.takes {
			best = p
		}
	}
	return best
}

// isBlind reports whether a way takes a link of unknown speed.
func (k *Keeper) isBlind(w way) bool { return w.from != k.deps.Self && k.rateOf(w.from, 0) == 0 }

// trialFor returns how long a plan's link or disk may take to show its speed.
func (k *Keeper) trialFor(p *plan) time.Duration {
	if k.isBlind(p.way) {
		return duration(blindTrial * p.gain.Seconds())
	}
	return duration(knownTrial * p.gain.Seconds())
}

// restore puts the beginning of a turn into a slot, if that is faster than prefill. It returns nil if it has restored nothing.
func (k *Keeper) restore(ctx context.Context, s *modelCache, a asked, send cluster.Sending) *restored {
	k.mu.Lock()
	binding := s.binding
	k.mu.Unlock()
	p := k.planFor(s, a, binding, 0)
	if p == nil {
		return nil
	}
	if k.lastRunner(ctx, s) != nil {
		k.mu.Lock()
		held, cached := s.holds(a)
		sameOptions := held != nil && held.options == send.Options
		unable := s.unable != nil
		k.mu.Unlock()
		if unable {
			return nil
		}
		if sameOptions {
			if p = k.planFor(s, a, binding, cached); p == nil {
				return k.watchAgain(ctx, s, a, held)
			}
		}
	} else {
		defer k.keepLoaded(s)()
	}
	r, err := k.carryOut(ctx, s, a, p, send)
	if err != nil && ctx.Err() == nil {
		k.deps.Log.Info("a KV cache was not restored; processing the prompt instead",
			"model", s.model.Name, "from", k.deps.View().NameOrID(p.from), "why", err)
	}
	return r
}

// keepLoaded makes MakeWay wait until a moment after done is called, by when the prompt has reached the engine. Until then no
// request uses the model, so Ollama would unload it for another one.
func (k *Keeper) keepLoaded(s *modelCache) (done func()) {
	const moment = 250 * time.Millisecond
	add := func(n int) {
		k.mu.Lock()
		defer k.mu.Unlock()
		s.arriving += n
	}
	add(1)
	return func() { time.AfterFunc(moment, func() { add(-1) }) }
}

// carryOut gets the file while the engine loads the model, and then restores it. It returns nil without an error if the runner turns
// out to hold the prompt already.
func (k *Keeper) carryOut(ctx context.Context, s *modelCache, a asked, p *plan, send cluster.Sending) (*restored, error) {
	trial := k.trialFor(p)
	getting, stop := k.get(p, a)
	if err := send.Load(); err != nil {
		stop(err)
		return nil, fmt.Errorf("load the model: %w", err)
	}
	loaded := time.Now()
	r, err := k.runnerFor(ctx, s, a, p)
	if r == nil {
		stop(context.Canceled)
		return nil, err
	}
	if err := getting.await(ctx, p.gain, trial); err != nil {
		if ctx.Err() == nil || p.from == k.deps.Self { // a client that has left may ask again
			stop(err)
		}
		return nil, err
	}
	checked := time.Now()
	if err := k.awaitSlot(ctx, s, r); err != nil {
		return nil, err
	}
	waited := time.Since(checked) // this is no cost of the restore, because the request would have waited too
	placing, cancel := context.WithTimeout(ctx, p.gain)
	defer cancel()
	slot, err := k.fill(placing, s, r, p.file)
	if err != nil {
		k.noteRefusal(placing, s, p, err)
		return nil, err
	}
	return k.watch(ctx, s, r, slot, &restored{plan: p, expected: a.tokensIn(p.file), took: time.Since(loaded) - waited}), nil
}

// get begins to check or to fetch a plan's file. stop ends that, unless somebody else has begun the fetch.
func (k *Keeper) get(p *plan, a asked) (getting *progress, stop func(why error)) {
	if p.from == k.deps.Self {
		getting = k.check(p.file)
		return getting, getting.cancel
	}
	getting, begun := k.fetch(p.from, p.file, a)
	if !begun {
		return getting, func(error) {}
	}
	return getting, getting.cancel
}

// lockSoon takes a modelCache's lock, but gives up after patience if the engine is idle. While the engine is busy, the prompt would
// have to wait anyway.
func (k *Keeper) lockSoon(ctx context.Context, s *modelCache, patience time.Duration) error {
	for {
		waiting, cancel := context.WithTimeout(ctx, patience)
		err := s.lock(waiting)
		cancel()
		if err == nil || ctx.Err() != nil || k.deps.Busy(s.engine) == 0 {
			return err
		}
	}
}

// runnerFor returns the runner of the loaded model, if the plan's file fits it and is still needed.
func (k *Keeper) runnerFor(ctx context.Context, s *modelCache, a asked, p *plan) (Runner, error) {
	if err := k.lockSoon(ctx, s, p.gain/10); err != nil {
		return nil, errInUse
	}
	defer s.unlock()
	r, err := k.findRunner(ctx, s, true)
	if err != nil {
		if r == nil && ctx.Err() == nil && !k.mayBePushedOut(ctx, s) { // each try would load the model in vain
			k.giveUp(s, err)
		}
		return nil, err
	}
	if facts := r.Facts(); short(facts.Binding) != p.file.Binding || p.file.Tokens > facts.Context {
		return nil, errors.New("the model runs with a different llama.cpp build, context length or KV cache type")
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	if _, cached := s.holds(a); cached >= a.common(p.file.Prompt) {
		return nil, nil
	}
	return r, nil
}

// fill restores a checked file into a free slot.
func (k *Keeper) fill(ctx context.Context, s *modelCache, r Runner, f *File) (slot int, err error) {
	if err := s.lock(ctx); err != nil {
		return 0, err
	}
	defer s.unlock()
	if slot, err = r.Vacate(ctx); err != nil {
		return 0, err
	}
	if k.lastRunner(ctx, s) != r { // another runner with other weights may have taken its port
		return 0, errRestarted
	}
	tokens, err := r.Restore(ctx, slot, k.store.name(f.ID))
	if err == nil && tokens != f.Tokens {
		err = fmt.Errorf("%w: it restored %d of %d tokens", runner.ErrRefused, tokens, f.Tokens)
	}
	return slot, err
}

// awaitSlot returns when a slot is free. An Ollama may have further requests in its queue, which take a slot at once. The prompt
// would wait for those that were there first, so the restore does too. It gives up when a later one has overtaken it.
func (k *Keeper) awaitSlot(ctx context.Context, s *modelCache, r Runner) error {
	ahead, seen := k.deps.Busy(s.engine), map[int]bool{}
	for wasFree := false; ; {
		slots, err := r.Slots(ctx)
		if err != nil {
			return err
		}
		free := false
		for _, slot := range slots {
			if slot.Busy && slot.Task != nil {
				seen[*slot.Task] = true
			}
			free = free || !slot.Busy
		}
		if free && (wasFree || k.deps.Busy(s.engine) == 0) {
			return nil
		}
		wasFree = free
		if len(seen) > max(ahead, len(slots)) || !periodic.Sleep(ctx, lookEvery) {
			return errInUse
		}
	}
}

// noteRefusal handles a failed restore, so that the next turn does not fail in the same way.
func (k *Keeper) noteRefusal(ctx context.Context, s *modelCache, p *plan, err error) {
	switch {
	case ctx.Err() != nil, errors.Is(err, errRestarted):
	case errors.Is(err, runner.ErrNoFolder):
		k.setUnable(s, err)
	case errors.Is(err, runner.ErrRefused):
		if f := k.store.find(p.file.ID); f != nil {
			k.store.remove(f)
		}
		if p.from != k.deps.Self { // its GPUs may lay a cache out in another way
			k.measured(p.from, 0, time.Second, measuredFor)
		}
	case k.mayBePushedOut(ctx, s):
	default: // the file may have crashed the runner
		k.giveUp(s, err)
	}
}

// mayBePushedOut reports whether the runner is gone while the engine has a request, which may be for another model.
func (k *Keeper) mayBePushedOut(ctx context.Context, s *modelCache) bool {
	return k.deps.Busy(s.engine) > 0 && k.lastRunner(ctx, s) == nil
}
