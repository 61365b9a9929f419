package residency

import (
	"testing"
	"time"
)

// script is a State with a clock.
type script struct {
	State
	now time.Time
}

func newScript() *script { return &script{now: time.Unix(1e9, 0)} }

func (s *script) tell(e Event) []Action { return s.Step(s.now, e) }

func (s *script) entry(model string, window int, keepAlive time.Duration) Entry {
	return Entry{Key: model, Name: model, ContextLength: window, ExpiresAt: s.now.Add(keepAlive)}
}

func (s *script) listAll(entries ...Entry) { s.tell(Listed{Entries: entries, Changes: s.Changes()}) }

// list delivers a new list that has one model.
func (s *script) list(model string, keepAlive time.Duration) {
	s.listAll(s.entry(model, 4096, keepAlive))
}

// serve runs a call from its arrival to its end.
func (s *script) serve(c *Call) Send {
	c.Model = c.Key
	send := s.tell(Arrived{c})[0].(Send)
	s.tell(Responded{c})
	s.tell(Ended{c})
	return send
}

// restores returns the call that the node sends once the engine is idle, or the zero value.
func (s *script) restores(mayLoad bool) Call {
	s.now = s.now.Add(returnsWithin)
	for _, a := range s.tell(Checked{Began: s.now, MayLoad: mayLoad}) {
		if load, ok := a.(Load); ok {
			return *load.Call
		}
	}
	return Call{}
}

func TestAPinOutlastsOnlyTheReloadThatSharingHasPutOff(t *testing.T) {
	for numCtx, want := range map[int]time.Duration{2048: Forever, 8192: 0} {
		s := newScript()
		s.list("a", DefaultKeepAlive)
		s.serve(&Call{Key: "a", KeepAlive: Forever, PutsOff: 2048})
		s.serve(&Call{Key: "a", NumCtx: numCtx, MayReload: true})

		if got := s.Status("a", s.now).PendingKeepAlive; got != want {
			t.Errorf("after a reload for %d tokens: got the pending keep-alive %v, want %v", numCtx, got, want)
		}
	}
}

func TestAPinThatADetourHasEvictedReturnsExceptAfterARestartAStopOrAReservation(t *testing.T) {
	for name, tc := range map[string]struct {
		isDetour  bool
		meanwhile func(*script)
		want      time.Duration
	}{
		"an ordinary request": {false, func(*script) {}, 0},
		"nothing":             {true, func(*script) {}, Forever},
		"restart":             {true, func(s *script) { s.tell(Restarted{}) }, 0},
		"stop":                {true, func(s *script) { s.serve(&Call{Key: "a", KeepAlive: AtOnce, Stops: true}) }, 0},
		"reservation": {true, func(s *script) {
			if got := s.restores(false).KeepAlive; got != 0 {
				t.Errorf("got a load with the keep-alive %v on a reserved node, want none", got)
			}
		}, 0},
	} {
		s := newScript()
		s.list("a", Forever)
		s.serve(&Call{Key: "b", IsDetour: tc.isDetour})
		s.list("b", DefaultKeepAlive)

		tc.meanwhile(s)
		s.list("b", DefaultKeepAlive)
		if got := s.restores(true).KeepAlive; got != tc.want {
			t.Errorf("%s: got the keep-alive %v restored, want %v", name, got, tc.want)
		}
	}
}

func TestARestoredPinNamesOnlyAWindowThatItsClientHasNamed(t *testing.T) {
	for _, numCtx := range []int{0, 4096} {
		s := newScript()
		s.serve(&Call{Key: "a", KeepAlive: Forever, NumCtx: numCtx})
		s.list("a", Forever)
		s.serve(&Call{Key: "b", IsDetour: true})
		s.list("b", DefaultKeepAlive)

		if got := s.restores(true); got.Key != "a" || got.NumCtx != numCtx {
			t.Errorf("got a load of %q with num_ctx %d, want a with %d", got.Key, got.NumCtx, numCtx)
		}
	}
}

func TestAKeepAliveGoesToABusyRunnerAsItCame(t *testing.T) {
	s := newScript()
	s.list("a", DefaultKeepAlive)
	s.tell(Arrived{&Call{Key: "a", Model: "a"}})
	s.tell(Arrived{&Call{Key: "b", Model: "b"}})

	if got := s.serve(&Call{Key: "a", KeepAlive: Forever}); got != (Send{}) {
		t.Errorf("got %+v, want the call sent unchanged", got)
	}
}

// reloadedByGuest returns a script in which a guest with a short keep_alive has just reloaded a pinned model.
func reloadedByGuest(t *testing.T) *script {
	s := newScript()
	s.list("a", Forever)
	s.now = s.now.Add(time.Minute)
	if got := s.serve(&Call{Key: "a", KeepAlive: time.Minute, MayReload: true, Guest: "guest"}); !got.WithoutKeepAlive {
		t.Errorf("got %+v, want the guest's keep_alive removed", got)
	}
	return s
}

func TestAPinReturnsAfterAGuestsReloadOnceTheRunnerIsIdle(t *testing.T) {
	s := reloadedByGuest(t)
	s.now = s.now.Add(IdleLag)
	s.list("a", DefaultKeepAlive)

	load := &Call{Key: "b", Model: "b"}
	s.tell(Arrived{load})
	if got := s.restores(true).KeepAlive; got != 0 {
		t.Errorf("got the keep-alive %v restored during another model's load, want none", got)
	}

	s.tell(Responded{load})
	if got := s.restores(true).KeepAlive; got != Forever {
		t.Errorf("got the keep-alive %v restored after the load, want the pin", got)
	}
}

func TestAPinDoesNotReturnAfterItsOwnerHasSentAnotherKeepAlive(t *testing.T) {
	s := reloadedByGuest(t)
	s.serve(&Call{Key: "a", KeepAlive: time.Hour})
	s.list("a", time.Hour)

	if got := s.restores(true).KeepAlive; got != 0 {
		t.Errorf("got the keep-alive %v restored, want none", got)
	}
}

func TestOnlyAModelThatAppearsBesideAnotherHadNeighbors(t *testing.T) {
	s := newScript()
	check := func(when string, wantA, wantB bool) {
		if a, b := s.Status("a", s.now).HadNeighbors, s.Status("b", s.now).HadNeighbors; a != wantA || b != wantB {
			t.Errorf("%s: got %t for a and %t for b, want %t and %t", when, a, b, wantA, wantB)
		}
	}

	s.list("a", time.Hour)
	s.listAll(s.entry("a", 4096, time.Hour), s.entry("b", 8192, time.Hour))
	check("after both loads", false, true)
	s.listAll(s.entry("b", 8192, time.Hour))
	check("after a has gone", false, true)
	s.listAll(s.entry("b", 32768, time.Hour))
	check("after a reload of b", false, false)
}

func TestAnotherCallsKeepAliveIsNotTakenForTheServers(t *testing.T) {
	for _, keepAlive := range []time.Duration{AtOnce, time.Hour, Forever} {
		s := newScript()
		s.tell(Arrived{&Call{Key: "a", Model: "a"}})
		s.serve(&Call{Key: "a", KeepAlive: keepAlive})
		s.tell(KeepAliveSeen{Key: "a", KeepAlive: keepAlive})

		if got := s.ServerKeepAlive(); got != 0 {
			t.Errorf("after a call with %v, got the server's keep-alive %v, want it unknown", keepAlive, got)
		}
	}
}
