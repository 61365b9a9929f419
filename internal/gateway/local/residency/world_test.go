package residency

import (
	"fmt"
	"slices"
	"time"

	"github.com/ollamamax/ollamamax/internal/engine/enginetest/sched"
)

var epoch = time.Unix(1e9, 0)

func indexOf(model string) int { return int(model[0] - 'a') }

// room says which models fit into memory together.
type room int

const (
	forOne room = iota
	forTwoSmall
	forTwo
)

func (r room) String() string {
	return [...]string{"room for one model", "room for two models unless one has grown", "room for two models"}[r]
}

func (r room) newOllama(now time.Time) *sched.Scheduler {
	fits := func(req sched.Request, loaded []sched.Runner) bool {
		return r == forTwo || (r == forTwoSmall && max(req.Window, loaded[0].Window) < largeWindow)
	}
	return sched.New(sched.Config{KeepAlive: DefaultKeepAlive, Fits: fits}, now)
}

// world is a node with its Ollama. Requests reach Ollama in the order in which they are sent, and no other program uses it.
type world struct {
	scope
	room   room
	now    time.Time
	state  State
	ollama *sched.Scheduler

	visits     []visit // in the order of arrival
	requests   []request
	lastID     int
	listed     [2]int  // the windows in the node's last list
	lateList   *Listed // has been read, and is on its way
	timerIsSet bool
	mustRetry  bool
	lastIsFast bool // waiting calls retry in reverse order

	expected [2]expectation
	fault    string
	order    *order
	hash     uint64
}

// beginnings returns a world for each room, with and without a pin.
func beginnings(sc scope) (worlds []*world) {
	for _, r := range []room{forOne, forTwoSmall, forTwo} {
		empty := &world{scope: sc, room: r, now: epoch, ollama: r.newOllama(epoch), order: &order{last: move{verb: r.String()}}}
		empty.step(KeepAliveSeen{DefaultKeepAlive})
		empty.refresh()

		pinned := empty.clone()
		pinned.play(move{verb: arrives, model: "a", kind: pinning})
		for _, verb := range []string{loadEnds, ends, timePasses} {
			pinned.play(move{verb: verb})
		}
		pinned.scope = sc
		pinned.order = &order{empty.order, move{verb: "a is pinned"}}
		worlds = append(worlds, empty, pinned)
	}
	return worlds
}

// The verbs of the moves. Those from isCancelled on are upsets, and so is time that passes while Ollama works.
// To Ollama, a cancelled response is one that ends.
const (
	arrives     = "arrives"
	ends        = "ends"
	loadEnds    = "the load ends"
	timePasses  = "some seconds pass"
	releases    = "Ollama notices the end"
	listArrives = "the list arrives"

	isCancelled = "is cancelled"
	endsEarly   = "ends before Ollama notices"
	listIsRead  = "a list is read"
	restarts    = "Ollama restarts"
	reverses    = "waiting calls retry in reverse order from now on"
)

type move struct {
	verb    string
	model   string
	kind    *kind
	visit   int
	isUpset bool
}

func (m move) String() string {
	if m.kind == nil {
		return m.verb
	}
	return fmt.Sprintf("%s (%s) %s", m.model, m.kind.name, m.verb)
}

// moves returns all that can happen next.
func (w *world) moves() []move {
	moves := make([]move, 0, 8)
	offer := func(isPossible bool, m move) {
		if isPossible && (!m.isUpset || w.upsets > 0) {
			moves = append(moves, m)
		}
	}

	for _, k := range w.kinds {
		offer(w.calls > 0, move{verb: arrives, model: "a", kind: k})
		// The models are alike until one has been used.
		offer(w.calls > 0 && w.lastID > 0, move{verb: arrives, model: "b", kind: k})
	}

	isLagging := slices.ContainsFunc(w.requests, func(r request) bool { return r.isOver })
	waiters := 0
	for i, v := range w.visits {
		runs := w.ollama.State(v.request) == sched.Running
		offer(runs, move{ends, v.call.Key, v.kind, i, false})
		offer(runs, move{endsEarly, v.call.Key, v.kind, i, true})

		// The node reports a cancelled load only after a pause, which outlasts Ollama's lag.
		mayCancel := !runs && v.kind != &restoring
		if v.call.round.LoadsFirst && v.request != 0 {
			mayCancel = !isLagging
		}
		offer(mayCancel, move{isCancelled, v.call.Key, v.kind, i, true})
		if v.request == 0 {
			waiters++
		}
	}

	_, isLoading := w.ollama.Loading()
	offer(isLoading, move{verb: loadEnds})
	offer(isLagging, move{verb: releases})
	offer(!isLagging, move{verb: timePasses, isUpset: w.isWorking()})
	offer(w.lateList != nil, move{verb: listArrives})
	offer(w.lateList == nil, move{verb: listIsRead, isUpset: true})
	offer(waiters > 1 && !w.lastIsFast, move{verb: reverses, isUpset: true})
	offer(true, move{verb: restarts, isUpset: true})
	return moves
}

func (w *world) play(m move) {
	w.order = &order{w.order, m}
	w.advance(time.Microsecond)
	if m.isUpset {
		w.upsets--
	}

	switch m.verb {
	case arrives:
		w.calls--
		w.begin(m.model, m.kind)
	case ends:
		w.endRequest(w.visits[m.visit].request)
		w.endRound(m.visit)
	case endsEarly:
		w.request(w.visits[m.visit].request).isOver = true
		w.endRound(m.visit)
	case releases:
		w.endRequest(w.requests[slices.IndexFunc(w.requests, func(r request) bool { return r.isOver })].id)
	case isCancelled:
		w.expectCancellation(w.visits[m.visit])
		w.endRequest(w.visits[m.visit].request)
		w.abort(m.visit)
	case loadEnds:
		w.inOllama(w.ollama.FinishLoad)
	case timePasses:
		w.pause()
	case listIsRead:
		w.lateList = new(w.readList())
	case listArrives:
		w.deliverLateList()
	case reverses:
		w.lastIsFast = true
	case restarts:
		w.restart()
	}
	w.react()
}

func (w *world) advance(d time.Duration) {
	w.now = w.now.Add(d)
	w.ollama.Advance(w.now)
}

// pause outlasts all lags, so that any event was either just now or long ago. No keep-alive runs out in an order.
func (w *world) pause() {
	w.deliverLateList()
	for _, d := range []time.Duration{IdleLag, returnsWithin} {
		w.advance(d)
		w.tick()
		w.react()
	}
	w.refresh()
	w.advance(firstDrain)
	w.refresh()
}

func (w *world) restart() {
	w.deliverLateList()
	w.ollama = w.room.newOllama(w.now)
	w.requests = nil
	w.expected = [2]expectation{}

	for i, v := range slices.Backward(w.visits) {
		if v.request != 0 {
			w.abort(i)
		}
	}
	w.step(Restarted{})
	w.refresh()
}

// isWorking reports whether Ollama has a load or a response that will end by itself.
func (w *world) isWorking() bool {
	_, isLoading := w.ollama.Loading()
	return isLoading || slices.ContainsFunc(w.requests, func(r request) bool { return r.runs })
}
