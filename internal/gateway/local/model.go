package local

import (
	"cmp"
	"slices"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/window"
)

const (
	// viewLag is how long after a load the View may still show the model as it was.
	viewLag = 2 * time.Second
	// busyFor is how long after a response its model counts as busy.
	busyFor = time.Minute
	// pinnedFor is how far away the expiry of a pinned model is at least.
	pinnedFor = 30 * cluster.PerDay
)

// model is what is known of a model in the main engine. Its names share one process there, which is listed under the name that has
// loaded it. Engines.mu guards it.
type model struct {
	window.Facts // without what factsOf adds
	digest       string
	options      uint64 // of the last request; see cluster.Request.Runner
	usedAt       time.Time
	promisedAt   time.Time      // when Promised was last advertised or relied on
	defaults     map[string]int // for each of its names, as the engine's status last had it

	loads     int // requests that load the model, and have no response yet
	loadedAt  time.Time
	stoppedAt time.Time // when a request last unloaded it
	expiresAt time.Time
	grown     int // the window that the node has loaded; only another program replaces it unannounced
	contest   contest
	claim     claim

	open    int           // calls between decide and closeRound
	needers int           // running responses that need the loaded window
	changer *visit        // for which later calls wait
	changed chan struct{} // closed when open or changer changes; nil if nobody waits

	shown     *shown
	manifests map[int]string // the name for each window; "" if the engine does not take it
}

// modelOf returns what is known of a replica. The caller holds the lock.
func (e *Engines) modelOf(held cluster.Model) *model {
	m := e.models[held.Digest]
	if m == nil {
		m = &model{digest: held.Digest, defaults: map[string]int{}, manifests: map[int]string{}}
		m.LastDefault = held.Context
		e.models[held.Digest] = m
	}
	name := cluster.CanonicalModel(held.Name)
	if _, known := m.defaults[name]; !known {
		m.defaults[name] = held.Context
	}
	if m.Trained == 0 {
		m.Trained = held.Trained()
	}
	return m
}

// factsOf returns all that window.Decide needs. The caller holds the lock.
func (e *Engines) factsOf(m *model, t cluster.Target, held cluster.Model, now time.Time) window.Facts {
	f := m.Facts
	f.Setting, f.Cost = e.config.MaxFor(held), window.CostOf(held, t.Slots.Total)
	f.Contested = now.Before(m.contest.until)
	if m.needers > 0 {
		f.NeededAt = now
	}
	machine := t.Machine()
	f.Memory = window.Memory{GPU: machine.Accelerated(), All: cmp.Or(machine.ForModels().All, machine.Memory)}
	if f.Memory.GPU {
		f.Memory.VRAM = e.vram.available
	}
	own, _ := m.loadedIn(t)
	for _, l := range t.Loaded {
		size := max(l.Size, 1) // it counts even if its size is unknown
		if f.Memory.GPU && l.Size > 0 {
			size = l.VRAM
		}
		switch {
		case l.Name != own.Name && isPinned(l, now):
			f.Memory.Pinned += size
		case l.Name != own.Name && e.isBusy(l, now):
			f.Memory.Busy += size
		}
		f.Memory.All.Free = min(f.Memory.All.Free+l.Size, f.Memory.All.Total)
	}
	return f
}

// loadedIn returns the model from the engine's list of loaded models.
func (m *model) loadedIn(t cluster.Target) (cluster.Loaded, bool) {
	for _, l := range t.Loaded {
		name := cluster.CanonicalModel(l.Name)
		if _, named := m.defaults[name]; !named {
			continue
		}
		if held, _ := t.Model(name); held.Digest == m.digest { // the name may stand for another model by now
			return l, true
		}
	}
	return cluster.Loaded{}, false
}

// useOptions notes the options of a request. With other ones the engine reloads the model, which may then lie elsewhere.
func (m *model) useOptions(options uint64) {
	if options != m.options {
		m.options, m.Loaded = options, 0
		m.unload(time.Now())
		m.forgetSamples()
	}
}

// forgetSamples keeps only the windows that have done harm.
func (m *model) forgetSamples() {
	m.Samples = slices.DeleteFunc(m.Samples, func(s window.Sample) bool { return s.Result == window.Fitted || s.Missed() })
}

// unload notes that the model leaves the engine's memory. What did not fit may do so at its next load.
func (m *model) unload(now time.Time) {
	if m.open == 0 { // otherwise a call that is on its way may load it again
		m.Loaded = 0
	}
	m.grown, m.loadedAt, m.stoppedAt = 0, now, now
	m.Samples = slices.DeleteFunc(m.Samples, window.Sample.Missed)
}

// gone notes that the model has left the engine's memory, before the View shows that.
func (m *model) gone(now time.Time) { m.Loaded, m.grown, m.loadedAt = 0, 0, now }

func (m *model) beginLoad(plan window.Plan) {
	m.loads++
	m.Loaded, m.NeededAt = plan.Tokens, time.Time{}
	if plan.Why == window.GoesBack {
		m.GaveUpAt = time.Now()
	}
	if plan.Tokens < m.grown {
		m.grown = 0
	}
}

func (m *model) endLoad(loaded bool, now time.Time) {
	m.loads--
	m.loadedAt = now
	if !loaded { // the engine's list knows better
		m.Loaded, m.loadedAt = 0, time.Time{}
	}
}

// isChanging reports whether a request has made the View outdated.
func (m *model) isChanging(now time.Time) bool { return m.loads > 0 || now.Sub(m.loadedAt) < viewLag }

func (e *Engines) isBusy(l cluster.Loaded, now time.Time) bool {
	last := e.uses[l.Name]
	return e.deps.Busy() > 0 || !last.expiresAt.Equal(l.ExpiresAt) || now.Sub(last.at) < busyFor
}

func isPinned(l cluster.Loaded, now time.Time) bool { return l.ExpiresAt.Sub(now) > pinnedFor }

// isLeaving reports whether the engine unloads a model as soon as it is idle.
func isLeaving(l cluster.Loaded, now time.Time) bool { return l.ExpiresAt.Sub(now) < viewLag }

// KeepAliveOf returns what a model would lose with a reload: negative for ever, and 0 if that is no more than usual.
func KeepAliveOf(l cluster.Loaded, now time.Time) time.Duration {
	const usual = 5 * time.Minute
	switch left := l.ExpiresAt.Sub(now); {
	case left > pinnedFor:
		return -1
	case left > usual:
		return left
	}
	return 0
}
