package local

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/window"
)

// This file remembers the usual windows; window/usual.go says how they are used. guess.go shrinks one that is in another model's way.
// The caller holds the lock, unless a function takes it itself.

const (
	// usualLasts is how long a window is remembered after the last prompt that has needed it.
	usualLasts = 7 * cluster.PerDay
	// noticesWakeWithin is how long after a suspend the engine may still look as it did before.
	noticesWakeWithin = time.Minute
)

// UsualWindow is the last window to which a model has grown for a prompt, and with which it is known to have fitted into VRAM.
type UsualWindow struct {
	Tokens   int       `json:"tokens"`
	VRAM     int64     `json:"vram"`      // the size of the machine's VRAM, which identifies its GPUs; 0 if that is unknown
	NeededAt time.Time `json:"needed_at"` // rounded down to the hour, because each change is saved
}

// usualWindows has the usual window of each runner key.
type usualWindows struct {
	byKey map[string]UsualWindow
	// guesses has the runners that were loaded with their usual window.
	guesses map[string]*guess
	// readyAt is when the engine was last seen running, and wasStopped says that it has stopped or restarted since.
	readyAt    time.Time
	wasStopped bool
}

func newUsualWindows() usualWindows {
	return usualWindows{byKey: map[string]UsualWindow{}, guesses: map[string]*guess{}}
}

// tokens returns a model's usual window on a machine, or 0.
func (u *usualWindows) tokens(m *model, machine *cluster.Machine) int {
	usual := u.byKey[m.key]
	isPossible := usual.Tokens > 0 && usual.Tokens <= m.trained
	if !isPossible || !hasOwnVRAM(machine) || usual.VRAM != machine.VRAM().Total {
		return 0
	}
	return usual.Tokens
}

// hasOwnVRAM reports whether a machine has a GPU on which a larger window takes none of the owner's RAM.
func hasOwnVRAM(machine *cluster.Machine) bool {
	isUnified := func(a cluster.Accelerator) bool { return a.Works() && a.Unified }
	return machine.Accelerated() && !slices.ContainsFunc(machine.Accelerators, isUnified)
}

func (u *usualWindows) forget(key string) {
	delete(u.byKey, key)
	delete(u.guesses, key)
}

// followUsual forgets the windows that are too old, and all of them if Ollama alone has been restarted. Its owner may then have changed
// the default window, so that is doubted too. A restart together with the node, or across a suspend, is only the machine's night.
func (e *Engines) followUsual(t cluster.Target, now time.Time) {
	u := &e.usual
	maps.DeleteFunc(u.byKey, func(_ string, usual UsualWindow) bool { return now.Sub(usual.NeededAt).Abs() >= usualLasts })

	if t.Engine.Condition != cluster.EngineReady {
		return
	}

	hasReturned := !u.readyAt.IsZero() && u.wasStopped
	if hasReturned && e.deps.WokeAt().Before(u.readyAt.Add(-noticesWakeWithin)) {
		clear(u.byKey)
		for _, m := range e.models {
			m.isDoubtful = true
		}
	}
	u.readyAt = now
	u.wasStopped = false
}

// readVRAMForUsual lets the usual window take only the VRAM that is free now. An idle node's last figure may be minutes old.
func (v *visit) readVRAMForUsual() {
	v.e.mu.Lock()
	mayTakeUsual := v.e.usual.tokens(v.model, v.target.Machine()) > 0 && !v.e.state.Status(v.model.key, time.Now()).MayBeLoaded
	v.e.mu.Unlock()
	if !mayTakeUsual {
		return
	}

	ctx, cancel := context.WithTimeout(v.ctx, patienceForALoad)
	defer cancel()
	v.e.deps.ReadVRAM(ctx)
	v.e.deps.Publish()
}

// noteUsual learns from a load that the node has made for the call.
func (v *visit) noteUsual(plan window.Plan, loaded cluster.Loaded, now time.Time) {
	machine := v.target.Machine()
	hasFitted := loaded.ContextLength == plan.Tokens && machine.FitOf(loaded) == cluster.Fitted
	hasGrown := plan.NumCtx > 0 && v.need.Freedom == window.MayGrow
	delete(v.e.usual.guesses, v.model.key)

	switch {
	case plan.Why == window.AsUsual && hasFitted:
		v.e.usual.guesses[v.model.key] = newGuess(v.model.key, v.held, loaded)
	case plan.Why == window.AsUsual:
		v.e.usual.forget(v.model.key)
	case hasGrown && hasFitted && hasOwnVRAM(machine):
		v.e.usual.byKey[v.model.key] = UsualWindow{Tokens: plan.Tokens, VRAM: machine.VRAM().Total, NeededAt: now.UTC().Truncate(time.Hour)}
	}
}

// renewUsual records what the call needs of the usual window, which keeps that from expiring or shrinking.
func (v *visit) renewUsual(now time.Time) {
	usual, exists := v.e.usual.byKey[v.model.key]
	if exists && v.need.Confirms(usual.Tokens, v.model.LastDefault) {
		usual.NeededAt = now.UTC().Truncate(time.Hour)
		v.e.usual.byKey[v.model.key] = usual
	}

	// The node's own calls name whatever window is loaded.
	if g := v.e.usual.guesses[v.model.key]; g != nil && !v.own {
		g.longest = max(g.longest, v.need.Prompt, v.need.NumCtx)
	}
}
