package gateway

import (
	"net/http"
	"slices"
	"sync/atomic"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/periodic"
)

// bodyBudget bounds the memory of all requests' bodies together. A body enters it whole, after it
// has arrived in its spool, so none waits while it holds a part of the budget.
//
// The first 64 KiB of each body are not counted. The queue counts that part: see overhead.
type bodyBudget struct {
	max      int64
	held     atomic.Int64
	spooled  atomic.Int64                         // the memory of all spools
	shed     func(caller string, held int64) bool // refuses a queued request that holds memory
	lastShed atomic.Int64                         // when shed last refused one, in Unix nanoseconds

	small line
	large [3]line // by priority, the highest first
	// overdraft is a lock for one forwarded body outside the budget. Without it, two nodes whose
	// clients have filled their budgets could each wait for the other's memory.
	overdraft chan struct{}
}

// line is a queue of bodies that wait for memory.
type line struct {
	first chan struct{} // a lock, held by the first of them
	freed chan struct{} // signalled when memory becomes free
}

func newLine() line { return line{first: make(chan struct{}, 1), freed: make(chan struct{}, 1)} }

func hasWaiters(l line) bool { return len(l.first) > 0 }

func newBodyBudget(bytes int64, shed func(caller string, held int64) bool) bodyBudget {
	large := [...]line{newLine(), newLine(), newLine()}
	return bodyBudget{max: bytes, shed: shed, small: newLine(), large: large, overdraft: make(chan struct{}, 1)}
}

const (
	// freeBody is the part of each body that the budget does not count.
	freeBody = 64 << 10
	// requestMemory is the resident memory of a tiny queued request: its goroutines, its connection's buffers, and
	// the garbage collector's headroom. With 10,000 of them on Linux, each took 42 to 65 KiB.
	requestMemory = 64 << 10
	// shedInterval is the time that a refused request gets to free its memory, before another one is refused.
	shedInterval = 10 * time.Millisecond

	// A small body takes at most 1/smallShare of the budget. Small bodies may exceed the budget by
	// 1/extraShare, so that a long chat never waits for somebody's photos. The spools get as much.
	smallShare = 64
	extraShare = 8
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

// await reserves memory for a body of the given size, and waits its turn if there is none.
func (b *bodyBudget) await(x *exchange, size int64, caller string) error {
	isSmall := b.isSmall(size - freeBody)
	rank := cluster.High - x.priority
	line := b.large[rank]
	if isSmall {
		line = b.small
	}
	enters := func() bool {
		isItsTurn := isSmall || (!slices.ContainsFunc(b.large[:rank], hasWaiters) && b.leavesRoomFor(size))
		return isItsTurn && b.reserve(x, size, caller) == nil
	}

	// A small body tries even if others wait, because it may make room at a heavier caller's cost.
	if (isSmall || !hasWaiters(line)) && enters() {
		return nil
	}

	var freed, overdraft chan struct{}
	if x.isFromPeer {
		overdraft = b.overdraft
	}

	// Only the first in the line looks for memory.
	for {
		select {
		case line.first <- struct{}{}:
			defer b.leave(line)
			freed = line.freed
		case <-freed:
		case overdraft <- struct{}{}:
			x.hasOverdraft = true
			return nil
		case <-x.ctx.Done():
			return contextError(x.ctx)
		}

		if enters() {
			return nil
		}
	}
}

// leavesRoomFor reports whether a large body would leave as much memory again, to decompress or translate it. A lone one need not.
func (b *bodyBudget) leavesRoomFor(size int64) bool {
	return b.holdsLittle() || b.held.Load()+2*size <= b.max
}

// holdsLittle reports whether all that the budget holds would fit into the extra share of small bodies.
func (b *bodyBudget) holdsLittle() bool { return b.held.Load() <= b.max/extraShare }

// leave makes way for the next body of a line, and for the lines behind it.
func (b *bodyBudget) leave(l line) {
	<-l.first
	b.wakeLines()
}

func (b *bodyBudget) wakeLines() {
	periodic.Wake(b.small.freed)
	for _, l := range b.large {
		periodic.Wake(l.freed)
	}
}

// reserve raises the memory that is counted for an exchange's body to size, until release. It does
// not wait, but returns errNoMemory.
func (b *bodyBudget) reserve(x *exchange, size int64, caller string) error {
	counted := size - freeBody
	more := counted - x.reserved
	if more <= 0 {
		return nil
	}

	if !b.take(more, counted) {
		// Only a client's small request may have a queued one refused.
		mayShed := b.isSmall(counted) && !x.isFromPeer
		if !mayShed || !b.makeRoom(caller, counted) {
			return errNoMemory
		}
		b.held.Add(more)
	}
	x.reserved = counted
	return nil
}

func (b *bodyBudget) isSmall(bytes int64) bool { return bytes <= b.max/smallShare }

// take counts more bytes for something that then holds total, and reports whether they have fitted.
func (b *bodyBudget) take(more, total int64) bool {
	limit := b.max
	if b.isSmall(total) || b.holdsLittle() {
		limit += b.max / extraShare
	}
	return addWithin(&b.held, more, limit)
}

// addWithin adds to a counter unless that would exceed the limit, and reports whether it did.
func addWithin(counter *atomic.Int64, more, limit int64) bool {
	for {
		before := counter.Load()
		if before+more > limit {
			return false
		}
		if counter.CompareAndSwap(before, before+more) {
			return true
		}
	}
}

// giveBack undoes take.
func (b *bodyBudget) giveBack(bytes int64) {
	if bytes > 0 {
		b.held.Add(-bytes)
		b.wakeLines()
	}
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
	b.giveBack(x.reserved)
	if x.hasOverdraft {
		<-b.overdraft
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
	if !l.budget.take(more, l.bytes.Load()+more) {
		return errNoMemory
	}
	l.bytes.Add(more)
	return nil
}

// release returns the memory to the budget. It may be called twice.
func (l *reservation) release() { l.budget.giveBack(l.bytes.Swap(0)) }

// Borrow takes memory from the budget for bodies, until release is called.
func (b *bodyBudget) Borrow(bytes int64) (release func(), err error) {
	memory := &reservation{budget: b}
	return memory.release, memory.reserve(bytes)
}
