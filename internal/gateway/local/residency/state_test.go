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

func (s *script) tell(e Event) []Action { return s.Step(s.now, e) }

// list delivers a new list that has one model.
func (s *script) list(model string, keepAlive time.Duration) {
	s.tell(Listed{Entries: []Entry{entryOf(model, defaultWindow, s.now.Add(keepAlive))}, Changes: s.Changes()})
}

// serve runs a call from its arrival to its end.
func (s *script) serve(c *Call, round Round) {
	c.Model = c.Key
	for _, e := range []Event{Arrived{c, round}, Prompted{c}, Responded{c, true}, Ended{c}} {
		s.tell(e)
	}
}

// restores returns the keep-alive that the node sends once the engine is idle, or 0.
func (s *script) restores(mayLoad bool) time.Duration {
	s.now = s.now.Add(returnsWithin)
	for _, a := range s.tell(Checked{Began: s.now, MayLoad: mayLoad, Fits: func(string) bool { return true }}) {
		if load, ok := a.(Load); ok {
			return load.Call.KeepAlive
		}
	}
	return 0
}

func TestAnEvictedPinReturnsExceptAfterARestartAStopOrAReservation(t *testing.T) {
	for name, tc := range map[string]struct {
		meanwhile func(*script)
		want      time.Duration
	}{
		"nothing": {func(*script) {}, Forever},
		"restart": {func(s *script) { s.tell(Restarted{}) }, 0},
		"stop":    {func(s *script) { s.serve(&Call{Key: "a", KeepAlive: AtOnce, Stops: true}, Round{Unordered: true}) }, 0},
		"reservation": {func(s *script) {
			if got := s.restores(false); got != 0 {
				t.Errorf("got a load with the keep-alive %v on a reserved node, want none", got)
			}
		}, 0},
	} {
		s := &script{now: epoch}
		s.list("a", Forever)
		s.serve(&Call{Key: "b"}, Round{Window: defaultWindow, EvictionCause: ByDetour})
		s.list("b", DefaultKeepAlive)

		tc.meanwhile(s)
		s.list("b", DefaultKeepAlive)
		if got := s.restores(true); got != tc.want {
			t.Errorf("%s: got the keep-alive %v restored, want %v", name, got, tc.want)
		}
	}
}

func TestAHeldBackKeepAliveYieldsToAnotherProgramsLaterPin(t *testing.T) {
	for listed, want := range map[time.Duration]time.Duration{DefaultKeepAlive: time.Hour, Forever: 0} {
		s := &script{now: epoch}
		s.list("a", DefaultKeepAlive)
		running := &Call{Key: "a", Model: "a"}
		s.tell(Arrived{running, Round{Window: defaultWindow}})
		s.serve(&Call{Key: "a", KeepAlive: time.Hour}, Round{Window: defaultWindow})
		s.tell(Ended{running})

		s.now = s.now.Add(IdleLag)
		s.list("a", listed)
		if got := s.restores(true); got != want {
			t.Errorf("with %v in the list: got the keep-alive %v sent, want %v", listed, got, want)
		}
	}
}

func TestAnOutdatedListDoesNotChangeTheWindow(t *testing.T) {
	s := &script{now: epoch}
	outdated := Listed{Entries: []Entry{entryOf("a", defaultWindow, epoch.Add(time.Hour))}, Changes: s.Changes()}
	s.tell(outdated)
	s.serve(&Call{Key: "a"}, Round{Window: otherWindow, Reloads: true})

	s.tell(outdated)
	if got := s.Status("a", s.now).Window; got != otherWindow {
		t.Errorf("got the window %d after an outdated list, want %d", got, otherWindow)
	}
	s.list("a", time.Hour)
	if got := s.Status("a", s.now).Window; got != defaultWindow {
		t.Errorf("got the window %d after a new list, want %d", got, defaultWindow)
	}
}

// holdBackPin sends a call with keep_alive -1 right after another one.
func holdBackPin() *script {
	s := &script{now: epoch}
	s.list("a", DefaultKeepAlive)
	s.now = s.now.Add(time.Minute)
	s.serve(&Call{Key: "a"}, Round{Window: defaultWindow})
	s.serve(&Call{Key: "a", KeepAlive: Forever}, Round{Window: defaultWindow})
	return s
}

func TestAHeldBackKeepAliveWaitsForAnotherProgramsResponse(t *testing.T) {
	s := holdBackPin()
	if got := s.restores(true); got != 0 {
		t.Errorf("got the keep-alive %v sent before the expiry has moved, want none", got)
	}
	s.list("a", DefaultKeepAlive)
	if got := s.restores(true); got != Forever {
		t.Errorf("got the keep-alive %v sent to the idle runner, want the pin", got)
	}
}

func TestAnotherModelsLoadWaitsAMomentForAHeldBackKeepAlive(t *testing.T) {
	s := holdBackPin()
	other := Arrived{&Call{Key: "b", Model: "b"}, Round{Window: defaultWindow}}
	if s.tell(other); other.Call.stage != waiting {
		t.Error("got the load sent before Ollama knows of the pin, want it to wait")
	}
	s.now = s.now.Add(ListLag)
	if s.tell(other); other.Call.stage != active {
		t.Errorf("got a load that still waits after %v, want it sent", ListLag)
	}
}

func TestNoLoadGetsBetweenTheCountOfAPromptAndThatPrompt(t *testing.T) {
	s := &script{now: epoch}
	s.list("a", DefaultKeepAlive)
	counting := &Call{Key: "a", Model: "a"}
	s.tell(Arrived{counting, Round{Window: defaultWindow}})
	s.tell(Prepares{counting})

	other := Arrived{&Call{Key: "b", Model: "b"}, Round{Window: defaultWindow}}
	if s.tell(other); other.Call.stage != waiting {
		t.Error("got the load sent during the count, want it to wait")
	}
	s.tell(Prompted{counting})
	s.now = s.now.Add(arrivesWithin)
	if s.tell(other); other.Call.stage != active {
		t.Error("got a load that still waits after the prompt, want it sent")
	}
}

// OLLAMA_KEEP_ALIVE=-1 makes a new runner look as if another program had pinned it.
func TestAnUnknownServersKeepAliveDoesNotReplaceTheOneBeforeAReload(t *testing.T) {
	s := &script{now: epoch}
	s.tell(Listed{})
	s.serve(&Call{Key: "a", KeepAlive: time.Hour}, Round{Window: defaultWindow})
	s.list("a", time.Hour)

	s.now = s.now.Add(time.Minute)
	s.tell(Arrived{&Call{Key: "a", Model: "a"}, Round{Window: largeWindow, Reloads: true, LoadsFirst: true, Grows: true, ByNode: true}})
	s.list("a", Forever)
	if got := s.Status("a", s.now).PendingKeepAlive; got != time.Hour {
		t.Errorf("got the pending keep-alive %v, want an hour", got)
	}
}

// Ollama generates a few more tokens for a cancelled call, so a load that follows it may wait for a runner that seems idle.
func TestNoKeepAliveGoesToARunnerWhileAnotherModelLoads(t *testing.T) {
	s := holdBackPin()
	s.now = s.now.Add(ListLag)
	s.list("a", DefaultKeepAlive)
	load := &Call{Key: "b", Model: "b"}
	s.tell(Arrived{load, Round{Window: defaultWindow}})
	if got := s.restores(true); got != 0 {
		t.Errorf("got the keep-alive %v restored during the load, want none", got)
	}

	client := &Call{Key: "a", Model: "a", KeepAlive: time.Hour}
	if got := s.tell(Arrived{client, Round{Window: defaultWindow}}); got[0] != (Send{WithoutKeepAlive: true}) {
		t.Errorf("got %+v during the load, want the call sent without its keep_alive", got[0])
	}
	s.tell(Ended{client})

	s.tell(Responded{load, true})
	s.list("a", DefaultKeepAlive)
	if got := s.restores(true); got != time.Hour {
		t.Errorf("got the keep-alive %v restored after the load, want an hour", got)
	}
}

func TestALoadTakesFromItsFirstCallToItsFirstSign(t *testing.T) {
	const load = 40 * time.Second
	for name, tc := range map[string]struct {
		secondArrives time.Duration
		listedFirst   bool
	}{
		"the list follows the first response":  {},
		"the list precedes the first response": {listedFirst: true},
		"a call arrives during the load":       {secondArrives: 30 * time.Second},
	} {
		s := &script{now: epoch}
		s.tell(Listed{Changes: s.Changes()})
		first, second := &Call{Key: "a", Model: "a"}, &Call{Key: "a", Model: "a"}
		round := Round{Unordered: true, MayReload: true}
		s.tell(Arrived{first, round})
		s.now = epoch.Add(tc.secondArrives)
		s.tell(Arrived{second, round})

		s.now = epoch.Add(load)
		if tc.listedFirst {
			s.list("a", DefaultKeepAlive)
		}
		s.tell(Responded{first, true})
		s.tell(Ended{first})
		s.list("a", DefaultKeepAlive)

		if got := s.Status("a", s.now).LoadTime; got != load {
			t.Errorf("%s: got a load time of %v, want %v", name, got, load)
		}
	}
}
