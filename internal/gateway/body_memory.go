package gateway

import (
	"net/http"
	"sync/atomic"
	"time"

	"github.com/ollamamax/ollamamax/internal/lib/periodic"
)

// bodyBudget bounds the memory of all requests' bodies together. The first 64 KiB of each are not counted, so that large bodies cannot
// crowd out the many small ones. The queue counts that part: see overhead.
type bodyBudget struct {
	max      int64
	held     atomic.Int64
	shed     func(caller string, held int64) bool // refuses a waiting request that holds memory
	lastShed atomic.Int64                         // when shed last refused one, in Unix nanoseconds
	turn     chan struct{}                        // a lock, held by the first of the uploads that wait for memory
}

const (
	// freeBody is the part of each body that the budget does not count.
	freeBody = 64 << 10
	// requestMemory is the resident memory of a tiny queued request: its goroutines, its connection's buffers, and
	// the garbage collector's headroom. With 10,000 of them on Linux, each took 42 to 65 KiB.
	requestMemory = 64 << 10
	// shedInterval is the time that a refused request gets to free its memory, before another one is refused.
	shedInterval = 10 * time.Millisecond
	// checkBudgetEvery is how often the first waiting upload looks for free memory.
	checkBudgetEvery = 50 * time.Millisecond
)

// memoryPerBodyByte is the most memory that a request takes for each byte of its body.
const memoryPerBodyByte = 5

// budgetWithin returns the budget for bodies: the configured one, unless the process would run out of memory before that is used up.
func budgetWithin(configured, ram int64) int64 {
	if ram == 0 {
		return configured
	}
	return min(configured, ram/memoryPerBodyByte)
}

// bodyLimit returns the size of the largest body that this node takes, and what an operator can do about a larger one.
func (g *Gateway) bodyLimit() (bytes int64, remedy string) {
	cfg := g.cfg()
	switch room := g.bodies.max + freeBody; {
	case cfg.MaxBodyBytes <= room:
		return cfg.MaxBodyBytes, "raise gateway.max_body_bytes on this node"
	case g.bodies.max < cfg.BodyBudgetBytes:
		return room, "give this node more RAM, of which request bodies get a fifth"
	default:
		return room, "raise gateway.body_budget_bytes on this node"
	}
}

var errNoMemory = &refusal{
	status:    http.StatusServiceUnavailable,
	elsewhere: true,
	message:   "this node has no memory left for request bodies: try again later, or give it more RAM and raise gateway.body_budget_bytes",
}

// awaitRoom reserves a client's whole body, and waits its turn if the budget is used up. The request must not hold
// any of the budget yet, or it could wait for others that wait for it.
func (b *bodyBudget) awaitRoom(x *exchange, size int64, caller string) error {
	// A long chat does not wait behind somebody's photos.
	const smallShare = 64
	if size <= b.max/smallShare && b.reserve(x, size, caller) == nil {
		return nil
	}

	select {
	case b.turn <- struct{}{}:
		defer func() { <-b.turn }()
	case <-x.ctx.Done():
		return contextError(x.ctx)
	}

	for b.reserve(x, size, caller) != nil {
		if !periodic.Sleep(x.ctx, checkBudgetEvery) {
			return contextError(x.ctx)
		}
	}
	return nil
}

// reserve raises the memory that is counted for an exchange's body to size, until release.
func (b *bodyBudget) reserve(x *exchange, size int64, caller string) error {
	more := size - freeBody - x.reserved
	if more <= 0 {
		return nil
	}

	held := b.held.Add(more)
	hasRoom := held <= b.max
	// A waiting request may be refused to make room for a client's request, but not for one that another node has forwarded.
	if !hasRoom && !x.isFromPeer {
		hasRoom = b.makeRoom(caller, x.reserved+more)
	}
	if !hasRoom {
		b.held.Add(-more)
		return errNoMemory
	}

	x.reserved += more
	return nil
}

// makeRoom refuses the newest waiting request of the caller whose waiting requests hold the most memory. It returns false if
// that is the given caller.
func (b *bodyBudget) makeRoom(caller string, held int64) bool {
	// If a request was refused a moment ago, its memory is about to become free.
	now := time.Now().UnixNano()
	if now-b.lastShed.Load() < int64(shedInterval) {
		return true
	}

	if !b.shed(caller, held) {
		return false
	}
	b.lastShed.Store(now)
	return true
}

func (b *bodyBudget) release(x *exchange) {
	if x.reserved > 0 {
		b.held.Add(-x.reserved)
	}
}

// overhead estimates the memory of a queued request that reserve has not counted.
func overhead(x *exchange) int64 {
	// Each header also costs an entry in the map.
	const perHeader = 128
	bytes := requestMemory + len(x.r.RequestURI) + min(len(x.body), freeBody)
	for name, values := range x.r.Header {
		for _, value := range values {
			bytes += perHeader + len(name) + len(value)
		}
	}
	return int64(bytes)
}

// reservation is memory from the budget for one task, such as a translation. A request may have several at the same time.
type reservation struct {
	budget *bodyBudget
	bytes  atomic.Int64
}

// reserve adds bytes to the reservation, or returns errNoMemory.
func (l *reservation) reserve(more int64) error {
	held := l.budget.held.Add(more)
	if held > l.budget.max {
		l.budget.held.Add(-more)
		return errNoMemory
	}
	l.bytes.Add(more)
	return nil
}

// release returns the memory to the budget. It may be called twice.
func (l *reservation) release() { l.budget.held.Add(-l.bytes.Swap(0)) }

// Borrow takes memory from the budget for bodies, until release is called.
func (b *bodyBudget) Borrow(bytes int64) (release func(), err error) {
	memory := &reservation{budget: b}
	return memory.release, memory.reserve(bytes)
}
