package schedule

import (
	"math"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// bidOf returns the bid that a node makes for a request now.
func bidOf(s *Scheduler, id cluster.NodeID, r *cluster.Claim) bid {
	_, bids, _ := s.evaluate(r, nil, time.Now())
	return *quickest(bids, func(b *bid) bool { return b.Node.ID == id })
}

func TestRequestsThatWaitInsideAnEngineSlowNoOther(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := scheduler(t, Default(), running(withGPU("pc", 24e9), 10e9))
		responseOn(t, s, "pc", 10*time.Millisecond)
		first, second := s.Try(prompt(400), nil), s.Try(prompt(400), nil)
		if got := bidOf(s, "pc", prompt(400)).generation; math.Abs(got-1) > 0.01 {
			t.Errorf("got an estimate of %.2f s behind two requests for one slot, want the 1 s of a request alone", got)
		}

		for _, lease := range []*cluster.Lease{first, second} {
			time.Sleep(time.Second)
			lease.Done(cluster.Outcome{Result: cluster.Answered, First: time.Millisecond, OutputTokens: 100, Eval: time.Second})
		}
		if got := statsOn(s, "pc", "m:latest").tokenGap; math.Abs(got-0.01) > 0.0001 {
			t.Errorf("got %.4f s for a token after both responses, want 0.01 s", got)
		}
	})
}

func TestAnUnmeasuredEngineGetsNoTrialBesideAMeasuredOne(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := scheduler(t, Default(), running(withGPU("pc", 24e9), 10e9), running(withGPU("new", 24e9), 10e9))
		responseOn(t, s, "pc", 10*time.Millisecond)
		for range 6 {
			s.Try(prompt(400), nil)
		}

		if got := statsOn(s, "new", "m:latest").busy; got != 1 {
			t.Errorf("got %d requests on the unmeasured engine, want 1", got)
		}
	})
}

// twoModelPC returns a node that has m loaded, and too little VRAM for the model other beside it.
func twoModelPC(id cluster.NodeID) *cluster.Node {
	n := running(withGPU(id, 12e9), 10e9)
	n.Models = []cluster.Model{{Name: "m", Size: 9e9, Slots: 1}, {Name: "other", Size: 9e9, Slots: 1}}
	return n
}

func TestALoadWaitsForTheRequestsOfTheModelThatItEvicts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := scheduler(t, Default(), twoModelPC("pc"))
		responseOn(t, s, "pc", 100*time.Millisecond)
		idle := bidOf(s, "pc", named("other")).load

		s.Try(prompt(400), nil)
		if got := bidOf(s, "pc", named("other")).load - idle; math.Abs(got-10) > 0.1 {
			t.Errorf("got %.1f s more for the load beside a running response, want that response's 10 s", got)
		}
	})
}

func TestAnEvictionOnOneEngineProtectsTheModelsInUseOnAll(t *testing.T) {
	for limit, wantWait := range map[int64]bool{0: false, 17e9: true} {
		synctest.Test(t, func(t *testing.T) {
			s := scheduler(t, Default(), twoModelPC("a"), twoModelPC("b"))
			s.engineState(cluster.EngineID{Node: "a"}).memoryLimit = limit
			s.Try(prompt(400), mains("a"))

			if got := bidOf(s, "b", named("other")).blocked > 0; got != wantWait {
				t.Errorf("a limit of %d bytes on a: the load on b waits for the busy model: got %t, want %t", limit, got, wantWait)
			}
		})
	}
}
