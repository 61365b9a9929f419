package schedule

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

func TestARequestCountsAsQueuedOnlyBehindAResponseThatHasBegun(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := scheduler(t, Default(), loaded(ready("self", "m"), "m", 0))
		first := s.Try(prompt(400), nil)
		defer first.Done(cluster.Outcome{})
		second := s.Try(prompt(400), nil)
		defer second.Done(cluster.Outcome{})

		for _, step := range []struct {
			name  string
			event func()
			want  bool
		}{
			{"it has no slot, and no response has begun", func() {}, false},
			{"the other response has begun", first.Began, true},
			{"its own response has begun", second.Began, false},
		} {
			step.event()
			if got := second.IsQueued(); got != step.want {
				t.Errorf("%s: got queued %t, want %t", step.name, got, step.want)
			}
		}
	})
}

func TestAHedgeLoadsNoModelOnANodeThatWouldTakeTooLong(t *testing.T) {
	for within, want := range map[time.Duration]bool{time.Millisecond: false, time.Hour: true, 0: true} {
		synctest.Test(t, func(t *testing.T) {
			hedge := prompt(400)
			hedge.Purpose = cluster.ForHedge
			hedge.Idle = true
			hedge.IdleWithin = within

			lease := scheduler(t, Default(), ready("self", "m")).Try(hedge, nil)
			if got := lease != nil; got != want {
				t.Errorf("with a limit of %v, got a lease: %t, want %t", within, got, want)
			}
		})
	}
}
