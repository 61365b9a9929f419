package residency

import (
	"cmp"
	"slices"
	"time"

	"github.com/ollamamax/ollamamax/internal/engine/enginetest/sched"
)

// This file drives the State as package local does.

var restoring = kind{name: "the node's own call"}

// visit is a call that has not ended.
type visit struct {
	kind    *kind
	call    *Call
	request int // its ID in Ollama; 0 while it waits in the node
}

// request is what Ollama has received and not finished.
type request struct {
	id, model int
	round     Round
	keepAlive time.Duration // as sent
	asked     time.Duration // as the client has asked
	restores  bool          // it is the node's own call
	runs      bool
	isOver    bool // the node has seen its end
}

func (w *world) request(id int) *request {
	return &w.requests[slices.IndexFunc(w.requests, func(r request) bool { return r.id == id })]
}

// step applies an event, and returns the action that is left for the caller.
func (w *world) step(e Event) (answer Action) {
	if w.withoutNode {
		return nil
	}
	for _, action := range w.state.Step(w.now, e) {
		switch a := action.(type) {
		case Retry:
			w.mustRetry = true
		case WakeAt:
			w.timerIsSet = true
		case Load:
			w.checkLoad(a)
			w.visits = append(w.visits, visit{kind: &restoring, call: a.Call})
			w.submit(&w.visits[len(w.visits)-1], a.Round, a.Call.KeepAlive)
		case Send, AwaitIdle, List:
			answer = a
		}
	}
	return answer
}

func (w *world) begin(model string, k *kind) {
	c := &Call{Key: model, Model: model, KeepAlive: k.keepAlive, Stops: k.stops, ForCluster: true, IsUse: true}
	if !k.stops && w.state.NeedsList(model) {
		w.refresh()
	}
	w.visits = append(w.visits, visit{kind: k, call: c})
	w.arrive(&w.visits[len(w.visits)-1])
}

func (w *world) stop(c *Call) {
	if _, begins := w.step(Arrived{c, Round{Unordered: true}}).(Send); !begins && !w.withoutNode {
		return
	}
	w.expectStop(indexOf(c.Key))
	w.inOllama(func() { w.ollama.Unload(c.Key) })
	w.step(Responded{c, true})
	w.end(slices.IndexFunc(w.visits, func(v visit) bool { return v.call == c }))
}

func (w *world) arrive(v *visit) {
	if v.kind.stops {
		w.stop(v.call)
		return
	}

	keepAlive := v.kind.keepAlive
	if w.withoutNode {
		w.submit(v, Round{Window: v.kind.window}, keepAlive)
		return
	}

	round := w.plan(v)
	answer := w.step(Arrived{v.call, round})
	if answer == (AwaitIdle{}) {
		w.refresh()
		round = w.plan(v)
		round.AwaitsIdle = false
		answer = w.step(Arrived{v.call, round})
	}
	send, begins := answer.(Send)
	if !begins {
		return
	}

	if send.WithoutKeepAlive {
		keepAlive = 0
	}
	if round.LoadsFirst {
		w.refresh()
	} else {
		w.step(Prompted{v.call})
	}
	if round.LoadsFirst && send.StartsRunner {
		keepAlive = w.state.Status(v.call.Key, w.now).PendingKeepAlive
	}
	w.submit(v, round, keepAlive)
}

// plan chooses a round's window. A call without num_ctx shares one that has grown.
func (w *world) plan(v *visit) Round {
	status := w.state.Status(v.call.Key, w.now)
	listed := w.listed[indexOf(v.call.Key)]
	present := cmp.Or(status.Window, listed)
	if status.IsActive {
		present = cmp.Or(status.Window, defaultWindow)
	}

	r := Round{Window: v.kind.window, ClientWindow: defaultWindow}
	if r.Window == otherWindow {
		r.ClientWindow = otherWindow
	} else if present == largeWindow {
		r.Window = largeWindow
	}
	r.Reloads = present > 0 && present != r.Window
	r.MayReload = r.Window != status.Window
	r.Grows = r.Window == largeWindow
	r.LoadsFirst = r.Grows && present != largeWindow
	r.ByNode = r.Grows || (status.Grown > 0 && r.Window != otherWindow)
	r.AwaitsIdle = r.Reloads && r.Grows

	switch {
	case v.kind.isDetour:
		r.EvictionCause = ByDetour
	case r.Grows && (listed > 0 || w.room != forOne):
		r.EvictionCause = ByWindow
	case w.state.HasGrownModel():
		r.EvictionCause = ByGrownModel
	}
	return r
}

func (w *world) submit(v *visit, round Round, keepAlive time.Duration) {
	w.lastID++
	v.request = w.lastID
	r := request{id: v.request, model: indexOf(v.call.Key), round: round, keepAlive: keepAlive, asked: v.kind.keepAlive}
	r.restores = v.kind == &restoring
	r.round.Window = cmp.Or(round.Window, defaultWindow)
	w.expectRequest(v, &r)
	w.requests = append(w.requests, r)

	req := sched.Request{ID: r.id, Model: v.call.Key, Window: r.round.Window}
	if keepAlive != 0 {
		req.KeepAlive = new(max(keepAlive, 0))
	}
	w.inOllama(func() { w.ollama.Arrive(req) })
}

func (w *world) endRequest(id int) { w.inOllama(func() { w.ollama.End(id) }) }

// endRound follows a complete response.
func (w *world) endRound(i int) {
	v := &w.visits[i]
	w.step(Responded{v.call, true})
	if !v.call.round.LoadsFirst {
		w.end(i)
		return
	}

	v.request = 0
	w.refresh()
	w.step(Repeats{v.call})
	w.arrive(v)
}

func (w *world) abort(i int) {
	if v := w.visits[i]; v.request != 0 && v.call.round.LoadsFirst {
		w.step(Responded{v.call, false})
		w.refresh()
	}
	w.end(i)
}

func (w *world) end(i int) {
	w.step(Ended{w.visits[i].call})
	w.visits = slices.Delete(w.visits, i, i+1)
}

// react reports the responses that have begun, and lets the waiting calls arrive again.
func (w *world) react() {
	for {
		for _, v := range w.visits {
			streams := v.kind != &restoring && !v.call.round.LoadsFirst
			if streams && v.call.loads && w.request(v.request).runs {
				w.step(Responded{v.call, true})
			}
		}
		if !w.mustRetry {
			return
		}

		w.mustRetry = false
		waiting := slices.DeleteFunc(slices.Clone(w.visits), func(v visit) bool { return v.request != 0 })
		if w.lastIsFast {
			slices.Reverse(waiting)
		}
		for _, next := range waiting {
			w.arrive(&w.visits[slices.IndexFunc(w.visits, func(v visit) bool { return v.call == next.call })])
		}
	}
}

func (w *world) tick() {
	if !w.timerIsSet {
		return
	}
	w.timerIsSet = false
	if w.step(Tick{}) == (List{}) {
		w.refresh()
		w.step(Checked{Began: w.now, MayLoad: true, Fits: w.fits})
	}
}

func (w *world) fits(model string) bool {
	w.failIf(model == "", "got a restore without a model's name, want the name")
	return w.room != forOne || !slices.ContainsFunc(w.state.loaded(), w.state.isPinned)
}

func (w *world) readList() Listed {
	list := Listed{Changes: w.state.Changes()}
	for _, r := range w.ollama.List() {
		list.Entries = append(list.Entries, entryOf(r.Model, r.Window, r.ExpiresAt))
	}
	return list
}

func entryOf(model string, window int, expiresAt time.Time) Entry {
	return Entry{Key: model, Name: model, ContextLength: window, ExpiresAt: expiresAt}
}

// refresh delivers a new list. Lists do not overtake each other.
func (w *world) refresh() {
	w.deliverLateList()
	w.deliver(w.readList())
}

func (w *world) deliverLateList() {
	if w.lateList != nil {
		w.deliver(*w.lateList)
		w.lateList = nil
	}
}

func (w *world) deliver(list Listed) {
	w.listed = [2]int{}
	for _, entry := range list.Entries {
		w.listed[indexOf(entry.Key)] = entry.ContextLength
	}
	w.step(list)
}
