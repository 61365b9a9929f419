package schedule

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// requestsBefore sends up to limit requests in turn, and returns how many other nodes have served before one goes to the given node.
func requestsBefore(t *testing.T, s *Scheduler, id cluster.NodeID, limit int, gap time.Duration) int {
	for i := range limit {
		lease, err := s.Acquire(t.Context(), prompt(400), nil)
		if err != nil {
			t.Fatal(err)
		}
		if lease.Node.ID == id {
			return i
		}

		time.Sleep(102 * gap)
		lease.Done(cluster.Outcome{
			Result: cluster.Answered, First: gap, Total: 102 * gap,
			PromptTokens: 100, Prefill: 2 * gap, OutputTokens: 100, Eval: 100 * gap,
		})
	}
	return limit
}

func TestHiddenHardwareIsExploredWithinTheBudgetAlsoAcrossRestarts(t *testing.T) {
	for _, perRun := range []int{300, 10} {
		synctest.Test(t, func(t *testing.T) {
			hidden := withGPU("hidden", 0)
			hidden.Room = &cluster.Room{}

			var saved []Speed
			requests := 0
			for n := perRun; n == perRun && requests < 300; requests += n {
				s := scheduler(t, Default(), running(withGPU("self", 12e9), 10e9), hidden)
				s.Restore(saved)
				n = requestsBefore(t, s, "hidden", perRun, 50*ms)
				saved = s.Speeds()
			}

			if requests < 30 || requests > 50 {
				t.Errorf("with a restart every %d requests, the node was passed over %d times, want 30 to 50", perRun, requests)
			}
		})
	}
}

func TestNoClientWaitsForALoadWhereTheFirstSpeedProbeCanRun(t *testing.T) {
	for result, explores := range map[cluster.Result]bool{cluster.Answered: false, cluster.Abandoned: true} {
		synctest.Test(t, func(t *testing.T) {
			spare := withGPU("spare", 12e9)
			spare.Room.Fast.Free = 12e9
			spare.Spare = cluster.IsSpare

			s := scheduler(t, Default(), running(withGPU("self", 12e9), 10e9), spare)
			statsOn(s, "self", "m:latest").loadTime = 3
			s.deps.Lifetime = t.Context
			s.deps.Measure = func(context.Context, cluster.Target, *cluster.Request) cluster.Outcome {
				time.Sleep(2 * time.Second)
				return cluster.Outcome{Result: result, First: 2 * time.Second, OutputTokens: probeTokens, MeanGap: 60 * ms}
			}
			// This response has been long enough to pay for an exploration.
			requestsBefore(t, s, "spare", 1, 50*ms)
			statsOn(s, "spare", "m:latest").untriedFor = 60

			if n := requestsBefore(t, s, "spare", 3, 50*ms); (n < 3) != explores {
				t.Errorf("with the probe's result %v, %d of 3 requests stayed; want an exploration: %t", result, n, explores)
			}
		})
	}
}
