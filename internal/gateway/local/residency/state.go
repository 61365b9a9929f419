// Package residency owns what a node knows of the models in its Ollama's memory: which are loaded, who uses them, and how long they
// stay. It is a state machine without a lock, a clock or I/O. Package local passes it Events, and carries out the Actions that it returns.
//
// A runner is Ollama's process for a loaded model. A call that needs another context window or other options makes Ollama replace the
// runner, which is a reload. A model is pinned if a request has asked to keep it loaded for ever.
//
// list.go follows /api/ps, and ownership.go tells the cluster's models from those of the machine's owner. restore.go gives back a
// keep-alive or a pinned model that only the cluster has taken away.
package residency

import (
	"slices"
	"time"
)

const (
	// IdleLag is how long after a response Ollama may still count its runner as busy.
	IdleLag = 250 * time.Millisecond
	// tickInterval is how often a Tick is asked for while anything is pending.
	tickInterval = IdleLag / 2
)

// State is what is known of one Ollama. The zero value is ready for use.
type State struct {
	runners []*runner
	calls   int // the number of calls that have not ended

	changes int // the number of loads and unloads that have ended
	listed  int // the number of those that the latest list shows

	endedAt time.Time // when the last call ended
	server  server

	tickIsDue bool     // a WakeAt has not been answered yet
	actions   []Action // the result of the running Step
}

// Step applies an event, and returns what to do.
func (s *State) Step(now time.Time, e Event) []Action {
	s.actions = nil
	e.apply(s, now)

	needsTick := func(r *runner) bool { return r.hasWork() || s.awaitsList(r) }
	if !s.tickIsDue && slices.ContainsFunc(s.runners, needsTick) {
		s.tickIsDue = true
		s.do(WakeAt{now.Add(tickInterval)})
	}
	return s.actions
}

func (s *State) do(a Action) { s.actions = append(s.actions, a) }

// awaitsList reports whether the latest list is older than a runner's last load or unload.
func (s *State) awaitsList(r *runner) bool { return r.changed > s.listed }

func (Tick) apply(s *State, now time.Time) {
	s.tickIsDue = false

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
	}
}
