package fallback

import (
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

const (
	// The backoff after a failure is firstPause. It doubles with each failure in a row, up to longestPause.
	firstPause   = time.Second
	longestPause = time.Minute
	// longestRetryAfter bounds the backoff that a provider asks for.
	longestRetryAfter = 10 * time.Minute
)

// backoff keeps requests from a provider, or from one of its models, after a failure.
type backoff struct {
	why      cluster.Reason
	failures int // in a row
	until    time.Time
}

func (b *backoff) paused(now time.Time) bool { return now.Before(b.until) }

// pause records a failure, and returns how long the backoff lasts. asked is the time that the provider has named in Retry-After, or 0.
func (b *backoff) pause(why cluster.Reason, asked time.Duration, now time.Time) time.Duration {
	if b.paused(now) { // many requests fail at once
		return b.until.Sub(now)
	}
	wait := min(asked, longestRetryAfter)
	if wait <= 0 {
		wait = min(firstPause<<min(b.failures, 10), longestPause)
	}
	b.why, b.failures, b.until = why, b.failures+1, now.Add(wait)
	return wait
}
