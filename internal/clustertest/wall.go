package clustertest

import (
	"sync"
	"time"
)

// WallClock is a node's node.Host.Wall. A simulated process cannot be paused, so a suspend is Isolate with a stopped WallClock.
type WallClock struct {
	mu      sync.Mutex
	offset  time.Duration
	stopped time.Time
}

func (w *WallClock) now() time.Time {
	w.mu.Lock()
	defer w.mu.Unlock()
	if !w.stopped.IsZero() {
		return w.stopped
	}
	return time.Now().Add(w.offset)
}

// Stop makes the clock stand still.
func (w *WallClock) Stop() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.stopped = time.Now().Add(w.offset)
}

// Set makes the clock run, and show the true time plus an offset.
func (w *WallClock) Set(offset time.Duration) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.stopped, w.offset = time.Time{}, offset
}
