package schedule

import (
	"fmt"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/cluster/abilitytest"
	"github.com/ollamamax/ollamamax/internal/lib/testenv"
)

func TestAnEngineWithOneSlotIsNotFloodedBesideAnother(t *testing.T) {
	for _, a := range kindsOfResponses {
		t.Run(a.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				studio := loaded(ready("a", "m"), "m", 0)
				abilitytest.SetKind(studio.Engine, cluster.OpenAI)
				studio.Engine.Routes = []string{"/api/chat"}
				s := scheduler(t, Default(), studio, loaded(ready("b", "m"), "m", 0))
				engines := map[cluster.NodeID]*pool{}
				for _, id := range []cluster.NodeID{"a", "b"} {
					engines[id] = &pool{responses: a, slots: make(chan struct{}, 1)}
				}
				var all sync.WaitGroup
				for range 20 {
					all.Go(func() {
						lease, err := s.Acquire(t.Context(), prompt(100), nil)
						if err != nil {
							t.Error(err)
							return
						}
						engines[lease.Node.ID].serve(lease)
					})
				}
				all.Wait()
				if most := engines["a"].most.Load(); most > 2 {
					t.Errorf("%d of 20 requests were inside one engine, where the other one could not take them", most)
				}
			})
		})
	}
}

// Inside an engine, a request with a high priority or from another caller cannot overtake the others.
func TestASlowOllamaWithTwoSlotsGetsNoLongQueue(t *testing.T) {
	slow := []responses{
		{name: "long prompts", read: time.Minute, write: 5 * time.Second, timed: true},
		{name: "whole answers", read: time.Minute, write: 5 * time.Second, timed: true, whole: true},
	}
	inPool(t, onlyOllama, 2, slow, func(t *testing.T, e *pool, gateway *Scheduler) {
		if e.run(gateway, 40, 5*time.Minute); e.most.Load() > 6 {
			t.Errorf("%d requests were inside", e.most.Load())
		}
	})
}

func TestTwoEnginesWithManySlotsAreBothFilledSoon(t *testing.T) {
	testenv.Tier(t, "long")
	for _, a := range kindsOfResponses {
		t.Run(a.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var nodes []*cluster.Node
				for i := range 2 {
					n := loaded(ready(cluster.NodeID(fmt.Sprint(i)), "m"), "m", 0)
					abilitytest.SetKind(n.Engine, cluster.OpenAI)
					n.Engine.Routes = []string{"/api/chat"}
					nodes = append(nodes, n)
				}
				s := scheduler(t, Default(), nodes...)
				both := &pool{responses: a, slots: make(chan struct{}, 128), own: s}
				first, after := both.run(s, 128, 15*time.Second), both.run(s, 128, 3*(a.read+a.write))
				if minute := (first + 3*after) / 4; minute < 0.9 {
					t.Errorf("%.2f of the engines' time is used at first, and then %.2f", first, after)
				}
			})
		})
	}
}

func TestASlowFirstTokenIsNotTakenForAWait(t *testing.T) {
	slowReader := []responses{{name: "long prompts", read: 3 * time.Second, write: 200 * ms}}
	inPool(t, onlyOllama, 64, slowReader, func(t *testing.T, e *pool, gateway *Scheduler) {
		var first sync.WaitGroup
		first.Go(func() {
			lease, _ := e.own.Acquire(t.Context(), prompt(100), nil)
			time.Sleep(300 * ms)
			lease.Done(cluster.Outcome{Result: cluster.Answered})
		})
		time.Sleep(100 * ms) // so the first trial has an end before it, and no earlier response to compare with
		e.run(gateway, 64, 12*time.Second)
		first.Wait()
		if e.most.Load() < 64 {
			t.Errorf("at most %d requests were inside in four rounds", e.most.Load())
		}
	})
}

func TestTheResponsesAfterALoadRunSideBySide(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := scheduler(t, Default(), ready("a", "m"))
		answered := cluster.Outcome{Result: cluster.Answered, First: time.Second}
		cold, trial := s.Try(prompt(100), nil), s.Try(prompt(100), nil)
		time.Sleep(time.Second)
		trial.Done(answered)
		early := s.Try(prompt(100), nil)
		time.Sleep(30 * ms)
		cold.Done(answered)
		inside := 0
		for _, lease := range []*cluster.Lease{early, s.Try(prompt(100), nil), s.Try(prompt(100), nil)} {
			if lease != nil {
				inside++
			}
		}
		if inside != 2 {
			t.Errorf("%d requests are inside, want one and a probe", inside)
		}
	})
}

func TestNoTimerOutlivesTheLastRequest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := scheduler(t, Default(), with(loaded(ready("a", "m"), "m", 0), func(n *cluster.Node) {
			abilitytest.SetKind(n.Engine, cluster.OpenAI)
			n.Engine.Routes = []string{"/api/chat"}
		}))
		first, trial := s.Try(prompt(100), nil), s.Try(prompt(100), nil)
		first.Began()
		timers := slices.Clone(s.engineState(first.ID()).statsOf("m:latest").timers)
		if len(timers) != 2 {
			t.Fatalf("%d timers run, want one to rush and one to count", len(timers))
		}
		first.Done(cluster.Outcome{})
		trial.Done(cluster.Outcome{})
		if slices.ContainsFunc(timers, (*time.Timer).Stop) {
			t.Error("a timer still ran")
		}
	})
}
