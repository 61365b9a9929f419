package supply

import (
	"context"
	"io"
	"sync"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/periodic"
)

// The cluster's download limit is split evenly among the nodes that download from a registry. Each such node holds a lease from the leader,
// which counts them and returns the count with each renewal. Without a leader, a node counts every node that fetches a model, which may be
// too many.

const (
	// readsPerSecond sets the size of a limited read. Each connection waits for one read at most, so small reads let a new limit apply soon.
	readsPerSecond = 64
	// catchUp is how much unused time a download may make up for, because timers are late.
	catchUp = 50 * time.Millisecond
)

// share returns the bytes per second that this node may download, or 0 if there is no limit.
func (x *Supplier) share() int64 {
	limit := x.deps.Bandwidth()
	if limit <= 0 {
		return 0
	}
	downloaders := max(x.downloaders.Load(), 1)
	return max(limit/downloaders, 1)
}

// countDownloaders records how many nodes share the limit. It takes the leader's count. Without a leader,
// that count is 0, and this node counts for itself.
func (x *Supplier) countDownloaders(byLeader int) {
	count := byLeader
	if count <= 0 {
		count = 1
		for _, n := range x.deps.View().Nodes {
			if n.ID != x.deps.Self && n.Condition != cluster.Dead && len(n.Fetches) > 0 {
				count++
			}
		}
	}
	x.downloaders.Store(int64(count))
}

// limited returns a reader that shares this node's part of the limit with all its other downloads.
func (x *Supplier) limited(ctx context.Context, from io.Reader) io.Reader {
	return &limitedReader{ctx: ctx, from: from, supplier: x}
}

type limitedReader struct {
	ctx      context.Context
	from     io.Reader
	supplier *Supplier
}

func (r *limitedReader) Read(p []byte) (int, error) {
	rate := r.supplier.share()
	if rate == 0 {
		return r.from.Read(p)
	}

	size := min(int64(len(p)), rate/readsPerSecond+1)
	n, err := r.from.Read(p[:size])

	timeAtLimit := time.Duration(n) * time.Second / time.Duration(rate)
	wait := r.supplier.pacer.reserve(timeAtLimit)
	if wait > 0 && !periodic.Sleep(r.ctx, wait) {
		return n, context.Cause(r.ctx)
	}
	return n, err
}

// pacer spreads the reads of all connections over time, so that together they stay within the limit.
type pacer struct {
	mu            sync.Mutex
	reservedUntil time.Time
}

// reserve reserves the time d after all earlier reservations, and returns how long the reader must wait until it has passed.
func (p *pacer) reserve(d time.Duration) time.Duration {
	p.mu.Lock()
	defer p.mu.Unlock()

	now := time.Now()
	if earliest := now.Add(-catchUp); p.reservedUntil.Before(earliest) {
		p.reservedUntil = earliest
	}
	p.reservedUntil = p.reservedUntil.Add(d)
	return p.reservedUntil.Sub(now)
}
