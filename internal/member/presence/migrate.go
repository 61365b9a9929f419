package presence

import "time"

// migrate completes the history of a node that has been upgraded from 0.5.0 or older, which did not write CoversNightsSince.
func (h *history) migrate(now time.Time) {
	if h.CoversNightsSince.IsZero() {
		h.CoversNightsSince = now.UTC()
	}
}
