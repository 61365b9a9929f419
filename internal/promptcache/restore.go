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

// Before a long prompt (a turn) goes to an engine, its beginning may be restored from a KV cache file on this node or another one.
// planFor picks the file that saves the most time. executePlan gets it, and has the runner, the process that runs the model, load it
// into a free slot. A restore is given up if it turns out slower than prefill.

const (
	// minTimeSaved is the least time that a restore must save.
	minTimeSaved = 200 * time.Millisecond
	// A link or a disk may turn out too slow. Finding that out may take this share of the prefill time.
	unmeasuredShare = 0.015 // for a link of unknown speed
	measuredShare   = 0.25  // for a measured link, and for the disk
	// minUnmeasuredGain is the shortest prefill for which a link of unknown speed is tried. Measuring the link takes a small part of it.
	minUnmeasuredGain = 40 * minSampleTime
	// pollInterval is how often the slots are polled while a request waits for them.
	pollInterval = 20 * time.Millisecond
)

var (
	errDamaged   = errors.New("the file does not match its checksum")
	errRestarted = errors.New("the model was unloaded or restarted in the meantime")
)

// plan is a file that is worth restoring.
type plan struct {
	source                        // the file, the node that has it, and the time that it costs to get it
	tokens          int           // the tokens that the engine need not prefill
	secondsPerToken float64       // the prefill time in seconds per token
	gain            time.Duration // the prefill time of these tokens
}

// netGain returns the time that the restore is expected to save.
func (p *plan) netGain() time.Duration { return p.gain - p.cost }

// planFor returns the plan that saves the most time, or nil if prefill is faster. binding identifies the runner's build and settings,
// if they are known. cachedBytes is how much of the prompt the runner already holds.
func (k *Keeper) planFor(cache *modelCache, turn indexedTurn, binding string, cachedBytes int) (best *plan) {
	k.mu.Lock()
	canRollBack := time.Now().After(cache.forwardOnlyUntil)
	k.mu.Unlock()

	for _, src := range k.sourcesFor(turn, k.ownList(), k.deps.Self, cache.origin, binding) {
		// A model that cannot roll its KV cache back can only use a file that the prompt matches to its end.
		if !canRollBack && !turn.follows(src.file.Prompt) {
			continue
		}

		cachedTokens := int(float64(cachedBytes) * float64(src.file.Tokens) / float64(src.file.Prompt.Bytes))
		p := &plan{source: src, secondsPerToken: k.secondsPerToken(cache, src.file.Reading)}
		p.tokens = turn.tokensIn(src.file) - cachedTokens
		p.gain = duration(float64(p.tokens) * p.secondsPerToken)

		savesTooLittle := p.netGain() < max(minTimeSaved, p.gain/10)
		if savesTooLittle || (k.isUnmeasured(src) && p.gain < minUnmeasuredGain) {
			continue
		}
		if best == nil || p.netGain() > best.netGain() {
			best = p
		}
	}
	return best
}

// isUnmeasured reports whether a file would come over a link of unknown speed.
func (k *Keeper) isUnmeasured(src source) bool {
	return src.from != k.deps.Self && k.rateOf(src.from, 0) == 0
}

// sampleTimeFor returns how long a plan's link or disk may take to show its speed.
func (k *Keeper) sampleTimeFor(p *plan) time.Duration {
	if k.isUnmeasured(p.source) {
		return duration(unmeasuredShare * p.gain.Seconds())
	}
	return duration(measuredShare * p.gain.Seconds())
}

// restore puts the beginning of a turn into a slot, if that is faster than prefill. It returns nil if it has restored nothing.
func (k *Keeper) restore(ctx context.Context, cache *modelCache, turn indexedTurn, send cluster.Sending) *restoration {
	k.mu.Lock()
	binding := cache.binding
	k.mu.Unlock()
	p := k.planFor(cache, turn, binding, 0)
	if p == nil {
		return nil
	}

	// A save or a standby copy of the previous turn may end while the model loads, and would delete the chosen file.
	// The conversation's next save deletes it instead.
	release := k.store.keep(p.file.ID)
	defer release()

	if k.lastRunner(ctx, cache) != nil {
		k.mu.Lock()
		held, cached := cache.bestMatch(turn)
		sameOptions := held != nil && held.options == send.Options
		cannotSave := cache.cannotSave != nil
		k.mu.Unlock()
		if cannotSave {
			return nil
		}

		// What the runner already holds lessens the gain, unless other options make Ollama reload the model.
		if sameOptions {
			p = k.planFor(cache, turn, binding, cached)
			if p == nil {
				// No restore is needed now, but an earlier attempt of this request may have made one.
				return k.watchAgain(ctx, cache, turn, held)
			}
		}
	} else {
		done := k.keepLoaded(cache)
		defer done()
	}

	r, err := k.executePlan(ctx, cache, turn, p, send)
	if err != nil && ctx.Err() == nil {
		k.deps.Log.Info("a KV cache was not restored; processing the prompt instead",
			"model", cache.model.Name, "from", k.deps.View().NameOrID(p.from), "why", err)
	}
	return r
}

// keepLoaded holds back the loads of other models, which wait in MakeWay, while a model is loaded for a restore. No request uses the
// model yet, so Ollama would unload it for them. They go on a moment after done is called, when the prompt has reached the engine.
func (k *Keeper) keepLoaded(cache *modelCache) (done func()) {
	const moment = 250 * time.Millisecond
	add := func(n int) {
		k.mu.Lock()
		defer k.mu.Unlock()
		cache.arriving += n
	}

	add(1)
	return func() { time.AfterFunc(moment, func() { add(-1) }) }
}

// executePlan gets the file while the engine loads the model, and then restores it. It returns nil without an error if the runner turns
// out to hold the prompt already.
func (k *Keeper) executePlan(
	ctx context.Context, cache *modelCache, turn indexedTurn, p *plan, send cluster.Sending,
) (*restoration, error) {
	sampleTime := k.sampleTimeFor(p)
	transfer, stop := k.prepareFile(p, turn)
	if err := send.Load(); err != nil {
		stop(err)
		return nil, fmt.Errorf("load the model: %w", err)
	}

	loadedAt := time.Now()
	r, err := k.runnerFor(ctx, cache, p)
	if err != nil || k.holdsAsMuch(ctx, cache, turn, p.file) {
		stop(context.Canceled)
		return nil, err
	}

	if err := transfer.await(ctx, p.gain, sampleTime); err != nil {
		// A download goes on after its client has left, because the client may ask again.
		keepDownloading := ctx.Err() != nil && p.from != k.deps.Self
		if !keepDownloading {
			stop(err)
		}
		return nil, err
	}

	waitBegan := time.Now()
	if err := k.awaitSlot(ctx, cache, r); err != nil {
		return nil, err
	}
	waited := time.Since(waitBegan)

	// The request that has just left the slot may have been an earlier turn of the same conversation.
	if k.holdsAsMuch(ctx, cache, turn, p.file) {
		return nil, nil
	}

	restoreCtx, cancel := context.WithTimeout(ctx, p.gain)
	defer cancel()
	slot, err := k.restoreIntoSlot(restoreCtx, cache, r, p.file)
	if err != nil {
		k.noteFailedRestore(restoreCtx, cache, p, err)
		return nil, err
	}

	// The wait for a slot is no cost of the restore, because the request would have waited too.
	result := &restoration{plan: p, expected: turn.tokensIn(p.file), took: time.Since(loadedAt) - waited}
	return k.watch(ctx, cache, r, slot, result), nil
}

// prepareFile begins to check a local file, or to fetch another node's. stop ends that, unless somebody else has begun the fetch.
func (k *Keeper) prepareFile(p *plan, turn indexedTurn) (transfer *progress, stop func(why error)) {
	if p.from == k.deps.Self {
		transfer = k.check(p.file)
		return transfer, transfer.cancel
	}

	transfer, begun := k.fetch(p.from, p.file, turn)
	if !begun {
		return transfer, func(error) {}
	}
	return transfer, transfer.cancel
}

// lockSoon takes a modelCache's lock, but gives up after patience if the engine is idle. While the engine is busy, the prompt would
// have to wait anyway.
func (k *Keeper) lockSoon(ctx context.Context, cache *modelCache, patience time.Duration) error {
	for {
		waiting, cancel := context.WithTimeout(ctx, patience)
		err := cache.lock(waiting)
		cancel()
		if err == nil || ctx.Err() != nil || k.deps.Busy(cache.engine) == 0 {
			return err
		}
	}
}

// runnerFor returns the runner of the loaded model, if the plan's file fits it.
func (k *Keeper) runnerFor(ctx context.Context, cache *modelCache, p *plan) (Runner, error) {
	if err := k.lockSoon(ctx, cache, p.gain/10); err != nil {
		return nil, errInUse
	}
	defer cache.unlock()

	r, err := k.findRunner(ctx, cache, true)
	if err != nil {
		// If the runner cannot be found, each further restore would load the model in vain.
		if r == nil && ctx.Err() == nil && !k.mayBeEvicted(ctx, cache) {
			k.pauseModel(cache, err)
		}
		return nil, err
	}

	if facts := r.Facts(); shortHash(facts.Binding) != p.file.Binding || p.file.Tokens > facts.Context {
		return nil, errors.New("the model runs with a different llama.cpp build, context length or KV cache type")
	}
	return r, nil
}

// holdsAsMuch reports whether the runner already holds as much of a turn as a file does.
func (k *Keeper) holdsAsMuch(ctx context.Context, cache *modelCache, turn indexedTurn, f *File) bool {
	k.awaitRecorded(ctx, cache)

	k.mu.Lock()
	defer k.mu.Unlock()
	_, cached := cache.bestMatch(turn)
	return cached >= turn.commonBytes(f.Prompt)
}

// restoreIntoSlot restores a checked file into a free slot.
func (k *Keeper) restoreIntoSlot(ctx context.Context, cache *modelCache, r Runner, f *File) (slot int, err error) {
	if err := cache.lock(ctx); err != nil {
		return 0, err
	}
	defer cache.unlock()

	if slot, err = r.Vacate(ctx); err != nil {
		return 0, err
	}

	// Another runner with other weights may have taken over this one's port.
	if k.lastRunner(ctx, cache) != r {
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
func (k *Keeper) awaitSlot(ctx context.Context, cache *modelCache, r Runner) error {
	ahead := k.deps.Busy(cache.engine)
	seen := map[int]bool{}
	wasFree := false
	for {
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

		// While the engine has requests, a slot must be free twice in a row, because it may just be between two of them.
		if free && (wasFree || k.deps.Busy(cache.engine) == 0) {
			return nil
		}
		wasFree = free

		overtaken := len(seen) > max(ahead, len(slots))
		if overtaken || !periodic.Sleep(ctx, pollInterval) {
			return errInUse
		}
	}
}

// noteFailedRestore handles a failed restore, so that the next turn does not fail in the same way.
func (k *Keeper) noteFailedRestore(ctx context.Context, cache *modelCache, p *plan, err error) {
	if ctx.Err() != nil || errors.Is(err, errRestarted) {
		return
	}

	switch {
	case errors.Is(err, runner.ErrNoFolder):
		k.setCannotSave(cache, err)
	case errors.Is(err, runner.ErrRefused):
		if f := k.store.find(p.file.ID); f != nil {
			k.store.remove(f)
		}
		// The other node's GPUs may lay a cache out in another way. A rate of zero keeps its files from being chosen.
		if p.from != k.deps.Self {
			k.recordRate(p.from, 0, time.Second, measuredFor)
		}
	case !k.mayBeEvicted(ctx, cache):
		// The file may have crashed the runner.
		k.pauseModel(cache, err)
	}
}

// mayBeEvicted reports whether the runner is gone while the engine has a request, which may be for another model.
func (k *Keeper) mayBeEvicted(ctx context.Context, cache *modelCache) bool {
	return k.deps.Busy(cache.engine) > 0 && k.lastRunner(ctx, cache) == nil
}
