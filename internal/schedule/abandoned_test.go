package schedule

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// pcAndNAS returns a scheduler with a PC that takes 3 s for a response, and a NAS that has not been measured. Each has one slot.
func pcAndNAS(t *testing.T) *Scheduler {
	t.Helper()
	s := scheduler(t, Default(), slots(running(withGPU("pc", 24e9), 10e9), 1), slots(running(withGPU("nas", 0), 0), 1))
	responseOn(t, s, "pc", 30*time.Millisecond)
	return s
}

// giveUpOnNAS sends the NAS a request, whose client leaves after 30 s and three quarters of the response.
func giveUpOnNAS(s *Scheduler, caller string) {
	r := from(caller, 0)
	r.Since = time.Now()
	lease := s.Try(r, mains("pc"))
	lease.Began()
	time.Sleep(30 * time.Second)
	lease.Done(cluster.Outcome{Result: cluster.Abandoned, First: time.Millisecond, MeanGap: 400 * time.Millisecond, OutputTokens: 75})
}

func TestAnAbandonedResponseShowsTheSpeedOfACPU(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := pcAndNAS(t)
		giveUpOnNAS(s, "script")

		_, bids, _ := s.evaluate(prompt(100), mains("pc"), time.Now())
		if got, want := duration(bids[0].generation).Round(time.Millisecond), 40*time.Second; got != want {
			t.Errorf("got an estimate of %v for 100 tokens on the NAS, want %v", got, want)
		}
	})
}

func TestABacklogSendsNoRequestWhereItsCallerHasGivenUp(t *testing.T) {
	for name, row := range map[string]struct {
		caller string
		later  time.Duration
		queued int
		want   int // requests on the NAS
	}{
		"the PC is in time":          {caller: "script", queued: 3, want: 0},
		"the PC is too late as well": {caller: "script", queued: 12, want: 1},
		"another caller":             {caller: "patient", queued: 3, want: 1},
		"an hour later":              {caller: "script", later: time.Hour, queued: 3, want: 1},
	} {
		synctest.Test(t, func(t *testing.T) {
			s := pcAndNAS(t)
			giveUpOnNAS(s, "script")
			time.Sleep(row.later)

			// The PC has had no idle slot for minutes, so its backlog seems to justify the NAS.
			s.Try(prompt(100), mains("nas"))
			statsOn(s, "pc", "m:latest").hadIdleSlotAt = time.Now().Add(-5 * time.Minute)
			for i := range row.queued {
				go s.Acquire(t.Context(), from(row.caller, i), nil)
				synctest.Wait()
			}

			if got := row.queued - s.Length(); got != row.want {
				t.Errorf("%s: got %d requests on the NAS, want %d", name, got, row.want)
			}
		})
	}
}

func TestABacklogSendsNoRequestToAnUnmeasuredCPU(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := pcAndNAS(t)
		s.Try(prompt(100), mains("nas"))
		statsOn(s, "pc", "m:latest").hadIdleSlotAt = time.Now().Add(-5 * time.Minute)
		for i := range 3 {
			go s.Acquire(t.Context(), from("chat", i), nil)
			synctest.Wait()
		}

		if got := s.Length(); got != 3 {
			t.Errorf("got %d waiting requests, want all 3 to wait for the PC", got)
		}
	})
}
