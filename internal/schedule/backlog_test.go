package schedule

import (
	"context"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/testenv"
)

func TestTenThousandWaitingRequestsKeepAllNodesBusy(t *testing.T) {
	testenv.Tier(t, "heavy")
	synctest.Test(t, func(t *testing.T) {
		const requests = 10_000
		takes := map[cluster.NodeID]time.Duration{"fast": time.Second, "slow": 4 * time.Second}
		var nodes []*cluster.Node
		for id := range takes {
			nodes = append(nodes, slots(loaded(ready(id, "m"), "m", 0), 1))
		}
		view := cluster.NewView("self", time.Now(), nodes)
		s := scheduling(t, Default(), Queue{Max: requests}, func() *cluster.View { return view })
		var clients sync.WaitGroup
		var served atomic.Int64
		began := time.Now()
		for range requests {
			clients.Go(func() {
				if lease, err := s.Acquire(t.Context(), prompt(100), nil); err == nil {
					took := takes[lease.Node.ID]
					time.Sleep(took)
					lease.Done(cluster.Outcome{Result: cluster.Answered, First: took, OutputTokens: 100})
					served.Add(1)
				}
			})
		}
		clients.Wait()
		if least := 8000 * time.Second; served.Load() != requests || time.Since(began) > least+least/100 {
			t.Errorf("%d requests were served in %v, and both nodes together need %v", served.Load(), time.Since(began), least)
		}
	})
}

func TestARequestDoesNotWaitBehindAnEndlessResponseWhileASlowNodeIsIdle(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := scheduler(t, Default(), slots(loaded(ready("fast", "m"), "m", 0), 1), slots(loaded(ready("slow", "m"), "m", 0), 1))
		statsOn(s, "fast", "m:latest").tokenGap, statsOn(s, "slow", "m:latest").tokenGap = 0.01, 0.2
		defer s.Try(prompt(1), nil).Done(cluster.Outcome{})
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute) // the slow node needs 40 s
		defer cancel()
		lease, err := s.Acquire(ctx, prompt(1), nil)
		if err != nil {
			t.Fatal(err)
		}
		lease.Done(cluster.Outcome{})
		time.Sleep(time.Second)
		if next := s.Try(prompt(1), nil); next == nil {
			t.Error("the next request has to wait again")
		}
	})
}
