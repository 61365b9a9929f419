package periodic

import (
	"context"
	"time"
)

// UntilTick returns the time until the clock shows a whole interval. Loops that wait for this wake the process together.
func UntilTick(interval time.Duration) time.Duration {
	now := time.Now()
	wait := now.Truncate(interval).Add(interval).Sub(now)
	if wait < interval/100 { // the last timer was a little ahead of the clock
		wait += interval
	}
	return wait
}

// OnTicks calls do whenever the clock shows a whole interval, until ctx ends.
func OnTicks(ctx context.Context, interval time.Duration, do func()) {
	for Sleep(ctx, UntilTick(interval)) {
		do()
	}
}
