package schedule

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

func TestARequestThatHasWaitedForAReloadTakesNoSlotOfAnotherModel(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := scheduler(t, Default(), loaded(ready("self", "m", "other"), "m", 0))
		inEngine := 0
		s.deps.Busy = func(string) int { return inEngine }

		long, err := s.Acquire(t.Context(), prompt(400), nil)
		if err != nil {
			t.Fatal(err)
		}
		defer long.Done(cluster.Outcome{})

		long.Parked()
		overtaking, err := s.Acquire(t.Context(), prompt(400), nil)
		if err != nil {
			t.Fatal(err)
		}
		defer overtaking.Done(cluster.Outcome{})

		// The reload is over, and neither response has begun.
		inEngine = 2
		time.Sleep(time.Second)

		question := prompt(400)
		question.Model = "other"
		question.Canonical = "other:latest"
		ctx, cancel := context.WithTimeout(t.Context(), time.Millisecond)
		defer cancel()
		lease, err := s.Acquire(ctx, question, nil)
		if err != nil {
			t.Fatalf("got %v, want the other model's free slot at once", err)
		}
		lease.Done(cluster.Outcome{})
	})
}
