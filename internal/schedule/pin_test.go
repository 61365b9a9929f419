package schedule

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// pcWithPin returns a node whose GPU holds a pinned model, and has no room for m beside it.
func pcWithPin(id cluster.NodeID) *cluster.Node {
	n := withGPU(id, 12e9)
	n.Room.Fast.Free = 4e9
	keepInVRAM(n, "voice", 2*keptForever)
	return n
}

// afterAnEviction returns a scheduler that knows the PC's memory limit, and that the PC loads m in 5 s and responds in 2.2 s.
func afterAnEviction(t *testing.T, pc, other *cluster.Node, otherGap float64) *Scheduler {
	s := scheduler(t, Default(), pc, other)
	s.Restore([]Speed{
		{Node: pc.ID, Model: "m:latest", Token: 0.02, Prefill: 0.002, Load: 5},
		{Node: other.ID, Model: "m:latest", Token: otherGap, Prefill: otherGap / 10, Load: 5},
	})
	s.engineState(pc.Main().ID()).memoryLimit = 12e9
	s.Explain(prompt(400)) // reads the View
	time.Sleep(keepAlive)
	return s
}

func TestAnIdlePinGivesWayOnlyToRequestsThatEnteredAtItsNode(t *testing.T) {
	for _, tc := range []struct {
		name     string
		pc, want cluster.NodeID
		preload  []string
		otherGap float64
	}{
		{name: "the entry node's pin", pc: "self", otherGap: 0.2, want: "self"},
		{name: "another node's pin", pc: "pc", otherGap: 0.2, want: "other"},
		{name: "a preload", pc: "self", preload: []string{"voice:latest"}, otherGap: 0.2, want: "other"},
		{name: "a gain that is not worth the pin's reload", pc: "self", otherGap: 0.05, want: "other"},
	} {
		synctest.Test(t, func(t *testing.T) {
			pc := pcWithPin(tc.pc)
			pc.Preload = tc.preload
			s := afterAnEviction(t, pc, withGPU("other", 12e9), tc.otherGap)

			lease, err := s.Acquire(t.Context(), prompt(400), nil)
			if err != nil {
				t.Fatal(err)
			}
			if lease.Node.ID != tc.want {
				t.Errorf("%s: the request went to %s, want %s", tc.name, lease.Node.ID, tc.want)
			}
		})
	}
}

func TestTheEntryNodesPinIsEvictedForASeriesOfFasterResponsesButNotForExploration(t *testing.T) {
	for otherGap, want := range map[time.Duration]bool{20 * ms: false, 60 * ms: true} {
		synctest.Test(t, func(t *testing.T) {
			s := afterAnEviction(t, pcWithPin("self"), running(withGPU("other", 12e9), 10e9), otherGap.Seconds())

			if n := requestsBefore(t, s, "self", 100, otherGap); (n < 100) != want {
				t.Errorf("at %v a token, the other node got the first %d of 100 requests; want an eviction: %t", otherGap, n, want)
			}
		})
	}
}
