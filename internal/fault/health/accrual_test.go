package health

import (
	"context"
	"log/slog"
	"math/rand/v2"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// slowMachines are healthy. Each returns the time until its next heartbeat comes, at a time since the test began.
var slowMachines = map[cluster.NodeID]struct {
	gap     func(r *rand.Rand, at time.Duration) time.Duration
	suspect float64 // at most this part of the time
}{
	"collects garbage": {func(r *rand.Rand, _ time.Duration) time.Duration {
		return time.Second + sometimes(r, 0.05, between(r, 0, 100*ms))
	}, 0},
	"has Wi-Fi that loses packets, and sometimes a second": {func(r *rand.Rand, _ time.Duration) time.Duration {
		return time.Second + between(r, 0, 60*ms) + sometimes(r, 0.05, between(r, 200*ms, 800*ms)) + sometimes(r, 0.01, time.Second)
	}, 0.002},
	"swaps, and stands still for up to 3 s twice a minute": {func(r *rand.Rand, _ time.Duration) time.Duration {
		return time.Second + between(r, 0, 400*ms) + sometimes(r, 1./30, between(r, 0, 3*time.Second))
	}, 0.01},
	"makes a backup for ten minutes of each hour": {func(r *rand.Rand, at time.Duration) time.Duration {
		if at%time.Hour > 10*time.Minute {
			return time.Second
		}
		return time.Second + between(r, 0, 800*ms) + sometimes(r, 1./15, between(r, 0, 9*time.Second))
	}, 0.02},
	"is late each time": {func(r *rand.Rand, _ time.Duration) time.Duration {
		return 1800*ms + between(r, 0, 200*ms)
	}, 0.001},
	"sleeps for five minutes of each hour": {func(_ *rand.Rand, at time.Duration) time.Duration {
		if at%time.Hour > 54*time.Minute {
			return asleep
		}
		return time.Second
	}, 0.007},
}

const asleep = 5 * time.Minute

func between(r *rand.Rand, from, to time.Duration) time.Duration {
	return from + time.Duration(r.Float64()*float64(to-from))
}

func sometimes(r *rand.Rand, chance float64, d time.Duration) time.Duration {
	if r.Float64() < chance {
		return d
	}
	return 0
}

func TestASlowMachineIsNotDeadAndSeldomSuspect(t *testing.T) {
	const duration = 4 * time.Hour
	synctest.Test(t, func(t *testing.T) {
		began := time.Now()
		ctx, stop := context.WithTimeout(t.Context(), duration)
		defer stop()
		since := map[cluster.NodeID]time.Time{} // it is suspect
		suspected, times := map[cluster.NodeID]time.Duration{}, map[cluster.NodeID]int{}
		var beating sync.WaitGroup
		var d *Detector
		d = New(Deps{Log: slog.New(slog.DiscardHandler), Changed: func() {
			for id := range slowMachines {
				condition, why, heard := d.Judge(id)
				if condition == cluster.Dead && time.Since(heard) < asleep/2 && id != "sleeps for five minutes of each hour" {
					t.Errorf("after %v: a machine that %s is dead: %s", time.Since(began), id, why)
				}
				isSuspected := condition == cluster.Late || condition == cluster.Suspect
				if at := since[id]; isSuspected && at.IsZero() {
					since[id] = time.Now()
					times[id]++
				} else if !isSuspected && !at.IsZero() {
					suspected[id] += time.Since(at)
					delete(since, id)
				}
			}
		}})
		for id, machine := range slowMachines {
			r := rand.New(rand.NewPCG(1, 2))
			d.Heard(id, false, began)
			beating.Go(func() {
				for ctx.Err() == nil {
					time.Sleep(machine.gap(r, time.Since(began)))
					d.Heard(id, false, time.Now())
				}
			})
		}
		d.Run(ctx)
		beating.Wait()
		for id, machine := range slowMachines {
			part := suspected[id].Seconds() / duration.Seconds()
			t.Logf("%s: %d times suspect, %.2f %% of the time", id, times[id], 100*part)
			if part > machine.suspect {
				t.Errorf("a machine that %s is suspect for %.2f %% of the time", id, 100*part)
			}
		}
	})
}
