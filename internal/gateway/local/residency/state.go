// Package residency owns what a node knows of the models in its Ollama's memory: which are loaded, who uses them and who waits. It is a
// state machine without a lock, a clock or I/O. Package local passes it Events, and carries out the Actions that it returns.
//
// A runner is Ollama's process for a loaded model. A call that needs another context window or other options makes Ollama replace the
// runner, which is a reload. A model is pinned if a request has asked to keep it loaded for ever.
//
// To evict or reload a busy runner, Ollama sets its keep-alive to 0, and loads nothing else until it is gone. If a request with
// keep_alive reaches that runner meanwhile, Ollama waits for ever (ollama/ollama#17408). Two rules avoid that:
//
//   - A reload waits here, and not inside Ollama (order.go).
//   - A call to a busy runner goes without its keep_alive, which is set once the runner is idle and no other model is
//     loading (keepalive.go).
//
// restore.go sets such keep-alives, and loads the pinned models that the cluster has evicted. list.go follows /api/ps, and ownership.go
// tells the cluster's models from those of the machine's owner.
package residency

import (
	"slices"
	"time"
)

const (
	// IdleLag is how long after a response Ollama may still count its runner as busy.
	IdleLag = 250 * time.Millisecond
	// IdleTimeout is how long the node waits for a runner to become idle. Responses that always overlap never leave it idle.
	IdleTimeout = 5 * time.Minute
	// tickInterval is how often a Tick is asked for while anything is pending.
	tickInterval = IdleLag / 2
)

// State is what is known of one Ollama. The zero value is ready for use.
type State struct {
	runners  []*runner
	arrivals int // the number of calls so far
	calls    int // the number of those that have not ended

	changes int  // the number of loads and unloads that have ended
	listed  int  // the number of those that the latest list shows
	hasList bool // Ollama has listed its models since the node's start

	newRunnerAt time.Time // when a model was last loaded that had no runner
	endedAt     time.Time // when the last call ended
	server      server

	tickIsDue bool     // a WakeAt has not been answered yet
	actions   []Action // the result of the running Step
}

// Step applies an event, and returns what to do.
func (s *State) Step(now time.Time, e Event) []Action {
	s.actions = nil
	e.apply(s, now)

	if !s.tickIsDue && slices.ContainsFunc(s.runners, s.needsTick) {
		s.tickIsDue = true
		s.do(WakeAt{now.Add(tickInterval)})
	}
	return s.actions
}

func (s *State) do(a Action) { s.actions = append(s.actions, a) }

// needsTick reports whether something may have to be done for a runner even if no other event arrives.
func (s *State) needsTick(r *runner) bool {
	return r.firstIn(waiting) != nil || r.pending != nil || s.awaitsList(r)
}

// awaitsList reports whether the next list may tell something new about a runner's window.
func (s *State) awaitsList(r *runner) bool { return r.changed > s.listed || r.isRegrowing() }

// isRegrowing reports whether a call loads a grown window again. Another program may have replaced that window, and still be ahead of
// the call in Ollama's queue. The list then shows its runner only for the length of its response.
func (r *runner) isRegrowing() bool { return r.Grown > 0 && r.isLoading() }

func (Tick) apply(s *State, now time.Time) {
	s.tickIsDue = false
	s.do(Retry{})

	needsList := func(r *runner) bool { return s.awaitsList(r) || s.isDue(r, now) }
	if slices.ContainsFunc(s.runners, needsList) {
		s.do(List{})
	}
}

// With Ollama alone, no model outlasts a restart either, and the settings may have changed.
func (Restarted) apply(s *State, _ time.Time) {
	s.server = server{}
	for _, r := range s.runners {
		r.forgetKeepAlive()
		r.Grown = 0
	}
}
