package gateway

import (
	"fmt"
	"sync/atomic"
	"time"
)

// Retry bounds second attempts after an engine's error. Without a bound, overloaded engines would get twice the requests. A retry is free
// if the failed node did no work, or if the request succeeds in the end.
type Retry struct {
	// Budget is the fraction of requests that may be retried in vain. Requests that succeed do not count. Default 0.2.
	Budget float64 `yaml:"budget"`
	// Floor is the number of failed retries per second that are always allowed. Default 1.
	Floor float64 `yaml:"floor"`
}

// Validate returns what is wrong with the budget, for an operator.
func (r Retry) Validate() error {
	if r.Budget < 0 || r.Budget > 1 || r.Floor < 0 {
		return fmt.Errorf(
			"gateway.retry is {budget: %v, floor: %v}: budget must be a fraction from 0 to 1, "+
				"and floor a number of retries per second; 0 disables either",
			r.Budget, r.Floor,
		)
	}
	return nil
}

// retryBudget counts retries without a lock. Each request earns a fraction of a retry, up to maxSaved. Retry.Floor allows
// further retries at a fixed rate.
type retryBudget struct {
	perRequest    int64        // the credit that each request earns
	floorInterval int64        // nanoseconds between two retries of the floor; 0 for no floor
	saved         atomic.Int64 // the present credit
	floorUsedAt   atomic.Int64 // when the floor was last used, in Unix nanoseconds
}

const (
	// retryCost is the credit that one retry costs.
	retryCost = 1000
	// maxSaved is the largest number of retries that the budget can save up.
	maxSaved = 10
)

func newBudget(r Retry) *retryBudget {
	b := &retryBudget{perRequest: int64(r.Budget * retryCost)}
	if r.Floor > 0 {
		b.floorInterval = int64(float64(time.Second) / r.Floor)
	}
	if b.perRequest > 0 {
		b.saved.Store(maxSaved * retryCost)
	}
	return b
}

func (b *retryBudget) earn() {
	if b.saved.Load() < maxSaved*retryCost {
		b.saved.Add(b.perRequest)
	}
}

// allows reports whether a request may be retried. wasted is the number of its failed retries, which have not been charged yet.
func (b *retryBudget) allows(wasted int) bool {
	hasCredit := b.saved.Load() >= int64(wasted+1)*retryCost
	return hasCredit || (wasted == 0 && b.floorIsDue())
}

func (b *retryBudget) floorIsDue() bool {
	return b.floorInterval > 0 && time.Now().UnixNano()-b.floorUsedAt.Load() >= b.floorInterval
}

// charge counts a retry that has failed too. Retries that ran at the same time can leave a debt, of up to maxSaved.
func (b *retryBudget) charge() {
	switch saved := b.saved.Load(); {
	case saved < retryCost && b.floorIsDue():
		b.floorUsedAt.Store(time.Now().UnixNano())
	case saved > -maxSaved*retryCost:
		b.saved.Add(-retryCost)
	}
}
