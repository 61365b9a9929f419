package exchange

import (
	"context"
	"sync"
	"time"

	"golang.org/x/time/rate"
)

const (
	// chunkSize is the most bytes that are read before the rate limit is checked again.
	chunkSize = 64 << 10

	// assumedRate is the assumed speed of an unlimited rateLimiter that has not been measured, in bytes per second: a
	// slow disk or a Gigabit line.
	assumedRate = 100e6
)

// rateLimiter limits the bytes per second of all transfers in one direction. While the node is busy, it allows only a share: of the
// configured rate, or, if there is none, of the fastest second that it measured.
type rateLimiter struct {
	configured rate.Limit // Inf: unlimited
	busyShare  float64
	busy       func() bool
	limiter    *rate.Limiter

	mu      sync.Mutex
	current rate.Limit
	second  time.Time // when the second that is measured began
	bytes   int64     // in that second
	slowed  bool      // the node was busy in that second
	fastest float64   // bytes in the fastest second in which the node was not busy
}

func newRateLimiter(bytesPerSecond int64, busyShare float64, busy func() bool) *rateLimiter {
	l := &rateLimiter{configured: rate.Limit(bytesPerSecond), busyShare: busyShare, busy: busy}
	if bytesPerSecond == 0 {
		l.configured = rate.Inf
	}
	l.current = l.configured
	l.limiter = rate.NewLimiter(l.configured, burst(l.configured))
	return l
}

// burst allows 10 ms at once, to make up for late timers. It is at least one chunk.
func burst(l rate.Limit) int {
	if l == rate.Inf {
		return chunkSize
	}
	return max(chunkSize, int(l/100))
}

// wait waits until n more bytes may pass, at most chunkSize.
func (l *rateLimiter) wait(ctx context.Context, n int) error {
	l.adjust(n, time.Now())
	return l.limiter.WaitN(ctx, n)
}

func (l *rateLimiter) adjust(n int, now time.Time) {
	busy := l.busy()
	l.mu.Lock()
	defer l.mu.Unlock()
	if d := now.Sub(l.second); d >= time.Second {
		if !l.slowed && d < 2*time.Second {
			l.fastest = max(l.fastest, float64(l.bytes)/d.Seconds())
		}
		l.second, l.bytes, l.slowed = now, 0, false
	}
	l.bytes += int64(n)
	l.slowed = l.slowed || busy
	limit := l.configured
	switch {
	case busy && l.configured != rate.Inf:
		limit = l.configured * rate.Limit(l.busyShare)
	case busy && l.fastest > 0:
		limit = rate.Limit(l.fastest * l.busyShare)
	case busy:
		limit = rate.Limit(assumedRate * l.busyShare)
	}
	if limit != l.current {
		l.current = limit
		l.limiter.SetLimitAt(now, limit)
		l.limiter.SetBurstAt(now, burst(limit))
	}
}
