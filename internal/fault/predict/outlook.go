package predict

import (
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

const (
	// withdrawnAfter is how long a trend must be gone before its forecast is hidden from users.
	withdrawnAfter = 10 * time.Minute
	// atLimit is the number of consecutive values at the limit that count as a fault.
	atLimit = 3
)

// outlook makes forecasts from the trend of one signal, and finds out whether they come true.
type outlook struct {
	trend     trend
	confirmed time.Time // when the trend was last seen
	beyond    int       // values in a row that are at the limit

	told cluster.Forecast
	due  time.Time // the deadline for told to come true; zero if there is no forecast
}

// add takes the distance from the signal's current value to its limit, and what its trend predicts. It returns a forecast that has just
// come true or expired, and otherwise nil.
func (o *outlook) add(now time.Time, left float64, f estimate, falls bool, text func(estimate) string) (ended *cluster.Forecast) {
	if o.beyond++; !(left <= 0) { // also NaN
		o.beyond = 0
	}
	open := !o.due.IsZero()
	if o.beyond >= atLimit || (open && now.After(o.due)) {
		if !open {
			return nil
		}
		o.due = time.Time{}
		return &cluster.Forecast{Since: o.told.Since, Ended: now.UTC().Truncate(time.Second), CameTrue: o.beyond >= atLimit}
	}
	if !falls {
		return nil
	}
	o.confirmed = now
	soonest := float64(now.Unix()) // the trend may be a little old
	next := cluster.Forecast{
		Since: now.UTC().Truncate(time.Second), Earliest: moment(max(f.earliest, soonest)),
		Likely: moment(max(f.likely, soonest)), Latest: moment(f.latest),
	}
	if open { // the first forecast is the one that is scored, but users see the newest
		next.Since = o.told.Since
	} else {
		o.due = next.Latest
	}
	if !open || next.Likely.Before(o.told.Earliest) || next.Likely.After(o.told.Latest) {
		next.Text = text(f)
		o.told = next
	}
	return nil
}

func moment(seconds float64) time.Time { return time.Unix(int64(seconds), 0).UTC() }

// shown reports whether users should see the forecast.
func (o *outlook) shown(now time.Time) bool {
	return !o.due.IsZero() && now.Sub(o.confirmed) < withdrawnAfter
}
