package periodic

import (
	"context"
	"sync"
	"time"
)

const (
	// IdleAfter is how long a Pace stays active after Activate.
	IdleAfter = 30 * time.Second
	// IdleInterval is the usual interval of a Ticker while its Pace is idle.
	IdleInterval = 5 * time.Second
)

// Pace slows down the tickers of a node while it is idle. They all slow down at the same moment, so they then tick together, and the
// process wakes once for all of them. The zero value is active. A Pace is safe for concurrent use.
type Pace struct {
	mu        sync.Mutex
	tickers   map[*Ticker]bool
	activated time.Time // last call of Activate
	idle      bool
	periods   int // number of times that it has become idle
}

type paceKey struct{}

// WithPace returns a context whose tickers follow p.
func WithPace(ctx context.Context, p *Pace) context.Context {
	return context.WithValue(ctx, paceKey{}, p)
}

// PaceOf returns the Pace of a context. Without one, it returns a Pace that stays active.
func PaceOf(ctx context.Context) *Pace {
	if p, ok := ctx.Value(paceKey{}).(*Pace); ok {
		return p
	}
	return &Pace{}
}

// Activate gives all tickers their normal intervals for at least IdleAfter.
func (p *Pace) Activate() {
	p.mu.Lock()
	defer p.mu.Unlock()

	p.activated = time.Now()
	if !p.idle {
		return
	}

	p.idle = false
	for t := range p.tickers {
		t.ticker.Reset(t.active)
	}
}

// Relax slows the tickers down, unless Activate was called within IdleAfter.
func (p *Pace) Relax() {
	p.mu.Lock()
	defer p.mu.Unlock()

	if p.idle || time.Since(p.activated) < IdleAfter {
		return
	}

	p.idle = true
	p.periods++
	for t := range p.tickers {
		t.ticker.Reset(t.idle)
	}
}

// Idle reports whether the tickers are slowed down.
func (p *Pace) Idle() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.idle
}

// IdlePeriods returns how often the Pace has become idle.
func (p *Pace) IdlePeriods() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.periods
}

// Ticker is a time.Ticker that follows a Pace. Each change of the Pace restarts it, so its normal interval must be below IdleAfter.
type Ticker struct {
	C <-chan time.Time

	ticker *time.Ticker
	pace   *Pace
	active time.Duration // the normal interval
	idle   time.Duration
}

// NewTicker returns a Ticker that slows down to IdleInterval while the Pace of ctx is idle.
func NewTicker(ctx context.Context, interval time.Duration) *Ticker {
	return PaceOf(ctx).NewTicker(interval, max(interval, IdleInterval))
}

// NewTicker returns a Ticker with its own idle interval, which should be a multiple of IdleInterval.
func (p *Pace) NewTicker(active, idle time.Duration) *Ticker {
	p.mu.Lock()
	defer p.mu.Unlock()

	ticker := time.NewTicker(active)
	if p.idle {
		ticker.Reset(idle)
	}
	t := &Ticker{C: ticker.C, ticker: ticker, pace: p, active: active, idle: idle}

	if p.tickers == nil {
		p.tickers = map[*Ticker]bool{}
	}
	p.tickers[t] = true
	return t
}

// Stop ends the ticks. It must be called.
func (t *Ticker) Stop() {
	t.pace.mu.Lock()
	defer t.pace.mu.Unlock()
	delete(t.pace.tickers, t)
	t.ticker.Stop()
}

// Wait waits for the next tick, and returns false if ctx has ended.
func (t *Ticker) Wait(ctx context.Context) bool { return Await(ctx, t.C) }

// Poll is like Every, but slows down while the Pace of ctx is idle.
func Poll(ctx context.Context, interval time.Duration, do func()) {
	ticker := NewTicker(ctx, interval)
	defer ticker.Stop()
	for ticker.Wait(ctx) {
		do()
	}
}
