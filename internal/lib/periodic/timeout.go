package periodic

import (
	"context"
	"time"
)

const (
	// quietFor is how long a WithExtendedTimeout lasts after its obstacle has gone.
	quietFor = time.Second
	// maxExtension bounds the wait for an obstacle that stays, or keeps coming back.
	maxExtension = 20 * time.Second
)

// WithExtendedTimeout is like context.WithTimeout, but does not end while isBlocked is true, or in the second after that. So work that has
// waited for a passing obstacle still has time to finish. It lasts at least a second.
func WithExtendedTimeout(ctx context.Context, timeout time.Duration, isBlocked func() bool) (context.Context, context.CancelFunc) {
	const pollEvery = quietFor / 10
	ctx, cancel := context.WithTimeout(ctx, timeout+maxExtension)

	go func() {
		defer cancel()
		Sleep(ctx, timeout-quietFor)
		for quiet := time.Duration(0); quiet < quietFor && Sleep(ctx, pollEvery); {
			quiet += pollEvery
			if isBlocked() {
				quiet = 0
			}
		}
	}()
	return ctx, cancel
}
