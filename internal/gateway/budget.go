package gateway

import (
	"fmt"
	"sync/atomic"
	"time"
)

// Retry bounds second attempts after an engine's error. Without a bound, overloaded engines would get twice the requests.
// Attempts after a node that did nothing are free.
type Retry struct {
	// Budget is the fraction of requests that may be retried. Default 0.2.
	Budget float64 `yaml:"budget"`
	// Floor is the number of retries per second that are always allowed. Default 1.
	Floor float64 `yaml:"floor"`
}

// Validate returns what is wrong with the budget, for an operator.
func (r Retry) Validate() error {
	if r.Budget < 0 || r.Budget > 1 || r.Floor < 0 {
		return fmt.Errorf("gateway.retry is {budget: %v, floor: %v}: budget must be a fraction from 0 to 1, and floor a number of retries per second; 0 disables either", r.Budget, r.Floor)
	}
	return nil
}

// budget counts retries without a lock. Each request earns a share of one, up to a small reserve. Time earns the floor.
type budget struct {
	earned int64 // by each request, in thousandths of a retry
	every  int64 // nanoseconds between two retries of the floor; 0 for no floor
	saved  atomic.Int64
	floor  atomic.Int64 // when the floor was last used, in Unix nanoseconds
}

// maxSaved is the reserve, in retries.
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

func (b *budget) spend() bool {
	for saved := b.saved.Load(); saved >= 1000; saved = b.saved.Load() {
		if b.saved.CompareAndSwap(saved, saved-1000) {
			return true
		}
	}
	last, now := b.floor.Load(), time.Now().UnixNano()
	return b.every > 0 && now-last >= b.every && b.floor.CompareAndSwap(last, now)
}
