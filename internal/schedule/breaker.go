package schedule

import (
	"math/rand/v2"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// breaker is a circuit breaker for one model on one node. After some failures it opens: the node gets no requests for
// the model. After a while one request goes there as a probe, and its outcome decides whether the others may follow.
type breaker struct {
	openUntil        time.Time // the zero time if the breaker is closed
	testRequestUntil time.Time // the other requests wait for the probe until then
	failures         int       // consecutive failures
	opened           int       // number of openings since the last success
}

const (
	opensAfter = 3 // failures
	// A breaker opens for firstOpen, then for twice as long each time, up to longestOpen. An engine's Retry-After may be longer.
	firstOpen          = time.Second
	longestOpen        = 5 * time.Second
	longestRetryAfter  = 30 * time.Second
	testRequestTimeout = 30 * time.Second // then the next request is a probe
)

// ejectedFor returns how long the node gets no requests from now on.
func (b *breaker) ejectedFor(now time.Time) time.Duration {
	return max(b.openUntil.Sub(now), b.testRequestUntil.Sub(now), 0)
}

// sent records a request to the node. If the breaker's time is over, the request is the probe.
func (b *breaker) sent(now time.Time) {
	if !b.openUntil.IsZero() && b.ejectedFor(now) == 0 {
		b.testRequestUntil = now.Add(testRequestTimeout)
	}
}

// began records that a response has begun. The other requests need not wait for its end. The next failure opens the breaker again.
func (b *breaker) began(now time.Time) {
	if !b.openUntil.After(now) {
		b.openUntil, b.testRequestUntil = time.Time{}, time.Time{}
	}
}

// ended records the outcome of a request.
func (b *breaker) ended(now time.Time, o cluster.Outcome) {
	switch o.Result {
	case cluster.Abandoned, cluster.TooLong:
		b.testRequestUntil = time.Time{}
		return
	case cluster.Answered:
		*b = breaker{}
		return
	}
	b.failures++
	if b.openUntil.After(now) && o.RetryAfter == 0 || b.failures < opensAfter && o.RetryAfter == 0 {
		return // too few failures, or already open: when an engine dies, many responses fail at once
	}
	wait := min(firstOpen<<min(b.opened, 10), longestOpen)
	wait += time.Duration(rand.Float64() * float64(wait) / 4) // so that not all gateways send their probes at once
	b.opened++
	b.openUntil, b.testRequestUntil = now.Add(max(wait, min(o.RetryAfter, longestRetryAfter))), time.Time{}
}
