package local

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/window"
)

// This file keeps the node's knowledge of its main Ollama in step with /api/ps. It uses these terms:
//
//   - A model is grown if the node has loaded it with a larger context window than it would have with Ollama alone.
//   - A model has spilled if a part of it runs on the CPU for lack of VRAM.
//   - A sample records how a window has fitted into memory. A miss is a sample of a window that has spilled or failed to load.

const (
	// forgetsAfter is how long the default window of an unloaded model is trusted. The engine may have been restarted unnoticed.
	forgetsAfter = time.Hour
	// promiseLasts is how long a length is honored after it was advertised. Agents read it once, when they start.
	promiseLasts = time.Hour
	// meterLag is how long the measured free VRAM may take to show a load.
	meterLag = 5 * time.Second

	// A program that uses the engine directly reloads a grown model with its own window, which is called a setback. After
	// maxSetbacks of them, each within setbacksWithin of the last, the model does not grow for firstPause. Each further pause is
	// four times as long, up to longestPause.
	maxSetbacks    = 3
	setbacksWithin = 10 * time.Minute
	firstPause     = 30 * time.Minute
	longestPause   = cluster.PerDay
)

// use says when a loaded model last responded. The node sees that from the model's expiry, which moves with each response, even if
// another program has asked the engine directly.
type use struct {
	expiresAt     time.Time
	at            time.Time // when the node first saw this expiry
	loadedAtStart bool      // the model was loaded when the node started
}

// lastUse returns when a loaded model last responded. The caller holds the lock.
func (e *Engines) lastUse(t cluster.Target, l cluster.Loaded, now time.Time) use {
	if last := e.uses[keyIn(t, l)]; last.expiresAt.Equal(l.ExpiresAt) && !last.at.IsZero() {
		return last
	}
	return use{expiresAt: l.ExpiresAt, at: now, loadedAtStart: e.uses == nil}
}

// vram is the VRAM that other programs leave to the engine.
type vram struct {
	available, total int64
	taken            int64 // by the loaded models
	changedAt        time.Time
}

// directReloads counts how often a program that uses the engine directly has reloaded a grown model with a smaller window.
type directReloads struct {
	setbacks int
	at       time.Time     // of the last setback
	until    time.Time     // the model does not grow before this
	pause    time.Duration // the length of the last pause
}

// Describe updates what is known of the main engine from the node's entry, and writes each model's default and advertised window
// into that entry. It changes the entry's lists in place.
func (e *Engines) Describe(self *cluster.Node) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if !self.Engine.Can().Truncates {
		return
	}

	e.renameManifests(self)
	now := time.Now()
	t := self.Main()
	stopped := isStopped(t)
	firstLook := e.uses == nil

	restarted := t.Engine.Restarts != e.restarts && !e.hasOldRunner(t)
	if stopped || restarted {
		e.forgetEngine()
	}
	e.restarts = t.Engine.Restarts
	// An engine that refuses connections is not running. So no model has outlasted the node's restart, even if one has the same
	// window later.
	if t.Engine.Cause == cluster.CauseRefused {
		e.beforeRestart = Snapshot{}
	}

	if !stopped {
		e.followUses(t, now)
	}
	e.followOwnerships(t, now)
	e.followMemory(t, now)

	listed := map[string]bool{}
	for i := range self.Models {
		held := &self.Models[i]
		if !hasLocalRunner(held) {
			continue
		}

		m := e.modelOf(*held)
		listed[m.digest] = true
		listed[m.key] = true
		if firstLook && !stopped {
			loaded, _ := m.loadedIn(t)
			e.adopt(m, loaded, *held, now)
		}
		e.followModel(m, t, now)
		m.noteDefault(*held)
		if e.config.Enabled && m.trained > 0 {
			e.advertiseWindows(m, t, held, now)
		}
	}

	if t.Engine.Condition == cluster.EngineReady {
		maps.DeleteFunc(e.models, func(digest string, m *model) bool { return !listed[digest] && !m.hasCalls() })
		maps.DeleteFunc(e.runners, func(key string, r *runner) bool { return !listed[key] && !r.hasCalls() })
	}
}

// hasLocalRunner reports whether Ollama runs a model on this machine alone, in a runner that takes a context window.
func hasLocalRunner(held *cluster.Model) bool {
	if held.Digest == "" || held.MLX() {
		return false
	}
	return held.Spread == "" && held.RemoteHost() == ""
}

// advertiseWindows writes a model's default window and its largest one into held.
func (e *Engines) advertiseWindows(m *model, t cluster.Target, held *cluster.Model, now time.Time) {
	held.Context = cmp.Or(m.LastDefault, held.Context)

	facts := e.factsOf(m, t, *held, now)
	facts.WasUsed = e.wasUsed(cluster.CanonicalModel(held.Name))
	held.MaxContext = window.Decide(facts, window.Need{}, now).Largest
	m.promise(held.MaxContext, now)
}

func isStopped(t cluster.Target) bool {
	return t.Engine.Condition == cluster.EngineDown || t.Engine.Condition == cluster.EngineStarting
}

// hasOldRunner reports whether some model is still loaded with the same expiry as before. If so, the engine has not restarted, and
// it was only a proxy that closed a connection.
func (e *Engines) hasOldRunner(t cluster.Target) bool {
	return slices.ContainsFunc(t.Loaded, func(l cluster.Loaded) bool { return e.uses[keyIn(t, l)].expiresAt.Equal(l.ExpiresAt) })
}

// forgetEngine drops what was learned of an engine that has stopped or restarted, because its settings may have changed.
func (e *Engines) forgetEngine() {
	e.epoch++
	e.keepAlive = serverKeepAlive{}
	e.capacity = capacity{}
	for _, m := range e.models {
		m.forget()
		m.LastSpill = window.Sample{}
		m.trustList()
	}
}

// followUses notes which models are in use.
func (e *Engines) followUses(t cluster.Target, now time.Time) {
	uses := make(map[string]use, len(t.Loaded))
	for _, l := range t.Loaded {
		_, wasLoaded := e.uses[keyIn(t, l)]
		if !wasLoaded {
			e.noteNewcomer(t, keyIn(t, l))
		}
		uses[keyIn(t, l)] = e.lastUse(t, l, now)
	}

	e.noteDisplaced(uses)
	e.uses = uses
	e.capacity.follow(len(t.Loaded))
}

// noteDisplaced marks the models that have been unloaded since the last list, if a grown window may have evicted them.
func (e *Engines) noteDisplaced(loaded map[string]use) {
	hasGrown := false
	for _, r := range e.runners {
		hasGrown = hasGrown || r.grown > 0 || r.reloader != nil
	}

	for key, r := range e.runners {
		_, isLoaded := loaded[key]
		last, wasLoaded := e.uses[key]
		switch {
		case isLoaded:
			r.displacedUntil = time.Time{}
		case wasLoaded && hasGrown && r.stoppedAt.Before(last.at):
			r.displacedUntil = last.expiresAt
		}
	}
}

// noteNewcomer assumes that a newly loaded model has evicted all models that are no longer loaded. It forgets their keep-alives,
// which they would have lost with Ollama alone too.
func (e *Engines) noteNewcomer(t cluster.Target, newcomer string) {
	for key, r := range e.runners {
		if _, stays := r.loadedIn(t); !stays && key != newcomer {
			r.keepAlive = 0
		}
	}
}

// followMemory updates the VRAM that is available to the engine. It keeps the old value while models are loaded or unloaded, because
// the measurement lags behind /api/ps.
func (e *Engines) followMemory(t cluster.Target, now time.Time) {
	var taken int64
	for _, l := range t.Loaded {
		taken += l.VRAM
	}

	// A model of unknown size would count as another program.
	changing := taken != e.vram.taken || slices.ContainsFunc(t.Loaded, func(l cluster.Loaded) bool { return l.Size == 0 })
	for _, r := range e.runners {
		changing = changing || r.loads > 0
	}
	if changing {
		e.vram.taken = taken
		e.vram.changedAt = now
	}

	measured := t.Machine().ForModels().Fast
	isSettled := now.Sub(e.vram.changedAt) >= meterLag
	if measured.Total != e.vram.total || isSettled {
		e.vram.available = min(measured.Free+taken, measured.Total)
		e.vram.total = measured.Total
	}
}

// followModel updates a model from the engine's list of loaded models, unless a request has just made that list outdated.
func (e *Engines) followModel(m *model, t cluster.Target, now time.Time) {
	loaded, isLoaded := m.loadedIn(t)
	// The list of a stopped engine dates from before it stopped.
	if isStopped(t) {
		loaded = cluster.Loaded{}
		isLoaded = false
	}

	if !isLoaded && len(m.active) == 0 && now.Sub(m.usedAt) > forgetsAfter {
		m.forget()
	}
	if !isLoaded && m.absentAt.IsZero() {
		m.absentAt = now
	}
	m.Age(e.vram.available, now)
	if !isLoaded && now.After(m.expiresAt) {
		m.grown = 0
	}

	shrunkByOtherProgram := loaded.ContextLength > 0 && loaded.ContextLength < m.grown
	if shrunkByOtherProgram {
		e.restoreKeepAlive(m, t, loaded, now)
		e.noteSetback(m, loaded.Name, now)
		m.trustList()
	}

	switch {
	case m.isChanging(now) || m.reloader != nil:
		listHasCaughtUp := isLoaded && m.loads == 0 && loaded.ContextLength == m.Loaded
		if listHasCaughtUp {
			e.observe(m, t, loaded, now)
			m.trustList()
		}
	case isLoaded:
		m.Loaded = loaded.ContextLength
		e.observe(m, t, loaded, now)
	case len(m.active) == 0:
		// The model is gone, and no active call will make the engine load its window again. Its misses are forgotten only if the engine is
		// empty, so that two models that take turns do not repeat them.
		if m.Loaded > 0 && len(t.Loaded) == 0 {
			m.Samples = slices.DeleteFunc(m.Samples, window.Sample.Missed)
		}
		m.Loaded = 0
	}
}

// observe records a loaded model's expiry and keep-alive, and whether it fits on the GPU with its window.
func (e *Engines) observe(m *model, t cluster.Target, loaded cluster.Loaded, now time.Time) {
	m.usedAt = now
	m.expiresAt = loaded.ExpiresAt
	m.absentAt = time.Time{}
	m.keepAlive = e.ownKeepAlive(t, loaded, now)

	// Ollama may have restarted with another default, so only the node's own call without num_ctx confirms the old one.
	if loaded.ContextLength == m.LastDefault && m.requestedDefault == m.defaultWindow {
		m.Default = m.LastDefault
	}

	s := window.Sample{Tokens: loaded.ContextLength, Size: loaded.Size, VRAM: loaded.VRAM, At: now, Available: e.vram.available}
	hasGPU := loaded.VRAM > 0 || t.Machine().Accelerated()
	if hasGPU && loaded.VRAM < loaded.Size {
		s.Result = window.Spilled
	} else {
		m.Stranded = 0
	}

	// A stranded window has spilled for lack of VRAM that is now free again, so that spill is not recorded anew.
	if s.Tokens > 0 && s.Tokens != m.Stranded && !m.Has(s.Tokens, s.Result) {
		e.record(m, s)

		// A request's own options, such as num_gpu, say nothing about what other clients get.
		held, _ := t.Model(cluster.CanonicalModel(loaded.Name))
		if m.options == 0 || m.options == held.OwnOptions {
			m.FollowSpills(s)
		}
	}

	beside := sizeBeside(t, m.key)
	if s.Tokens > 0 && s.Result == window.Fitted && beside > 0 {
		e.record(m, window.Sample{Tokens: s.Tokens, Result: window.Coexisted, Beside: beside, At: now})
	}
}

// sizeBeside returns the size of the other loaded models. One that has spilled does not count, because there was no room for it.
func sizeBeside(t cluster.Target, key string) (size int64) {
	hasGPU := t.Machine().Accelerated()
	for _, l := range t.Loaded {
		hasSpilled := hasGPU && l.VRAM < l.Size
		if keyIn(t, l) != key && !hasSpilled {
			size += l.Size
		}
	}
	return size
}

func (e *Engines) record(m *model, s window.Sample) {
	s.Available = e.vram.available
	m.Samples = window.Record(m.Samples, s)
}

// noteDefault adopts the default window that the engine's status reports for a name, if it can be trusted. A value that has changed
// was just shown by the engine, and one from a Modelfile is always right.
func (m *model) noteDefault(held cluster.Model) {
	name := cluster.CanonicalModel(held.Name)
	hasChanged := held.Context != m.reportedDefaults[name]
	isFromModelfile := held.Context == held.OwnContext
	if held.Context > 0 && (hasChanged || isFromModelfile) {
		m.Default = held.Context
		m.LastDefault = held.Context
	}
	m.reportedDefaults[name] = held.Context
}

func (e *Engines) setDefault(m *model, tokens int) {
	if tokens > 0 && tokens != m.Default {
		m.Default = tokens
		m.LastDefault = tokens
		e.deps.Changed()
	}
}

// promise records a window that is advertised to clients. A smaller one replaces it only after promiseLasts.
func (m *model) promise(tokens int, now time.Time) {
	if tokens >= m.promised || now.Sub(m.promisedAt) > promiseLasts {
		m.promised = tokens
		m.promisedAt = now
	}
}

// restoreKeepAlive gives a grown model its keep-alive back after another program has reloaded it, if there would have been no
// reload with Ollama alone.
func (e *Engines) restoreKeepAlive(m *model, t cluster.Target, loaded cluster.Loaded, now time.Time) {
	reloadsAlone := m.clientWindow > 0 && m.clientWindow != loaded.ContextLength
	if reloadsAlone {
		return
	}

	// Any other keep-alive than the server's default is that program's own choice. It may even have asked for exactly the default, so the
	// keep-alive is only ever extended.
	lasts := keepAliveAt(loaded, e.lastUse(t, loaded, now).at)
	isUsual := lasts == e.usualKeepAlive()
	isShorter := lasts != forever && (m.keepAlive == forever || lasts < m.keepAlive)

	// A model that was away for longer than a reload takes has been stopped in between.
	wasStopped := !m.absentAt.IsZero() && now.Sub(m.absentAt) > 2*m.loadTook+viewLag
	if isShorter && isUsual && !wasStopped {
		e.restoreLater(loss{Loaded: loaded, key: m.key, keepAlive: m.keepAlive, kind: lostKeepAlive, epoch: e.epoch})
	}
}

// noteSetback counts a reload by another program. It pauses the growth if that program and the node keep undoing each other's loads.
func (e *Engines) noteSetback(m *model, name string, now time.Time) {
	reloads := &m.directReloads
	if now.Sub(reloads.at) > setbacksWithin+reloads.pause {
		*reloads = directReloads{}
	}

	m.grown = 0
	reloads.setbacks++
	reloads.at = now
	if reloads.setbacks < maxSetbacks {
		return
	}

	reloads.pause = min(max(4*reloads.pause, firstPause), longestPause)
	reloads.until = now.Add(reloads.pause)
	e.deps.Log.Warn("a program that uses Ollama directly keeps reloading a model, so its context window will not grow for a while: "+
		"point that program at OllamaMax", "model", name, "for", reloads.pause)
	e.deps.Changed()
}
