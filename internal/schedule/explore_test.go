package schedule

import (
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
