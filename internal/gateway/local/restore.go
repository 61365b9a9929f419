package local

import (
	"context"
	"slices"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/rawjson"
	"github.com/ollamamax/ollamamax/internal/window"
)

// The cluster can get a model evicted, or make it lose its keep-alive, where Ollama alone would not. The node then loads the model
// again, or restores the keep-alive. This matters most for a pinned model, which somebody has asked to keep loaded for ever.
//
// There are two causes. One is a context window that the node has grown. The other is a detour: a background job that resumes after a
// pause, or an exploration request, with which the scheduler tries an engine that it would not usually choose.
//
// A call notes the models that it endangers as losses, and queues them when it ends. Run then restores those that are really lost.

const (
	// maxLosses is the length of that queue.
	maxLosses = 16
	// returnsWithin is the time in which the entry node sends a refused prompt again, or the next request of a resumed job.
	returnsWithin = time.Second
)

// loss is a model that may have to be restored, because a large window may have evicted it or reset its keep-alive.
type loss struct {
	cluster.Loaded
	key              string
	options          rawjson.Value // see optionsOf
	keepAlive        time.Duration
	isRemainder      bool // keepAlive is only what was left when the node started, and may be the rest of the server's default
	wasBusy          bool
	wasOurs          bool // the cluster had loaded it, and the owner was not using it
	hadRoom          bool // it was loaded together with the model that evicts it
	kind             lossKind
	at               time.Time
	epoch            int    // see Engines.epoch
	hasWaited        bool   // for an idle engine
	mayHitModelLimit bool   // the limit on the number of loaded models may explain its eviction
	detourKey        string // with lostToDetour, the key of the model that has evicted it
}

type lossKind uint8

const (
	lostToOther   lossKind = iota // another model's window has evicted it, or its own reload has failed or was cancelled
	lostToOwn                     // its own window left no room; it returns with its default, if that fits beside the other models
	lostKeepAlive                 // a program that uses the engine directly has reloaded it with a smaller window
	lostToDetour                  // a call with a Detour has evicted it
	lostToGuest                   // a guest's window or options may have reloaded it; see guest.go
)

// lossOf describes a model as it is before the loss. The caller holds the lock.
func (e *Engines) lossOf(t cluster.Target, l cluster.Loaded, kind lossKind) loss {
	now := time.Now()
	return loss{
		Loaded:      l,
		key:         keyIn(t, l),
		kind:        kind,
		at:          now,
		epoch:       e.epoch,
		options:     e.optionsOf(t, l),
		wasOurs:     !e.ownershipOf(keyIn(t, l)).isOwners(now),
		keepAlive:   e.ownKeepAlive(t, l, now),
		isRemainder: e.lastUse(t, l, now).loadedAtStart,
	}
}

// optionsOf returns the options, apart from num_ctx, with which a loaded model would be loaded as it is now. The caller holds the lock.
func (e *Engines) optionsOf(t cluster.Target, l cluster.Loaded) rawjson.Value {
	if r := e.runners[keyIn(t, l)]; r != nil && r.askedOptions != nil {
		return r.askedOptions
	}

	// Of a direct request's options, /api/ps shows only this one.
	keptOffGPU := t.Machine().Accelerated() && l.Size > 0 && l.VRAM == 0
	if keptOffGPU {
		return rawjson.Value(`{"num_gpu":0}`)
	}
	return nil
}

// capacity is what is known about the number of models that the engine keeps loaded, OLLAMA_MAX_LOADED_MODELS. 0 means unknown.
type capacity struct{ atLeast, atMost int }

// follow updates the bounds from the number of models that are loaded now.
func (c *capacity) follow(loaded int) {
	c.atLeast = max(c.atLeast, loaded)
	if c.atMost < loaded {
		c.atMost = 0
	}
}

// fullness says whether the engine would evict a pinned model only because it limits the number of loaded models.
type fullness uint8

const (
	notFull fullness = iota
	mayBeFull
	full
)

// fullness returns whether loading one more model would evict a pinned one. Ollama evicts pinned models last. The caller holds the
// lock.
func (e *Engines) fullness(t cluster.Target, now time.Time) fullness {
	isUnpinned := func(l cluster.Loaded) bool { return !e.isPinned(l, now) }
	loaded := len(t.Loaded)
	hasRoom := loaded == 0 || loaded < e.capacity.atLeast
	if hasRoom || slices.ContainsFunc(t.Loaded, isUnpinned) {
		return notFull
	}
	if loaded == e.capacity.atMost {
		return full
	}
	return mayBeFull
}

// neighbors returns the other models that Ollama alone would not evict for the call's model. The caller holds the lock.
func (v *visit) neighbors(now time.Time) (others []loss) {
	if v.takesMemoryBack() {
		return nil
	}

	_, wasLoaded := v.model.loadedIn(v.target)
	// If the call's model is loaded already, the others evidently fit beside it. Otherwise Ollama alone may evict a busy model for it too,
	// and even a pinned one that leaves no room.
	hasRoom := wasLoaded || (v.fitsBesidePinned(now) && v.e.fullness(v.target, now) != full)

	for _, l := range v.target.Loaded {
		other := v.e.lossOf(v.target, l, lostToOther)
		other.wasBusy = wasLoaded && v.e.isBusy(v.target, l, now)
		other.mayHitModelLimit = !wasLoaded && v.e.fullness(v.target, now) == mayBeFull

		// The load may yet show that an unlimited keep-alive is the server's default, and so no pin.
		mayBePinned := hasRoom && other.keepAlive == forever
		if other.key != v.model.key && (other.wasBusy || mayBePinned) {
			others = append(others, other)
		}
	}
	return others
}

// fitsBesidePinned reports whether the model, with its default window, is expected to fit beside the pinned models. The caller holds
// the lock.
func (v *visit) fitsBesidePinned(now time.Time) bool {
	facts := v.e.factsOf(v.model, v.target, v.held, now)
	facts.Memory.Busy = 0
	return facts.FitsBeside()
}

// noteEvictions records which of the neighbors a load has evicted. The caller holds the lock.
func (v *visit) noteEvictions(plan window.Plan, neighbors []loss, began time.Time) {
	for _, l := range neighbors {
		_, stays := loadedIn(v.target, l.key)
		r := v.e.runners[l.key]
		stopped := r != nil && r.stoppedAt.After(began)
		wasEvicted := !stays && !stopped && time.Now().Before(l.ExpiresAt)
		if !wasEvicted {
			continue
		}

		wasProtected := l.wasBusy || v.e.isPinned(l.Loaded, time.Now())
		if !wasProtected {
			continue
		}

		// If the node has not changed the window, Ollama alone would have evicted the model too. So it keeps no more models loaded
		// than now.
		if plan.NumCtx == 0 {
			v.e.capacity.atMost = len(v.target.Loaded)
			continue
		}

		v.losses = slices.Insert(v.losses, 0, l)
		if !l.mayHitModelLimit {
			v.recordMiss(plan, window.Evicted, "it evicted "+l.Name)
		}
	}
}

// notePinned remembers the pinned models that the call's load may evict although Ollama alone would keep them, so that they can be
// restored. That happens in two ways. The pinned model's own window may have grown. Or a grown window may have evicted the call's
// model earlier, and models that fit when loaded in one order may not fit in another. The caller holds the lock.
func (v *visit) notePinned() {
	now := time.Now()
	if _, loaded := v.target.RunnerOf(v.Request.Key()); loaded || !v.target.IsMain() || v.unloads() {
		return
	}

	held, _ := v.target.Model(v.Request.Key())
	if v.Detour != "" {
		v.noteBeforeDetour(keyOf(held), now)
		return
	}

	// If the limit on the number of loaded models is the cause of an eviction, Ollama alone would evict the model too.
	fullness := v.e.fullness(v.target, now)
	evictsForLimit := fullness == full || (fullness == mayBeFull && v.hasMemoryToSpare(now))
	if evictsForLimit {
		return
	}

	own := v.e.runners[keyOf(held)]
	wasDisplaced := own != nil && now.Before(own.displacedUntil) && !v.own
	for _, l := range v.target.Loaded {
		r := v.e.runners[keyIn(v.target, l)]
		if r == nil || !v.e.isPinned(l, now) {
			continue
		}
		switch {
		case r.grown > 0:
			lost := v.e.lossOf(v.target, l, lostToOwn)
			lost.hadRoom = wasDisplaced
			v.losses = append(v.losses, lost)
		case wasDisplaced:
			v.losses = append(v.losses, v.e.lossOf(v.target, l, lostToOther))
		}
	}
}

// noteBeforeDetour remembers the models to restore after a detour: the pinned ones and, for an exploration request, also those of the
// machine's owner. The caller holds the lock.
func (v *visit) noteBeforeDetour(detourKey string, now time.Time) {
	for _, l := range v.target.Loaded {
		protectsOwner := v.Detour != cluster.ResumesJob && v.e.ownershipOf(keyIn(v.target, l)).isOwners(now)
		if v.e.isPinned(l, now) || protectsOwner {
			lost := v.e.lossOf(v.target, l, lostToDetour)
			lost.detourKey = detourKey
			v.losses = append(v.losses, lost)
		}
	}
}

// takesMemoryBack reports whether the call resumes a job whose model a pinned one has evicted. With Ollama alone, the pinned model would
// have waited for the job. So it does not limit the job's window, and is restored afterwards.
func (v *visit) takesMemoryBack() bool {
	return v.Detour == cluster.ResumesJob && slices.ContainsFunc(v.losses, func(l loss) bool { return l.kind == lostToDetour })
}

// hasMemoryToSpare reports whether the model is known to fit beside the others as they are. The caller holds the lock.
func (v *visit) hasMemoryToSpare(now time.Time) bool {
	held, _ := v.target.Model(v.Request.Key())
	m := v.e.models[held.Digest]
	if m == nil {
		return false
	}

	facts := v.e.factsOf(m, v.target, held, now)
	unknownVRAM := facts.Memory.GPU && facts.Memory.VRAM == 0
	return !unknownVRAM && facts.FitsBeside()
}

// restoreLater queues losses for Run. It never blocks.
func (e *Engines) restoreLater(losses ...loss) {
	for _, l := range losses {
		select {
		case e.losses <- l:
		default:
			// The queue is full, so the model has to wait for its next request.
		}
	}
}

// Run restores the models that a large window or a Detour has evicted, or whose keep-alive was reset, until ctx ends.
func (e *Engines) Run(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case l := <-e.losses:
			err := e.restore(ctx, l)
			if err != nil && ctx.Err() == nil {
				e.deps.Log.Warn("cannot restore a model that the cluster has evicted or unpinned",
					"model", l.Name, "err", err)
			}
		}
	}
}

// isInUse reports whether a model may be responding, or a resumed job may be between two of its requests.
func (e *Engines) isInUse(l loss) bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	jobGoesOn := l.kind == lostToDetour && time.Since(e.ownershipOf(l.detourKey).endedAt) < returnsWithin
	return jobGoesOn || e.deps.Busy() > 0
}

// restore undoes a loss, if that is still necessary and does no harm.
func (e *Engines) restore(ctx context.Context, l loss) error {
	if l.kind == lostToGuest {
		return e.checkPin(ctx, l.key)
	}

	e.deps.Refresh(ctx, e.main())
	t := e.main()
	held, listed := t.Model(cluster.CanonicalModel(l.Name))
	if !listed || keyOf(held) != l.key || !t.Serves() {
		return nil
	}

	// With Ollama alone, no model outlasts a restart of the engine either.
	state := e.assessLoss(l, t, held)
	if state.engineRestarted {
		return nil
	}

	if l.kind == lostKeepAlive && (state.isLoaded || state.serverKeepsNone) {
		e.deps.Log.Info("restoring a model's keep-alive, which a direct request has reset with its context window", "model", l.Name)
		return e.load(ctx, l.Name, l.ContextLength, l.keepAlive, nil)
	}
	if state.wouldBeGone {
		return nil
	}
	if state.returnedUnpinned {
		e.deps.Log.Info("pinning a model again, which a request has loaded before the node could", "model", l.Name)
		return e.load(ctx, l.Name, state.loadedWindow, forever, nil)
	}
	if l.kind == lostKeepAlive || state.isLoaded {
		return nil
	}

	// A load that has to evict a model in use would wait inside Ollama, so it is tried again later.
	if state.mayEvict && e.isInUse(l) {
		l.hasWaited = true
		time.AfterFunc(returnsWithin, func() { e.restoreLater(l) })
		return nil
	}

	switch {
	case l.kind == lostToOther && !state.endangersPin:
		e.deps.Log.Info("loading a model again, which a larger context window has evicted", "model", l.Name)
		return e.loadAgain(ctx, l, l.ContextLength)
	case l.kind == lostToDetour:
		e.deps.Log.Info("loading a model again, which a resumed job or an exploration request has evicted", "model", l.Name)
		return e.loadAgain(ctx, l, l.ContextLength)
	case l.kind == lostToOwn && state.mayShrink:
		e.deps.Log.Info("loading a pinned model with its default context window, because the larger one was evicted", "model", l.Name)
		return e.restoreWithDefault(ctx, l, len(t.Loaded))
	}
	return nil
}

// lossState is the present situation of a lost model.
type lossState struct {
	engineRestarted  bool
	serverKeepsNone  bool // OLLAMA_KEEP_ALIVE is 0, so a model that has lost its keep-alive was unloaded at once
	isLoaded         bool
	loadedWindow     int
	returnedUnpinned bool // it was pinned, and a request has loaded it without the pin while its restore was waiting
	wouldBeGone      bool // with Ollama alone, it would have been replaced, stopped or have expired by now
	mayEvict         bool // loading it may evict another model
	endangersPin     bool // it was not pinned, and another loaded model is
	mayShrink        bool // its window was grown, and it is expected to fit with its default window
}

// assessLoss gathers the facts from which restore decides.
func (e *Engines) assessLoss(l loss, t cluster.Target, held cluster.Model) lossState {
	e.mu.Lock()
	defer e.mu.Unlock()

	m := e.modelOf(held)
	present, isLoaded := m.loadedIn(t)
	lostPin := l.keepAlive == forever && m.keepAlive == 0
	state := lossState{
		engineRestarted:  l.epoch != e.epoch,
		serverKeepsNone:  e.usualKeepAlive() == 0,
		isLoaded:         isLoaded,
		loadedWindow:     present.ContextLength,
		returnedUnpinned: isLoaded && l.hasWaited && lostPin,
	}

	facts := e.factsOf(m, t, held, time.Now())
	state.mayEvict = l.kind == lostToDetour || !facts.FitsBeside()
	state.endangersPin = l.keepAlive != forever && facts.Memory.Pinned > 0

	// A grown model may be evicted to make room, even if it is busy.
	if e.hasGrownModel(t) {
		facts.Memory.Busy = 0
	}
	// An unload resets m.grown, so a model that somebody has unloaded does not come back.
	state.mayShrink = m.grown > 0 && (l.hadRoom || facts.FitsBeside())

	// If a third model has replaced the detour's model, it would have replaced the lost one too.
	_, detourIsLoaded := loadedIn(t, l.detourKey)
	hadSuccessor := len(t.Loaded) > 0 || e.hasStoppedAnother(l)
	detourWasReplaced := l.kind == lostToDetour && !detourIsLoaded && hadSuccessor
	lostItsPlace := detourWasReplaced && !isLoaded
	state.wouldBeGone = lostItsPlace || m.stoppedAt.After(l.at) || time.Now().After(l.ExpiresAt)
	return state
}

// hasStoppedAnother reports whether a model other than the detour's has been unloaded since a loss. The caller holds the lock.
func (e *Engines) hasStoppedAnother(l loss) bool {
	for key, r := range e.runners {
		if key != l.detourKey && r.stoppedAt.After(l.at) {
			return true
		}
	}
	return false
}

// loadAgain loads an evicted model. If it was the cluster's, it is so again, and is still unloaded when the owner reserves the node.
func (e *Engines) loadAgain(ctx context.Context, l loss, tokens int) error {
	c := e.beginCall(e.main(), cluster.CanonicalModel(l.Name), l.wasOurs, l.keepAlive != 0)
	defer e.endCall(c, false)
	return e.load(ctx, l.Name, tokens, l.keepAlive, l.options)
}

// hasGrownModel reports whether a loaded model has a window that the node has grown. The caller holds the lock.
func (e *Engines) hasGrownModel(t cluster.Target) bool {
	return slices.ContainsFunc(t.Loaded, func(l cluster.Loaded) bool {
		r := e.runners[keyIn(t, l)]
		return r != nil && r.grown > 0
	})
}

// restoreWithDefault loads an evicted model with its default window. If the number of loaded models does not rise, it was the
// engine's limit on that number that evicted the model, and the limit is recorded.
func (e *Engines) restoreWithDefault(ctx context.Context, l loss, others int) error {
	if err := e.loadAgain(ctx, l, 0); err != nil {
		return err
	}

	e.deps.Refresh(ctx, e.main())
	e.mu.Lock()
	defer e.mu.Unlock()
	if len(e.main().Loaded) == others && others >= e.capacity.atLeast {
		e.capacity.atMost = others
	}
	return nil
}
