package supply

import (
	"context"
	"time"

	"github.com/ollamamax/ollamamax/internal/lib/periodic"
)

// Package upstream reports an unavailable registry after about half a minute. The download then returns its lease and asks for a new one.
// So a node with a better connection can take over, and a peer that has come back with the blob is noticed.

// handOverWithin is how long a node whose download has failed lets the other nodes ask for the lease first.
const handOverWithin = 4 * LookEvery

// outage is a time in which the registry is unavailable, and no piece of a blob arrives from anywhere.
type outage struct {
	since   time.Time
	missing int // the number of pieces that were missing when it began
}

// waitOutOutage pauses after a download has failed with upstream.ErrUnavailable. It returns false if the outage has lasted too long.
func (x *Supplier) waitOutOutage(ctx context.Context, s *Supply) bool {
	if missing := s.partial.Missing(); missing != s.outage.missing {
		s.outage = outage{since: time.Now(), missing: missing}
	}
	if time.Since(s.outage.since) > giveUpAfter {
		return false
	}
	return periodic.Sleep(ctx, handOverWithin)
}
