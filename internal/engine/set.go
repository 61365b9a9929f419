package engine

import (
	"context"
	"errors"
	"net"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// Set is this node's engines by name. The main engine has the name "". The others come and go while the node runs.
// A Set is safe for concurrent use, and a request takes no lock.
type Set struct {
	main    *Engine
	split   Split
	deps    Deps
	members atomic.Pointer[members]
	changed chan struct{} // has a value when Run must start members

	mu            sync.Mutex // guards the following, and is held to replace members
	listed, added []Other    // by the settings, and by commands
	unreadable    string     // why AddedFile is not used; "" if it is
	problems      []string   // see Problems
}

// ErrUnknown is the error for a name that no engine of this node has.
var ErrUnknown = errors.New("this node has no such engine")

// OpenSet returns the engines of the settings, and those that users have added. Run must be called to connect to them.
// Only the main engine calls deps.Answered, and only fallback providers call deps.OtherCluster.
func OpenSet(main Config, listed []Other, deps Deps) (*Set, error) {
	if err := ValidateOthers(main, listed); err != nil {
		return nil, err
	}
	s := &Set{split: noSplit{}, deps: deps, changed: make(chan struct{}, 1)}
	deps.Held, deps.OtherCluster = readHeld(deps.DataDir, deps.Log), nil
	var err error
	if s.main, err = New(main, deps); err != nil {
		return nil, err
	}
	s.members.Store(&members{})
	s.listed = listed
	s.readAdded()
	s.apply()
	return s, nil
}

// Configure puts the settings' engines into effect. ValidateOthers must have accepted them. An engine whose entry has
// changed or gone still finishes its running responses.
func (s *Set) Configure(listed []Other) {
	s.mu.Lock()
	s.listed = listed
	s.apply()
	s.mu.Unlock()
	s.deps.Changed()
}

// Main returns the main engine, never nil. On a node without an engine, it is a placeholder that serves nothing.
func (s *Set) Main() *Engine { return s.main }

// find returns the engine of that name, or nil.
func (s *Set) find(name string) *Engine {
	if name == "" {
		return s.main
	}
	for _, m := range s.members.Load().serving {
		if m.entry.Name == name {
			return m.Engine
		}
	}
	return nil
}

// RoundTrip sends a client's request to the engine whose name is the host of its URL. See Engine.RoundTrip.
func (s *Set) RoundTrip(r *http.Request) (*http.Response, error) {
	e := s.find(r.URL.Host)
	if e == nil { // it has just been removed
		return nil, &net.OpError{Op: "dial", Net: "tcp", Err: ErrUnknown}
	}
	if e == s.main {
		s.split.Prepare(r)
		return s.splitOr(e, r)
	}
	return e.RoundTrip(r)
}

// Busy returns the number of requests that need a slot of the engine now.
func (s *Set) Busy(name string) int {
	e := s.find(name)
	switch {
	case e == nil:
		return 0
	case e == s.main:
		return e.Busy() + s.split.Busy()
	}
	return e.Busy()
}

// Stalled reports whether an engine has requests, but none of them is waiting for its bytes: their clients read slowly.
func (s *Set) Stalled(name string) bool {
	e := s.find(name)
	return e != nil && e.Busy() > 0 && e.awaited.Load() == 0
}

// AllBusy returns the number of requests that need a slot of any engine now, also of a removed one.
func (s *Set) AllBusy() int {
	busy := s.Busy("")
	for _, m := range s.members.Load().all {
		busy += m.Busy()
	}
	return busy
}

// BusyHere reports whether an engine on this machine generates or embeds now, or may do so.
func (s *Set) BusyHere() bool {
	works := func(m *member) bool { return m.Busy() > 0 && !m.onOtherMachine() }
	return s.Busy("") > 0 || slices.ContainsFunc(s.members.Load().all, works)
}

// UsedDirectly reports whether another program than this node is connected to an engine on this machine.
func (s *Set) UsedDirectly(ctx context.Context) (bool, error) {
	used, err := s.main.UsedDirectly(ctx)
	for _, m := range s.members.Load().serving {
		if !used && err == nil && !m.onOtherMachine() {
			used, err = m.UsedDirectly(ctx)
		}
	}
	return used, err
}

// Idle reports whether no engine serves a client's request. An engine on another machine counts too, because its
// responses pass through this node.
func (s *Set) Idle() bool {
	serves := func(m *member) bool { return !m.Idle() }
	return s.main.Idle() && s.split.Idle() && !slices.ContainsFunc(s.members.Load().all, serves)
}

// Served returns a number that changes with each request of a client to any engine.
func (s *Set) Served() int64 {
	served := s.main.Served()
	for _, m := range s.members.Load().all {
		served += m.Served()
	}
	return served
}

// Refresh updates the status of an engine. See Engine.Refresh. With the main engine, it updates those that read its folder.
func (s *Set) Refresh(ctx context.Context, name string) {
	if e := s.find(name); e != nil {
		e.Refresh(ctx)
	}
	if name != "" {
		return
	}
	var asking sync.WaitGroup
	defer asking.Wait()
	for _, m := range s.members.Load().serving {
		if m.lagsBehind(s.main) {
			asking.Go(func() { m.Refresh(ctx) })
		}
	}
}

// lagsBehind reports whether the engine reads the main engine's folder, and lists other models than that one.
func (m *member) lagsBehind(main *Engine) bool {
	if m.ModelsDir() == "" || m.ModelsDir() != main.ModelsDir() {
		return false
	}
	own, sure := m.Stored()
	stored, mainSure := main.Stored()
	same := func(a, b cluster.Model) bool { return a.Name == b.Name && a.Digest == b.Digest }
	return sure && mainSure && !slices.EqualFunc(own, stored, same)
}

// RefreshAttached updates the status of all engines that the node does not start itself. They count as down until they are probed.
func (s *Set) RefreshAttached(ctx context.Context) {
	var asking sync.WaitGroup
	defer asking.Wait()
	if s.main.cfg.Command == "" {
		asking.Go(func() { s.main.Refresh(ctx) })
	}
	for _, m := range s.members.Load().serving {
		if m.entry.Command == "" {
			asking.Go(func() { m.Refresh(ctx) })
		}
	}
}

// MainState returns the state of the main engine, whose Engine is nil if the node has none. Its busy slots are 0: see Busy.
func (s *Set) MainState() cluster.EngineState {
	state := s.main.state()
	if !s.main.cfg.HasEngine() {
		state.Engine = nil
	}
	return state
}

// Others returns the states of the engines beside the main one, sorted by name. Their busy slots are 0: see OthersBusy.
func (s *Set) Others() []cluster.EngineState {
	var states []cluster.EngineState
	for _, m := range s.members.Load().serving {
		states = append(states, m.reportedState())
	}
	return states
}

// reportedState describes an engine beside the main one for the cluster.
func (m *member) reportedState() cluster.EngineState {
	state := m.state()
	state.Engine.Name = m.entry.Name
	state.Engine.Folder = false // the cluster puts models only into the main engine
	if m.entry.Fallback {
		m.entry.asFallback(&state)
	}
	return state
}

// OthersBusy returns the busy slots of the engines beside the main one, by name. Engines without any are missing.
func (s *Set) OthersBusy() map[string]int {
	var all map[string]int
	for _, m := range s.members.Load().serving {
		if busy := m.Busy(); busy > 0 {
			if all == nil {
				all = map[string]int{}
			}
			all[m.entry.Name] = busy
		}
	}
	return all
}

// state describes the engine for the cluster.
func (e *Engine) state() cluster.EngineState {
	status := e.Status()
	told := status.Engine
	told.Ours, told.Site = e.cfg.Command != "", e.site()
	return cluster.EngineState{Engine: &told, Models: status.Models, Loaded: status.Loaded, Slots: cluster.Slots{Total: e.Slots()}}
}
