package residency

import (
	"slices"
	"time"

	"github.com/ollamamax/ollamamax/internal/engine/enginetest/sched"
)

// clone returns an independent copy.
func (w *world) clone() *world {
	c := *w
	c.ollama = w.ollama.Clone()
	c.requests = slices.Clone(w.requests)
	c.visits = slices.Clone(w.visits)
	c.state.runners = slices.Clone(w.state.runners)
	for i, r := range w.state.runners {
		c.state.runners[i] = new(*r)
		c.state.runners[i].calls = nil
	}

	// An evictor may have lost its place in the State, and then never changes again.
	copyOf := func(r *runner) *runner {
		if i := slices.Index(w.state.runners, r); i >= 0 {
			return c.state.runners[i]
		}
		return r
	}
	copyDebt := func(d *pendingKeepAlive) *pendingKeepAlive {
		if d != nil {
			d = new(*d)
			d.evictor = copyOf(d.evictor)
		}
		return d
	}
	for _, r := range c.state.runners {
		r.pending = copyDebt(r.pending)
		r.atRisk = copyDebt(r.atRisk)
	}

	for i, v := range w.visits {
		call := new(*v.call)
		c.visits[i].call = call
		if r := copyOf(call.runner); r != nil {
			call.runner = r
			r.calls = append(r.calls, call)
			if r.reloader == v.call {
				r.reloader = call
			}
		}
	}
	return &c
}

// identity encodes what a world's future depends on, so a new field of the State that affects an action belongs here. Times and counters
// are reduced to the comparisons that are made with them. The calls' IDs are left out, and so is ownership, which matters only to guests.
type identity struct {
	*world
	bytes []byte
	first int // the model that is encoded first, so that mirror images are the same
}

func (id *identity) of(w *world) []byte {
	id.world = w
	id.bytes = id.bytes[:0]
	s := &w.state
	loaded := w.ollama.List()

	id.first = 0
	if len(s.runners) > 0 && s.runners[0].key == "b" {
		id.first = 1
		slices.Reverse(loaded)
	}

	id.add(int(w.room), w.listed[id.first], w.listed[1-id.first], s.server.mostLoaded, len(s.runners), len(loaded), len(w.requests))
	id.flags(w.timerIsSet, w.lastIsFast, w.lateList != nil, s.calls == 0 && id.isRecent(s.endedAt), s.server.keepAlive == 0)
	for _, e := range []expectation{w.expected[id.first], w.expected[1-id.first]} {
		id.durations(e.keepAlive)
		id.flags(e.isOwed, e.mayKeep, e.mayKeep && e.mayReturn)
	}
	for _, r := range loaded {
		id.add(id.first^indexOf(r.Model), r.Window, r.Users)
		id.durations(r.KeepAlive)
		id.flags(r.ExpiresAt.Equal(w.now.Add(r.KeepAlive)) && r.Users > 0)
		id.addExpiry(r.Model, r.ExpiresAt)
	}
	for _, r := range w.requests {
		id.addRequest(r)
	}
	for _, r := range s.runners {
		id.addRunner(r)
	}
	if w.lateList != nil {
		for _, entry := range w.lateList.Entries {
			id.add(id.first^indexOf(entry.Key), entry.ContextLength)
			id.addExpiry(entry.Key, entry.ExpiresAt)
		}
	}
	for _, v := range w.visits {
		if v.request == 0 {
			id.add(id.first ^ indexOf(v.call.Key))
		}
	}
	return id.bytes
}

func (id *identity) addExpiry(model string, at time.Time) {
	id.durations(max(at.Sub(id.now), 0))
	id.flags(slices.ContainsFunc(id.state.runners, func(r *runner) bool { return r.key == model && r.ExpiresAt.Equal(at) }))
}

func (id *identity) addRequest(r request) {
	if r.runs && !r.isOver {
		return
	}
	id.add(id.first^r.model, r.round.Window)
	id.durations(r.keepAlive, r.asked)
	id.flags(r.isOver, r.round.ByNode, r.owes(1-r.model, Forever), id.ollama.State(r.id) == sched.Abandoned)
}

func (id *identity) addRunner(r *runner) {
	id.add(id.first^indexOf(r.key), r.Window, r.Grown, min(r.clientWindow, r.Grown), len(r.calls))
	id.durations(r.KeepAlive, r.sent)
	if !r.isSettled(id.now) {
		id.durations(max(r.mostSent, 0))
	}
	id.flags(r.Model == "", r.isListed(), r.ExpiresAt.After(id.now), r.holdsWindow, r.mayBeRemainder, id.state.isGoneForGood(r, id.now))
	id.flags(id.isRecent(r.EndedAt), r.pending != nil && r.hasBeenIdle(), r.isSettled(id.now), r.changed > id.state.listed)
	id.flags(id.lateList != nil && r.changed > id.lateList.Changes)

	for _, d := range []*pendingKeepAlive{r.pending, r.atRisk} {
		id.flags(d != nil)
		if d != nil {
			id.add(d.Window, d.Grown, slices.Index(id.state.runners, d.evictor))
			id.durations(d.KeepAlive)
			id.flags(d.Model == "", d.onlyExtends, d.evictor == nil, d.cause == ByGrownModel, d.cause == ByWindow || d.cause == ByDetour)
		}
	}
	for _, v := range id.visits {
		if v.call.runner == r {
			id.addVisit(v)
		}
	}
}

func (id *identity) addVisit(v visit) {
	c := v.call
	awaitsPrompt := c.prepares && (c.promptedAt.IsZero() || id.isRecent(c.promptedAt))
	runs := v.request != 0 && id.request(v.request).runs
	id.flags(v.request == 0, runs, c.loads, awaitsPrompt, c.runner.reloader == c, c.round.LoadsFirst, v.kind == &restoring)

	// Once a prompt is sent, its kind no longer matters.
	if v.request != 0 && !c.round.LoadsFirst {
		return
	}
	id.add(v.kind.window, int(c.place.drainTime/firstDrain), int(max(c.place.drainEndsAt.Sub(id.now)+firstDrain-1, 0)/firstDrain))
	id.durations(v.kind.keepAlive)
	id.flags(v.kind.isDetour, c.round.Reloads, c.place.drainEndsAt.IsZero())
	for _, other := range c.runner.calls {
		id.flags(other.number < c.place.earlierBelow)
	}
}

func (id *identity) isRecent(t time.Time) bool { return t.After(id.now.Add(-IdleLag)) }

func (id *identity) add(values ...int) {
	for _, v := range values {
		id.bytes = append(id.bytes, byte(v))
	}
}

// durations adds which keep-alive each value is, or is left of.
func (id *identity) durations(values ...time.Duration) {
	for _, d := range values {
		class, _ := slices.BinarySearch([]time.Duration{AtOnce, 0, DefaultKeepAlive, time.Hour}, d)
		id.add(class)
	}
}

// flags adds up to eight values.
func (id *identity) flags(values ...bool) {
	bits := 0
	for i, isSet := range values {
		if isSet {
			bits |= 1 << i
		}
	}
	id.add(bits)
}
