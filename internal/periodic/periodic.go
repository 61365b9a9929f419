// Package periodic repeats work at an interval.
package periodic

import (
	"context"
	"time"
)

// Every calls do again and again until ctx ends, the first time after an interval.
func Every(ctx context.Context, interval time.Duration, do func()) {
	ticker := time.NewTicker(interval)
	defer ticker.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-ticker.C:
			do()
		}
	}
}
