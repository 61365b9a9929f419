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

	s.End(3)
	check(t, s, "[a/0/ keep=1s][b/0/ keep=1s](1 running a)(2 running b)(4 running b)(5 running a)")
}

func TestARunnerThatMustMakeRoomTakesNoNewRequest(t *testing.T) {
	for _, pending := range []Request{{Model: "b"}, {Model: "a", Window: 8}, {Model: "a", Options: "cpu"}} {
		s := busy(1)
		s.Arrive(pending)
		s.Arrive(Request{ID: 2, Model: "a", KeepAlive: new(time.Hour)})
		s.End(1)
		if s.State(0) != Loading || s.State(2) != Queued {
			t.Errorf("got %s, want request 0 loading and request 2 queued", s)
		}
	}
}

func TestACancelledLoadLeavesTheRunnerToThoseBehindIt(t *testing.T) {
	s := busy(1)
	s.Arrive(Request{ID: 2, Model: "b"})
	s.Arrive(Request{ID: 3, Model: "a"})
	s.End(2)
	check(t, s, "[a/0/ keep=1s](1 running a)(3 running a)")
}

func TestARequestAfterAnUnloadWaitsForANewRunner(t *testing.T) {
	s := busy(0)
	s.Unload("a")
	s.Arrive(Request{ID: 2, Model: "a", KeepAlive: new(time.Hour)})
	s.End(1)
	check(t, s, "(2 loading a/0/ keep=1h0m0s)")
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

func TestTheListedExpiryOfABusyRunnerMovesWithTheClock(t *testing.T) {
	s := busy(0)
	s.End(1)
	s.Arrive(Request{ID: 2, Model: "a"})
	s.Advance(start.Add(time.Minute))
	if got, want := s.List()[0].ExpiresAt.Sub(start), 61*time.Second; got != want {
		t.Errorf("got an expiry after %v, want %v", got, want)
	}
}
