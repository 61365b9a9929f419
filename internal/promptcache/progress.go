package promptcache

import (
	"context"
	"errors"
	"sync/atomic"
	"time"
)

// leastTrial is the shortest time over which a speed can be measured.
const leastTrial = 100 * time.Millisecond

// progress is a file that is being checked or fetched in the background. It counts the bytes that are written to it.
type progress struct {
	size  int64
	done  atomic.Int64
	began atomic.Pointer[time.Time] // nil until the first bytes can flow

	cancelled chan error
	ended     chan struct{}
	err       error // valid once ended is closed
}

var errTooSlow = errors.New("processing the prompt is faster")

// start does some work on a file in the background, and then calls after, which may be nil.
func (k *Keeper) start(p *progress, work func(context.Context) error, after func()) {
	end := func(err error) {
		if p.err = err; after != nil {
			after()
		}
		close(p.ended)
	}
	started := k.spawn(func(life context.Context) {
		ctx, cancel := context.WithCancelCause(life)
		defer cancel(nil)
		go func() {
			select {
			case why := <-p.cancelled:
				cancel(why)
			case <-ctx.Done():
			}
		}()
		err := work(ctx)
		if err != nil && ctx.Err() != nil {
			err = context.Cause(ctx)
		}
		end(err)
	})
	if !started {
		end(context.Canceled)
	}
}

// cancel stops the work.
func (p *progress) cancel(why error) {
	select {
	case p.cancelled <- why:
	default:
	}
}

func newProgress(size int64) *progress {
	return &progress{size: size, cancelled: make(chan error, 1), ended: make(chan struct{})}
}

func (p *progress) begin() { p.began.Store(new(time.Now())) }

func (p *progress) Write(b []byte) (int, error) {
	p.done.Add(int64(len(b)))
	return len(b), nil
}

// await waits until the work ends, but no longer than limit. Once the work has run for trial, it returns errTooSlow as soon as the
// rest is expected to take longer than limit.
func (p *progress) await(ctx context.Context, limit, trial time.Duration) error {
	trial = max(trial, leastTrial)
	ticker := time.NewTicker(trial / 4)
	defer ticker.Stop()
	for end := time.Now().Add(limit); ; {
		select {
		case <-p.ended:
			return p.err
		default:
		}
		if left := time.Until(end); left <= 0 || p.rest(trial) > limit {
			return errTooSlow
		}
		select {
		case <-p.ended:
		case <-ticker.C:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

// rest returns how long the work should still take at its speed so far, or 0 during the trial.
func (p *progress) rest(trial time.Duration) time.Duration {
	began, done := p.began.Load(), p.done.Load()
	if began == nil || time.Since(*began) < trial {
		return 0
	}
	return duration(time.Since(*began).Seconds() * float64(p.size-done) / float64(max(done, 1)))
}
