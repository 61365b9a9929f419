package local

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/window"
)

const (
	// forgetsAfter is how long an unloaded model's default window counts. Its engine may have been restarted unnoticed.
	forgetsAfter = time.Hour
	// promiseLasts is how long a length is honored after it was advertised. Agents read it once, when they start.
	promiseLasts = time.Hour
	// meterLag is how long the machine's free VRAM may be older than a load.
	meterLag = 5 * time.Second

	// A program that uses the engine directly reloads a model with its own window. After maxSetbacks of those, each within
	// setbacksWithin of the last, the model does not grow for firstPause. Each further pause is four times as long.
	maxSetbacks                = 3
	setbacksWithin             = 10 * time.Minute
	firstPause, longestSilence = 30 * time.Minute, cluster.PerDay
)

// use says when a loaded model last responded. Each response moves its expiry, also one to a program that uses the engine directly.
type use struct {
	expiresAt, at time.Time
	wasEarlier    bool // the model was loaded when the node started
}

// lastUse returns when a loaded model last responded. The caller holds the lock.
func (e *Engines) lastUse(t cluster.Target, l cluster.Loaded, now time.Time) use {
	if last := e.uses[keyIn(t, l)]; last.expiresAt.Equal(l.ExpiresAt) && !last.at.IsZero() {
		return last
	}
	return use{expiresAt: l.ExpiresAt, at: now, wasEarlier: e.uses == nil}
}

// vram is the VRAM that other programs leave to the engine.
type vram struct {
	available, total int64
	taken            int64 // by the loaded models
	changedAt        time.Time
}

// contest counts the reloads by another program.
type contest struct {
	setbacks  int
	at, until time.Time
	pause     time.Duration
}

// Describe follows the state of the main engine, and sets the windows of its models. It changes their lists in place.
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
	if !stopped {
		e.followUses(t, now)
	}
	e.followClaims(t, now)
	e.followMemory(t, now)
	listed := map[string]bool{}
	for i := range self.Models {
		held := &self.Models[i]
		if held.Digest == "" || held.Spread != "" || held.MLX() || held.RemoteHost() != "" {
			continue
		}
		m := e.modelOf(*held)
		listed[m.digest], listed[m.key] = true, true
		loaded, _ := m.loadedIn(t)
		if firstLook && !stopped {
			e.adopt(m, loaded, *held, now)
		}
		e.followModel(m, t, now)
		m.noteDefault(*held)
		if e.config.Enabled && m.trained > 0 {
			held.Context = cmp.Or(m.LastDefault, held.Context)
			held.MaxContext = window.Decide(e.factsOf(m, t, *held, now), window.Need{}, now).Largest
			m.promise(held.MaxContext, now)
		}
	}
	if t.Engine.Condition == cluster.EngineReady {
		maps.DeleteFunc(e.models, func(digest string, m *model) bool { return !listed[digest] && m.open == 0 })
		maps.DeleteFunc(e.runners, func(key string, r *runner) bool { return !listed[key] && r.open == 0 })
	}
}

func isStopped(t cluster.Target) bool {
	return t.Engine.Condition == cluster.EngineDown || t.Engine.Condition == cluster.EngineStarting
}

// hasOldRunner reports whether a model is loaded just as at the last look. Then a proxy has closed a connection, and not a restart.
func (e *Engines) hasOldRunner(t cluster.Target) bool {
	return slices.ContainsFunc(t.Loaded, func(l cluster.Loaded) bool { return e.uses[keyIn(t, l)].expiresAt.Equal(l.ExpiresAt) })
}

// forgetEngine comes when the engine has stopped or restarted. Its owner may have changed its settings.
func (e *Engines) forgetEngine() {
	e.keepAlive, e.capacity = serverKeepAlive{}, capacity{}
	for _, m := range e.models {
		m.forget()
		m.loadedAt = time.Time{} // the engine's list knows better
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

// noteDisplaced marks the models that have left since the last look, if a grown window may be the cause.
func (e *Engines) noteDisplaced(loaded map[string]use) {
	hasGrown := false
	for _, r := range e.runners {
		hasGrown = hasGrown || r.grown > 0 || r.changer != nil
	}
	for key, r := range e.runners {
		_, isLoaded := loaded[key]
		last, wasLoaded := e.uses[key]
		switch {
		case isLoaded:
			r.displaced = time.Time{}
		case wasLoaded && hasGrown && r.stoppedAt.Before(last.at):
			r.displaced = last.expiresAt
		}
	}
}

// noteNewcomer takes the models that are gone for evicted by a new one. They then lose their keep-alive with Ollama alone too.
func (e *Engines) noteNewcomer(t cluster.Target, newcomer string) {
	for key, r := range e.runners {
		if _, stays := r.loadedIn(t); !stays && key != newcomer {
			r.keepAlive = 0
		}
	}
}

// followMemory notes how much VRAM there is.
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
		e.vram.taken, e.vram.changedAt = taken, now
	}
	if fast := t.Machine().ForModels().Fast; fast.Total != e.vram.total || now.Sub(e.vram.changedAt) >= meterLag {
		e.vram.available, e.vram.total = min(fast.Free+taken, fast.Total), fast.Total
	}
}

// followModel reads the engine's list of loaded models, unless a request has just made that outdated.
func (e *Engines) followModel(m *model, t cluster.Target, now time.Time) {
	loaded, isLoaded := m.loadedIn(t)
	if isStopped(t) { // its list is its last one
		loaded, isLoaded = cluster.Loaded{}, false
	}
	if !isLoaded && m.open == 0 && now.Sub(m.usedAt) > forgetsAfter {
		m.forget()
	}
	if !isLoaded && m.absentAt.IsZero() {
		m.absentAt = now
	}
	m.Age(e.vram.available, now)
	if !isLoaded && now.After(m.expiresAt) {
		m.grown = 0
	}
	if loaded.ContextLength > 0 && loaded.ContextLength < m.grown {
		e.restoreKeepAlive(m, t, loaded, now)
		e.setBack(m, loaded.Name, now)
		m.loadedAt = time.Time{}
	}
	switch {
	case m.isChanging(now), m.changer != nil:
		if isLoaded && m.loads == 0 && loaded.ContextLength == m.Loaded {
			e.see(m, t, loaded, now)
			m.loadedAt = time.Time{} // the list has caught up
		}
	case isLoaded:
		m.Loaded = loaded.ContextLength
		e.see(m, t, loaded, now)
	case m.open > 0: // the engine loads it again for the calls that are on their way
	case m.Loaded > 0 && len(t.Loaded) == 0:
		m.Loaded = 0
		m.Samples = slices.DeleteFunc(m.Samples, window.Sample.Missed)
	default: // two models that take turns must not repeat their tries
		m.Loaded = 0
	}
}

// see records where the loaded model lies.
func (e *Engines) see(m *model, t cluster.Target, loaded cluster.Loaded, now time.Time) {
	m.usedAt, m.expiresAt = now, loaded.ExpiresAt
	m.absentAt = time.Time{}
	m.keepAlive = e.ownKeepAlive(t, loaded, now)
	if loaded.ContextLength == m.LastDefault {
		m.Default = m.LastDefault
	}
	s := window.Sample{Tokens: loaded.ContextLength, Size: loaded.Size, VRAM: loaded.VRAM, At: now}
	if loaded.VRAM < loaded.Size && (loaded.VRAM > 0 || t.Machine().Accelerated()) {
		s.Result = window.Spilled
	} else {
		m.Stranded = 0
	}
	if s.Tokens > 0 && s.Tokens != m.Stranded && !m.Has(s.Tokens, s.Result) {
		e.record(m, s)
	}
}

func (e *Engines) record(m *model, s window.Sample) {
	s.Available = e.vram.available
	m.Samples = window.Record(m.Samples, s)
}

// noteDefault takes the default window that the engine's status has for a name. If that changes, the engine has just shown it.
// That of a Modelfile needs no proof.
func (m *model) noteDefault(held cluster.Model) {
	name := cluster.CanonicalModel(held.Name)
	if held.Context > 0 && (held.Context != m.told[name] || held.Context == held.OwnContext) {
		m.Default, m.LastDefault = held.Context, held.Context
	}
	m.told[name] = held.Context
}

func (e *Engines) setDefault(m *model, tokens int) {
	if tokens > 0 && tokens != m.Default {
		m.Default, m.LastDefault = tokens, tokens
		e.deps.Changed()
	}
}

// promise notes a window that clients are told of.
func (m *model) promise(tokens int, now time.Time) {
	if tokens >= m.promised || now.Sub(m.promisedAt) > promiseLasts {
		m.promised, m.promisedAt = tokens, now
	}
}

// restoreKeepAlive comes after another program has reloaded a grown model. With Ollama alone, the model would have kept its
// keep-alive, unless that program has asked for another one. It may have asked for the usual one, so none is ever shortened.
func (e *Engines) restoreKeepAlive(m *model, t cluster.Target, loaded cluster.Loaded, now time.Time) {
	lasts := keepAliveAt(loaded, e.lastUse(t, loaded, now).at)
	isUsual := lasts == e.usualKeepAlive()
	wasStopped := !m.absentAt.IsZero() && now.Sub(m.absentAt) > 2*m.loadTook+viewLag // it was away for longer than a reload
	isShorter := lasts != forever && (m.keepAlive == forever || lasts < m.keepAlive)
	if isShorter && isUsual && !wasStopped {
		e.restoreLater(loss{Loaded: loaded, key: m.key, keepAlive: m.keepAlive, kind: lostKeepAlive})
	}
}

// setBack counts a reload by another program, and stops the growth if the two would take turns.
func (e *Engines) setBack(m *model, name string, now time.Time) {
	c := &m.contest
	if now.Sub(c.at) > setbacksWithin+c.pause {
		*c = contest{}
	}
	m.grown, c.setbacks, c.at = 0, c.setbacks+1, now
	if c.setbacks < maxSetbacks {
		return
	}
	c.pause = min(max(4*c.pause, firstPause), longestSilence)
	c.until = now.Add(c.pause)
	e.deps.Log.Warn("a program that uses Ollama directly keeps reloading a model, so its context window will not grow for a while: "+
		"point that program at OllamaMax", "model", name, "for", c.pause)
	e.deps.Changed()
}
