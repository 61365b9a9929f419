package periodic

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

func TestTickersFollowTheirPace(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var pace Pace
		var ticks atomic.Int64
		go Poll(WithPace(t.Context(), &pace), time.Second, func() { ticks.Add(1) })
		expect := func(when string, want int64) {
			t.Helper()
			time.Sleep(20 * time.Second)
			synctest.Wait()
			if got := ticks.Swap(0); got != want {
				t.Errorf("%s: %d ticks in 20 s, want %d", when, got, want)
			}
		}
		pace.Activate()
		expect("active", 20)
		pace.Relax()
		expect("too early to be idle", 20)
		pace.Relax()
		expect("idle", 4)
		pace.Activate()
		expect("active again", 20)
	})
}
