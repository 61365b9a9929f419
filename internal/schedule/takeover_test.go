package schedule

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

func takeover() *cluster.Claim {
	claim := prompt(1)
	claim.Purpose = cluster.ForTakeover
	return claim
}

func TestATakeoverGetsTheNextSlotOfAnyEngine(t *testing.T) {
	for freed := range 2 {
		synctest.Test(t, func(t *testing.T) {
			s := scheduler(t, Default(), slots(loaded(ready("a", "m"), "m", 0), 1), slots(loaded(ready("b", "m"), "m", 0), 1))
			s.Configure(Default(), Queue{Max: 2, Wait: time.Minute})
			busy := []*cluster.Lease{s.Try(prompt(1), nil), s.Try(prompt(1), nil)}
			retry := prompt(1)
			retry.Purpose = cluster.ForRetry

			served := make(chan cluster.Purpose, 3)
			for _, claim := range []*cluster.Claim{prompt(1), retry, takeover()} {
				go func() {
					if _, err := s.Acquire(t.Context(), claim, nil); err == nil {
						served <- claim.Purpose
					}
				}()
				synctest.Wait()
			}
			if len(served) > 0 {
				t.Fatalf("got a lease for purpose %d, although no slot is free", <-served)
			}

			busy[freed].Done(cluster.Outcome{})
			if got := <-served; got != cluster.ForTakeover {
				t.Errorf("the slot of %s went to purpose %d, want the takeover", busy[freed].Node.ID, got)
			}
		})
	}
}

func TestATakeoverWaitsForAnEngineUntilItsSearchEnds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := scheduler(t, Default(), oneSlot())
		only := s.Try(prompt(1), nil)
		claim := takeover()
		claim.SearchEnds = time.Now().Add(time.Minute)

		_, err := s.Acquire(t.Context(), claim, []cluster.EngineID{only.ID()})
		if late := time.Since(claim.SearchEnds); !errors.Is(err, cluster.ErrNobody) || late < 0 || late > recheckEvery {
			t.Errorf("got %v at %v after the search's end, want ErrNobody then", err, late)
		}
	})
}
