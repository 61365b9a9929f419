package schedule

import (
	"errors"
	"sync"
	"testing"
	"testing/synctest"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

func TestALoadRequestTakesNoSlotAndNeverWaits(t *testing.T) {
	cold := slots(ready("b", "m"), 1)
	cold.Models[0].Size = 50 << 30 // more than a minute from disk
	s := scheduler(t, Default(), slots(loaded(ready("a", "m"), "m", 0), 1), cold)
	only := prompt(0)
	only.Loads = true
	busy := s.Try(prompt(1), nil)
	for range 3 {
		lease, err := s.Acquire(t.Context(), only, nil)
		if err != nil || lease.Node.ID != "a" {
			t.Fatalf("%+v %v: the prompt that follows will go where the model is loaded", lease, err)
		}
	}
	busy.Done(cluster.Outcome{})
	if lease := s.Try(prompt(1), nil); lease == nil || lease.Node.ID != "a" {
		t.Error("a load request took a slot")
	}
}

func TestASecondAttemptNeedsALoadedModelAndAFreeSlot(t *testing.T) {
	s := scheduler(t, Default(), slots(loaded(ready("a", "m"), "m", 4096), 1), slots(loaded(ready("b", "m"), "m", 4096), 1), slots(ready("cold", "m"), 1))
	besides := prompt(1)
	besides.Purpose = cluster.ForHedge
	first := s.Try(prompt(1), nil)
	second := s.Try(besides, mains(first.Node.ID))
	if second == nil || second.Node.ID == "cold" {
		t.Fatalf("%+v", second)
	}
	if lease := s.Try(besides, mains(first.Node.ID)); lease != nil {
		t.Errorf("%s has no free slot, or must load the model", lease.Node.ID)
	}
	second.Done(cluster.Outcome{})
	besides.NumCtx = 8192
	if lease := s.Try(besides, nil); lease != nil {
		t.Errorf("%s would have to reload the model", lease.Node.ID)
	}
}

func TestShedRefusesTheCallerThatHoldsMostMemory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := scheduler(t, Default(), oneSlot())
		busy := s.Try(prompt(1), nil)
		refused := map[string]int{}
		var mu sync.Mutex
		var waiting sync.WaitGroup
		for i, held := range []int64{100, 100, 150} {
			caller := []string{"many", "many", "one"}[i]
			waiting.Go(func() {
				r := from(caller, i)
				r.Held = held
				lease, err := s.Acquire(t.Context(), r, nil)
				if _, ok := errors.AsType[*cluster.NoRoomError](err); ok {
					mu.Lock()
					refused[r.ID]++
					mu.Unlock()
					return
				}
				lease.Done(cluster.Outcome{})
			})
			synctest.Wait()
		}
		if s.Shed("many", 10) || s.Shed("new", 200) {
			t.Error("a request was refused for a caller that holds more memory")
		}
		if !s.Shed("new", 50) {
			t.Error("the caller that holds most memory was not refused")
		}
		synctest.Wait()
		if len(refused) != 1 || refused["many1"] != 1 {
			t.Errorf("refused %v, not the newest request of the caller that holds most memory", refused)
		}
		busy.Done(cluster.Outcome{})
		waiting.Wait()
		if s.Shed("new", 1) {
			t.Error("refused a request although none waits")
		}
	})
}
