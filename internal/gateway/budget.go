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
			"gateway.retry is {budget: %v, floor: %v}: budget must be a fraction from 0 to 1, and floor a number of retries per second; 0 disables either",
			r.Budget, r.Floor,
		)
	}
	return nil
}

// budget counts retries without a lock. Each request earns a fraction of a retry, up to maxSaved. Retry.Floor allows
// further retries at a fixed rate.
type budget struct {
	earned int64 // by each request, in thousandths of a retry
	every  int64 // nanoseconds between two retries of the floor; 0 for no floor
	saved  atomic.Int64
	floor  atomic.Int64 // when the floor was last used, in Unix nanoseconds
}

// maxSaved is the largest number of retries that the budget can save up.
const maxSaved = 10

func newBudget(r Retry) *budget {
	b := &budget{earned: int64(r.Budget * 1000)}
	if r.Floor > 0 {
		b.every = int64(float64(time.Second) / r.Floor)
	}
	if b.earned > 0 {
		b.saved.Store(maxSaved * 1000)
	}
	return b
}

func (b *budget) earn() {
	if b.saved.Load() < maxSaved*1000 {
		b.saved.Add(b.earned)
	}
}

// allows reports whether a request may be retried, after so many failed retries that are not charged yet.
func (b *budget) allows(wasted int) bool {
	return b.saved.Load() >= int64(wasted+1)*1000 || (wasted == 0 && b.floorIsDue())
}

func (b *budget) floorIsDue() bool {
	return b.every > 0 && time.Now().UnixNano()-b.floor.Load() >= b.every
}

// charge counts a retry that has failed too. Retries that ran at the same time can leave a debt, of up to maxSaved.
func (b *budget) charge() {
	switch saved := b.saved.Load(); {
	case saved < 1000 && b.floorIsDue():
		b.floor.Store(time.Now().UnixNano())
	case saved > -maxSaved*1000:
		b.saved.Add(-1000)
	}
}
