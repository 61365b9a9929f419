package fallback

import (
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

const (
	// The backoff after a failure is firstBackoff. It doubles with each failure in a row, up to longestBackoff.
	firstBackoff   = time.Second
	longestBackoff = time.Minute
	// longestRetryAfter bounds the backoff that a provider asks for.
	longestRetryAfter = 10 * time.Minute
)

// backoff keeps requests from a provider, or from one of its models, after a failure.
type backoff struct {
	why      cluster.Reason
	failures int // in a row
	until    time.Time
}

func (b *backoff) inBackoff(now time.Time) bool { return now.Before(b.until) }

// backOff records a failure, and returns how long the backoff lasts. asked is the time that the provider has named in Retry-After, or 0.
func (b *backoff) backOff(why cluster.Reason, asked time.Duration, now time.Time) time.Duration {
	if b.inBackoff(now) { // many requests fail at once
		return b.until.Sub(now)
	}
	wait := min(asked, longestRetryAfter)
	if wait <= 0 {
		wait = min(firstBackoff<<min(b.failures, 10), longestBackoff)
	}
	b.why, b.failures, b.until = why, b.failures+1, now.Add(wait)
	return wait
}
