package local

import (
	"cmp"
	"context"
	"math"
	"slices"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/dialect"
	"github.com/ollamamax/ollamamax/internal/gateway/local/residency"
	"github.com/ollamamax/ollamamax/internal/lib/periodic"
)

// Ollama gives a model the context window that fits at the moment of its load, and keeps that however long the prompts get. A rescue
// makes room, and has the model loaded again for a prompt that was too long. Ollama still chooses the window. There are two steps:
//
//  1. Small idle models with large windows are loaded again with smallWindow, so that Ollama fits the prompt's model into the rest. Their
//     next request reloads them within the room that they then have, and so evicts nothing.
//  2. If that is not enough, the idle models are unloaded. A pinned one goes only for a model that would have had the memory without a
//     node, which is a paused job's model or one that step 1 has shrunk. It is loaded again afterwards. It never goes for a guest.

const (
	// smallWindow is what a small model keeps. Ollama would reload it at once for a request with tools if it had less.
	smallWindow = 16384
	// muchVRAM is the least gain of free VRAM that is worth a rescue, in bytes.
	muchVRAM = 1 << 30
	// idleTimeout is how long a rescue waits for running responses, such as a chat's title.
	idleTimeout = 3 * time.Second
	// unloadTimeout bounds the wait for unloads, which another program's response can delay.
	unloadTimeout = 10 * time.Second
	// resultLasts is how long a rescue that has not helped rules out the next one. A game or a pinned model may have been in its way.
	resultLasts = time.Hour
)

// room is what is known of the memory in which a runner's windows were fitted. Engines.mu guards it.
type room struct {
	window    int   // the loaded one
	leastFree int64 // the least free VRAM since its load

	rescued   rescued
	shrunkFor string // the runner to which a rescue has given this one's memory
}

// rescued is what the last rescues have given.
type rescued struct {
	at             time.Time // when the last one began
	afterShrinking int       // the window that the last step 1 has given, or 0
	afterUnloading int       // the same for step 2
	freeAfterwards int64     // the VRAM that was free after that step 2
}

// follow records a loaded window, and what the GPUs' drivers have reported last.
func (r *room) follow(window int, reading cluster.VRAMReading) {
	if window != r.window {
		r.window = window
		r.leastFree = math.MaxInt64
	}
	r.leastFree = min(r.leastFree, freeIn(reading))
}

// mayHold reports whether a new load might hold so many tokens. wasCrowded says that the window was fitted beside models that can go.
func (r *room) mayHold(tokens int, wasCrowded bool, reading cluster.VRAMReading) bool {
	if time.Since(r.rescued.at) > resultLasts {
		r.rescued = rescued{}
	}

	hasFailedBefore := IsTooLong(tokens, r.rescued.afterUnloading)
	if hasFailedBefore {
		return freeIn(reading) > r.rescued.freeAfterwards+muchVRAM
	}
	return wasCrowded || freeIn(reading) > r.leastFree+muchVRAM
}

func freeIn(reading cluster.VRAMReading) (free int64) {
	for _, gpu := range reading.GPUs {
		free += gpu.Free
	}
	return free
}

// rescue reports whether the model has a window for the refused prompt, or has got one. It sets v.report.Fit.Window.
func (v *visit) rescue() (mayFit bool) {
	if v.mayBeRescued() {
		v.makeRoom()
	}

	v.updateTarget()
	loaded, _ := v.loaded()
	v.report.Fit.Window = cmp.Or(v.namedWindow(), loaded.ContextLength)
	return v.Length.Least < v.report.Fit.Window
}

// makeRoom takes the two steps, as far as they may help.
func (v *visit) makeRoom() {
	began := time.Now()
	defer func() { v.report.Fit.Loading += time.Since(began) }()
	v.beginRescue()
	own, idle, ok := v.awaitIdle(began.Add(idleTimeout))
	if !ok {
		return
	}
	defer v.e.endReservation()

	// If the client leaves, the models must still come back.
	defer func(ctx context.Context) { v.ctx = ctx }(v.ctx)
	v.ctx = context.WithoutCancel(v.ctx)

	tokens := v.Length.Least
	v.updateRoom(func(r *room) { r.rescued.at = began })
	v.e.deps.Log.Info("making room for a larger context window", "id", v.Request.ID, "model", v.held.Name, "window", own.ContextLength, "prompt", tokens)

	pins := v.pinsAmong(idle)
	if small := v.shrinkable(idle); len(small) > 0 {
		window := v.refit(own, small, true)
		v.updateRoom(func(r *room) { r.rescued.afterShrinking = window })
		if tokens < window {
			return
		}
	}

	window := v.refit(own, idle, false)
	for _, pin := range pins {
		v.e.tell(pin)
	}

	free := freeIn(v.readVRAM())
	v.updateRoom(func(r *room) {
		r.rescued.afterUnloading = max(window, 1)
		r.rescued.freeAfterwards = free
		r.shrunkFor = ""
	})
}

// mayBeRescued reports whether Ollama fits the call's window into the free memory, and the model could read the whole prompt.
func (v *visit) mayBeRescued() bool {
	if !v.goesToMainOllama() || v.target.Engine.PredatesFitting() {
		return false
	}
	isLeftToOllama := !v.Fields.Has(dialect.OwnContext | dialect.Truncation)
	isChat := v.generates() && hasLocalRunner(&v.held)
	couldHelp := isLeftToOllama && isChat && v.Length.Least < v.held.Trained()
	return couldHelp && !v.details().hasFixedWindow
}

// beginRescue waits for other calls' preparations, one of which may be the same rescue, and then holds back all loads.
func (v *visit) beginRescue() {
	v.e.mu.Lock()
	holds := slices.Clone(v.e.holds)
	v.e.mu.Unlock()
	v.holdLoads()

	for _, hold := range holds {
		periodic.Await(v.ctx, hold)
	}
}

// awaitIdle waits until no response is running, and then reserves the runners that the rescue may
// unload. It returns the call's own and the other ones, or false if a rescue cannot help or must not
// begin. Other long prompts may still be on their way to a refusal.
func (v *visit) awaitIdle(deadline time.Time) (own cluster.Loaded, others []cluster.Loaded, ok bool) {
	for v.refresh() {
		own, isLoaded := v.loaded()
		others := v.unloadable()
		if !isLoaded || v.Length.Least < own.ContextLength || !v.mayGetMore(others) {
			break
		}
		if v.reserveIfIdle(append(slices.Clone(others), own)) {
			return own, others, true
		}
		if time.Now().After(deadline) || !periodic.Sleep(v.ctx, residency.IdleLag) {
			break
		}
	}
	return own, nil, false
}

// unloadable returns the other models that a rescue may unload.
func (v *visit) unloadable() []cluster.Loaded {
	v.e.mu.Lock()
	defer v.e.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(v.target.Loaded), func(l cluster.Loaded) bool {
		key := keyIn(v.target, l)
		held, _ := v.target.Model(cluster.CanonicalModel(l.Name))
		isUnloadedByName := key == keyOf(held) && runsHere(l.Name, held)
		return key == keyOf(v.held) || v.mustSpare(key, l) || !isUnloadedByName
	})
}

// mustSpare reports whether a model's keep-alive protects it from the rescue. The caller holds the lock.
func (v *visit) mustSpare(key string, l cluster.Loaded) bool {
	isPinned := v.e.state.IsPinned(key)
	if v.Guest != "" {
		// A guest ends no keep-alive that is longer than Ollama's default.
		return isPinned || KeepAliveOf(l, time.Now()) != 0
	}

	owesMemory := v.Detour == cluster.ResumesJob || key == v.e.runnerOf(keyOf(v.held)).room.shrunkFor
	return isPinned && !owesMemory
}

// pinsAmong returns the events that make the pinned ones of these models return, once they have been unloaded.
func (v *visit) pinsAmong(models []cluster.Loaded) (pins []residency.Displaced) {
	v.e.mu.Lock()
	defer v.e.mu.Unlock()
	for _, l := range models {
		if key := keyIn(v.target, l); v.e.state.IsPinned(key) {
			was := v.e.state.Status(key, time.Now()).Runner
			pins = append(pins, residency.Displaced{Key: key, Was: was, For: keyOf(v.held)})
		}
	}
	return pins
}

// reserveIfIdle sets Engines.reserved, unless a response is running or another rescue has begun.
func (v *visit) reserveIfIdle(models []cluster.Loaded) bool {
	v.e.mu.Lock()
	defer v.e.mu.Unlock()
	isBusy := len(v.e.claimants) > 0 || slices.ContainsFunc(v.target.Loaded, cluster.Loaded.IsInUse)
	if isBusy || v.e.reserved != nil {
		return false
	}

	for _, l := range models {
		v.e.reserved = append(v.e.reserved, keyIn(v.target, l))
	}
	return true
}

func (e *Engines) endReservation() {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.reserved = nil
}

// mayGetMore reports whether a new load without the idle models might hold the prompt.
func (v *visit) mayGetMore(idle []cluster.Loaded) (may bool) {
	onlyPinsRemain := len(idle) == 0 && len(v.target.Loaded) > 1
	wasCrowded := v.e.status(keyOf(v.held)).HadNeighbors && !onlyPinsRemain
	reading := v.readVRAM()
	v.updateRoom(func(r *room) { may = r.mayHold(v.Length.Least, wasCrowded, reading) })
	return may
}

// shrinkable returns the models for step 1. There are none if that step has given too little before.
func (v *visit) shrinkable(idle []cluster.Loaded) []cluster.Loaded {
	var window int
	v.updateRoom(func(r *room) { window = r.rescued.afterShrinking })
	if IsTooLong(v.Length.Least, window) {
		return nil
	}

	return slices.DeleteFunc(slices.Clone(idle), func(l cluster.Loaded) bool {
		held, _ := v.target.Model(cluster.CanonicalModel(l.Name))
		// A model with a named window would take it back with its next request.
		isNamed := held.OwnContext > 0 || v.e.status(keyOf(held)).NumCtx > 0
		gainsMuch := held.Size <= v.held.Size/2 && l.ContextLength > 2*smallWindow
		return isNamed || held.MLX() || !gainsMuch
	})
}

// refit unloads the call's runner and some others, loads these again with smallWindow if they are to be kept, and then the call's model.
// It returns the window that this has got, or 0.
func (v *visit) refit(own cluster.Loaded, others []cluster.Loaded, keepsOthers bool) int {
	loads := make([]ownCall, len(others))
	for i, l := range others {
		loads[i] = v.e.callLike(l)
	}
	load := v.e.callLike(own)
	load.options = v.runnerOptions()
	load.hasTools = v.Fields.Has(dialect.Tools)

	now := time.Now()
	v.unloadAll(append(slices.Clone(others), own))
	if keepsOthers {
		for i, l := range others {
			v.warnOfRescue(v.e.load(v.ctx, loads[i], smallWindow, KeepAliveOf(l, now)))
			v.e.updateRoom(keyIn(v.target, l), func(r *room) { r.shrunkFor = keyOf(v.held) })
		}
	}
	v.warnOfRescue(v.e.load(v.ctx, load, 0, KeepAliveOf(own, now)))
	return v.listedWindow()
}

// unloadAll unloads models, and waits until their memory is free. Ollama confirms an unload before that.
func (v *visit) unloadAll(models []cluster.Loaded) {
	for _, l := range models {
		v.warnOfRescue(v.e.Unload(v.ctx, l.Name))
	}

	isListed := func(l cluster.Loaded) bool {
		_, listed := loadedIn(v.target, keyIn(v.target, l))
		return listed
	}
	for began := time.Now(); time.Since(began) < unloadTimeout; {
		periodic.Sleep(v.ctx, residency.IdleLag)
		if v.refresh() && !slices.ContainsFunc(models, isListed) {
			return
		}
	}
}

func (v *visit) warnOfRescue(err error) {
	if err != nil {
		v.e.deps.Log.Warn("cannot make room for a larger context window", "id", v.Request.ID, "model", v.held.Name, "err", err)
	}
}

func (v *visit) updateRoom(update func(*room)) { v.e.updateRoom(keyOf(v.held), update) }

func (e *Engines) updateRoom(key string, update func(*room)) {
	e.mu.Lock()
	defer e.mu.Unlock()
	update(&e.runnerOf(key).room)
}
