package health

import (
	"math"
	"time"
)

// accrual estimates how long a node may be silent. It is the phi accrual failure detector (Hayashibara et al., 2004): phi is the negative
// decimal logarithm of the chance that the next heartbeat comes even later. The gaps between heartbeats are taken as normally distributed.
// So phi reaches 8 after the mean gap and 5.6 standard deviations, and timeout computes that time instead of phi.
type accrual struct {
	mean, variance float64 // of the gaps, in seconds
}

const (
	heartbeatEvery = time.Second
	deviationsAt8  = 5.6  // number of standard deviations at which phi reaches 8
	minDeviation   = 0.05 // in seconds; even a steady node pauses for garbage collection
	weight         = 0.01 // weight of the newest gap, so that the estimate follows the last two minutes
)

// add takes the gap between two heartbeats. A node also sends one when its load changes. Such an early heartbeat does not show how late
// heartbeats are.
func (a *accrual) add(gap time.Duration) {
	if gap < heartbeatEvery*9/10 {
		return
	}
	difference := min(gap, SuspectAfter).Seconds() - a.mean
	a.mean += weight * difference
	a.variance = (1 - weight) * (a.variance + weight*difference*difference)
}

// timeout returns the silence after which the node is late: about 1.3 s for a steady node, at most SuspectAfter.
func (a *accrual) timeout() time.Duration {
	seconds := a.mean + deviationsAt8*max(math.Sqrt(a.variance), minDeviation)
	return min(time.Duration(seconds*float64(time.Second)), SuspectAfter)
}
