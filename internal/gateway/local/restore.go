package local

import (
	"context"
	"slices"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/rawjson"
	"github.com/ollamamax/ollamamax/internal/window"
)

// A large window, a resumed job or an exploration request can get a model evicted, or make it lose its keep-alive, where Ollama alone
// would not. The node then loads the model again, or restores the keep-alive.

const (
	maxLosses = 16
	// returnsWithin is the time in which the entry node sends a refused prompt again, or the next request of a resumed job.
	returnsWithin = time.Second
)

// loss is a model that may have to be restored, because a large window may have evicted it or reset its keep-alive.
type loss struct {
	cluster.Loaded
	key            string
	options        rawjson.Value // see optionsOf
	keepAlive      time.Duration
	isRemainder    bool // keepAlive is only what was left when the node started, and may be the rest of the server's default
	wasBusy        bool
	wasOurs        bool // the cluster had loaded it, and the owner was not using it
	hadRoom        bool // it was loaded together with the model that evicts it
	kind           lossKind
	at             time.Time
	epoch          int    // see Engines.epoch
	hasWaited      bool   // for an idle engine
	mayBeForNumber bool   // the limit on the number of loaded models may explain its eviction
	detourKey      string // with lostToDetour, the key of the model that has evicted it
}

type lossKind uint8

const (
	lostToOther   lossKind = iota // another model's window has evicted it, or its own reload has failed or was cancelled
	lostToOwn                     // its own window left no room; it returns with its default, if that fits beside the other models
	lostKeepAlive                 // a program that uses the engine directly has reloaded it with a smaller window
	lostToDetour                  // a call with a Detour has evicted it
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
		wasOurs:     !e.claimOf(keyIn(t, l)).isOwners(now),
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
	switch loaded := len(t.Loaded); {
	case loaded == 0, loaded < e.capacity.atLeast, slices.ContainsFunc(t.Loaded, isUnpinned):
		return notFull
	case loaded == e.capacity.atMost:
		return full
	}
	return mayBeFull
}

// neighbors returns the other models that Ollama alone would not evict for the call's model. The caller holds the lock.
func (v *visit) neighbors(now time.Time) (others []loss) {
	if v.takesMemoryBack() {
		return nil
	}

	_, wasLoaded := v.model.loadedIn(v.to)
	// Unless both were loaded together, Ollama alone may evict a busy model too, and a pinned one that leaves no room.
	hasRoom := wasLoaded || (v.fitsBesidePinned(now) && v.e.fullness(v.to, now) != full)
	for _, l := range v.to.Loaded {
		other := v.e.lossOf(v.to, l, lostToOther)
		other.wasBusy = wasLoaded && v.e.isBusy(v.to, l, now)
		other.mayBeForNumber = !wasLoaded && v.e.fullness(v.to, now) == mayBeFull
		mayBePinned := hasRoom && other.keepAlive == forever // unless the load shows that this is the server's keep-alive
		if other.key != v.model.key && (other.wasBusy || mayBePinned) {
			others = append(others, other)
		}
	}
	return others
}

// fitsBesidePinned reports whether the model, with its default window, is expected to fit beside the pinned models. The caller holds
// the lock.
func (v *visit) fitsBesidePinned(now time.Time) bool {
	facts := v.e.factsOf(v.model, v.to, v.held, now)
	facts.Memory.Busy = 0
	return facts.FitsBeside()
}

// noteEvictions records which of the neighbors a load has evicted. The caller holds the lock.
func (v *visit) noteEvictions(plan window.Plan, neighbors []loss, began time.Time) {
	for _, l := range neighbors {
		_, stays := loadedIn(v.to, l.key)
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
		if plan.NumCtx == 0 { // Ollama alone would have evicted it too, so this is the most models that it keeps loaded
			v.e.capacity.atMost = len(v.to.Loaded)
			continue
		}
		v.losses = slices.Insert(v.losses, 0, l)
		if !l.mayBeForNumber {
			v.missed(plan, window.Evicted, "it evicted "+l.Name)
		}
	}
}

// notePinned remembers the pinned models that the call's load may evict although Ollama alone would keep them, so that they can be
// restored. That happens in two ways. The pinned model's own window may have grown. Or a grown window may have evicted the call's
// model earlier, and models that fit when loaded in one order may not fit in another. The caller holds the lock.
func (v *visit) notePinned() {
	now := time.Now()
	if _, loaded := v.to.RunnerOf(v.Request.Key()); loaded || !v.to.IsMain() || v.unloads() {
		return
	}
	held, _ := v.to.Model(v.Request.Key())
	if v.Detour != "" {
		v.noteBeforeDetour(keyOf(held), now)
		return
	}

	fullness := v.e.fullness(v.to, now)
	evictsForNumber := fullness == full || (fullness == mayBeFull && v.hasMemoryToSpare(now))
	if evictsForNumber { // the limit on the number of models would be the cause, as with Ollama alone
		return
	}
	own := v.e.runners[keyOf(held)]
	wasDisplaced := own != nil && now.Before(own.displacedUntil) && !v.own
	for _, l := range v.to.Loaded {
		r := v.e.runners[keyIn(v.to, l)]
		if r == nil || !v.e.isPinned(l, now) {
			continue
		}
		switch {
		case r.grown > 0:
			lost := v.e.lossOf(v.to, l, lostToOwn)
			lost.hadRoom = wasDisplaced
			v.losses = append(v.losses, lost)
		case wasDisplaced:
			v.losses = append(v.losses, v.e.lossOf(v.to, l, lostToOther))
		}
	}
}

// noteBeforeDetour is notePinned for a call with a Detour. The caller holds the lock.
func (v *visit) noteBeforeDetour(detourKey string, now time.Time) {
	for _, l := range v.to.Loaded {
		protectsOwner := v.Detour != cluster.ResumesJob && v.e.claimOf(keyIn(v.to, l)).isOwners(now)
		if v.e.isPinned(l, now) || protectsOwner {
			lost := v.e.lossOf(v.to, l, lostToDetour)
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
	held, _ := v.to.Model(v.Request.Key())
	m := v.e.models[held.Digest]
	if m == nil {
		return false
	}
	facts := v.e.factsOf(m, v.to, held, now)
	unknownVRAM := facts.Memory.GPU && facts.Memory.VRAM == 0
	return !unknownVRAM && facts.FitsBeside()
}

func (e *Engines) restoreLater(losses ...loss) {
	for _, l := range losses {
		select {
		case e.losses <- l:
		default: // the queue is full, so the model has to wait for its next request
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
	jobGoesOn := l.kind == lostToDetour && time.Since(e.claimOf(l.detourKey).endedAt) < returnsWithin
	return jobGoesOn || e.deps.Busy() > 0
}

func (e *Engines) restore(ctx context.Context, l loss) error {
	e.deps.Refresh(ctx, e.main())
	t := e.main()
	held, listed := t.Model(cluster.CanonicalModel(l.Name))
	if !listed || keyOf(held) != l.key || !t.Serves() {
		return nil
	}
	e.mu.Lock()
	m := e.modelOf(held)
	facts := e.factsOf(m, t, held, time.Now())
	mayEvict := l.kind == lostToDetour || !facts.FitsBeside()
	if e.hasGrownModel(t) { // a grown model may be evicted to make room, even if it is busy
		facts.Memory.Busy = 0
	}
	present, loaded := m.loadedIn(t)
	returnedUnpinned := loaded && l.hasWaited && l.keepAlive == forever && m.keepAlive == 0
	keepsNone := e.usualKeepAlive() == 0                          // the model was unloaded when the direct response ended
	mayShrink := m.grown > 0 && (l.hadRoom || facts.FitsBeside()) // an unload has reset grown
	endangersPin := l.keepAlive != forever && facts.Memory.Pinned > 0
	wasStopped := m.stoppedAt.After(l.at)
	hadSuccessor := len(t.Loaded) > 0 || e.hasStoppedAnother(l)
	hasRestarted := l.epoch != e.epoch
	e.mu.Unlock()

	// With Ollama alone, no model outlasts a restart either.
	if hasRestarted {
		return nil
	}

	// A model that has replaced the detour's since would have replaced the lost one too.
	_, detourIsLoaded := loadedIn(t, l.detourKey)
	lostItsPlace := l.kind == lostToDetour && !detourIsLoaded && !loaded && hadSuccessor
	isOver := lostItsPlace || wasStopped || time.Now().After(l.ExpiresAt)
	switch {
	case l.kind == lostKeepAlive && (loaded || keepsNone):
		e.deps.Log.Info("restoring a model's keep-alive, which a direct request has reset with its context window", "model", l.Name)
		return e.load(ctx, l.Name, l.ContextLength, l.keepAlive, nil)
	case returnedUnpinned && !isOver:
		e.deps.Log.Info("pinning a model again, which a request has loaded before the node could", "model", l.Name)
		return e.load(ctx, l.Name, present.ContextLength, forever, nil)
	case l.kind == lostKeepAlive || loaded || isOver:
		return nil
	case mayEvict && e.isInUse(l): // the load would wait inside Ollama
		l.hasWaited = true
		time.AfterFunc(returnsWithin, func() { e.restoreLater(l) })
	case l.kind == lostToOther && !endangersPin:
		e.deps.Log.Info("loading a model again, which a larger context window has evicted", "model", l.Name)
		return e.loadAgain(ctx, l, l.ContextLength)
	case l.kind == lostToDetour:
		e.deps.Log.Info("loading a model again, which a resumed job or an exploration request has evicted", "model", l.Name)
		return e.loadAgain(ctx, l, l.ContextLength)
	case l.kind == lostToOwn && mayShrink:
		e.deps.Log.Info("loading a pinned model with its default context window, because the larger one was evicted", "model", l.Name)
		return e.restoreWithDefault(ctx, l, len(t.Loaded))
	}
	return nil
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

// loadAgain loads an evicted model for whoever had loaded it, so that a reserved node still unloads the cluster's.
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
