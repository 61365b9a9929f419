package sched

import (
	"testing"
	"time"
)

var start = time.Unix(1e9, 0)

// busy returns a scheduler in which request 1 runs on model a.
func busy(maxRunners int) *Scheduler {
	s := New(Config{KeepAlive: time.Second, MaxRunners: maxRunners}, start)
	load(s, Request{ID: 1, Model: "a"})
	return s
}

func load(s *Scheduler, req Request) {
	s.Arrive(req)
	s.FinishLoad()
}

func check(t *testing.T, s *Scheduler, want string) {
	t.Helper()
	if got := s.String(); got != want {
		t.Fatalf("got %s, want %s", got, want)
	}
}

func TestOnlyARequestForALoadedRunnerPassesThePendingLoad(t *testing.T) {
	s := busy(0)
	for i, model := range []string{"b", "c", "b", "a"} {
		s.Arrive(Request{ID: i + 2, Model: model})
	}
	s.FinishLoad()
	check(t, s, "[a/0/ keep=1s][b/0/ keep=1s](1 running a)(2 running b)(5 running a)(3 loading c/0/)(4 queued b/0/)")

	s.FailLoad()
	check(t, s, "[a/0/ keep=1s][b/0/ keep=1s](1 running a)(2 running b)(4 running b)(5 running a)")
}

func TestAKeepAliveThatReachesAMarkedRunnerDeadlocks(t *testing.T) {
	for _, pending := range []Request{{Model: "b"}, {Model: "a", Window: 8}, {Model: "a", Options: "cpu"}} {
		for keep, want := range map[*time.Duration]State{nil: Loading, new(time.Duration): Loading, new(time.Hour): Waiting} {
			s := busy(1)
			s.Arrive(pending)
			s.Arrive(Request{ID: 2, Model: "a", KeepAlive: keep})
			s.End(1)
			s.End(2)
			if s.State(0) != want || s.Deadlocked() != (want == Waiting) {
				t.Errorf("got %s, deadlocked: %t; want request 0 %s", s, s.Deadlocked(), want)
			}

			s.Advance(start.Add(time.Hour))
			if s.State(0) != Loading {
				t.Errorf("after the expiry: got %s, want request 0 loading", s)
			}
		}
	}
}

func TestAnyUnloadEndsADeadlock(t *testing.T) {
	s := busy(0)
	load(s, Request{ID: 2, Model: "b"})
	s.Arrive(Request{ID: 3, Model: "a", Window: 8})
	s.Arrive(Request{ID: 4, Model: "a", KeepAlive: new(-time.Second)})
	s.End(1)
	s.End(4)
	s.Unload("b")
	if got := s.WaitsFor(); got != "a" {
		t.Errorf("while b is busy, the load waits for %q, want a", got)
	}

	s.End(2)
	check(t, s, "(3 loading a/8/)")
}

func TestACancelledLoadKeepsWaitingAndEvicts(t *testing.T) {
	s := busy(1)
	s.Arrive(Request{ID: 2, Model: "b"})
	s.Arrive(Request{ID: 3, Model: "c"})
	s.End(2)
	s.End(3)

	clone := s.Clone()
	clone.End(1)
	check(t, clone, "")
	check(t, s, "[a/0/ keep=0s awaited](1 running a)(2 abandoned b/0/)")
}

func TestTheIdleRunnerWithTheShortestKeepAliveIsEvicted(t *testing.T) {
	s := busy(0)
	s.cfg.Fits = func(_ Request, loaded []Runner) bool { return len(loaded) < 3 }
	load(s, Request{ID: 2, Model: "b", KeepAlive: new(9 * time.Second)})
	s.End(2)
	s.Advance(start.Add(8 * time.Second))
	load(s, Request{ID: 3, Model: "c", KeepAlive: new(5 * time.Second)})
	s.End(3)

	s.Arrive(Request{ID: 4, Model: "d"})
	check(t, s, "[a/0/ keep=1s][b/0/ keep=9s expires=1s](1 running a)(4 loading d/0/)")
}

func TestTheListedExpiryMovesUntilTheRunnerHasBeenIdle(t *testing.T) {
	s := busy(0)
	for id := 1; id <= 2; id++ {
		s.Advance(start.Add(time.Duration(id) * time.Minute))
		if got, want := s.List()[0].ExpiresAt.Sub(start), 61*time.Second; got != want {
			t.Errorf("during request %d: got an expiry after %v, want %v", id, got, want)
		}
		s.End(id)
		s.Arrive(Request{ID: id + 1, Model: "a"})
	}
}
