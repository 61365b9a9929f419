package periodic

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestTheNextTickIsAtTheNextWholeInterval(t *testing.T) {
	for past, want := range map[time.Duration]time.Duration{0: 1000, 300: 700, 999: 1001} {
		synctest.Test(t, func(t *testing.T) {
			time.Sleep(past * time.Millisecond)
			if got := UntilTick(time.Second); got != want*time.Millisecond {
				t.Errorf("%d ms after a whole second: %v, want %d ms", past, got, want)
			}
		})
	}
}
