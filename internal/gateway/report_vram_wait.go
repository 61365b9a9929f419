package gateway

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/ollamamax/ollamamax/internal/gateway/local"
)

// A request may have its slot, and still wait inside Ollama until another model's response has ended and frees the VRAM. That is
// reported as queue time.

// These statuses come before the response, and tell the entry node that such a wait begins or ends. Every version
// accepts only four statuses before a response, so a request reports one wait at most.
const (
	vramWaitBeginsStatus = 170
	vramWaitEndsStatus   = 171
)

// vramWait is how long a request has waited for VRAM. The pieces of a batch may wait at the same time, so the longest wait counts.
type vramWait struct {
	mu      sync.Mutex
	waiters int
	since   time.Time // when the first of the waiters began
	longest time.Duration

	endIsAnnounced atomic.Bool // see announceVRAMWait
}

// state returns the length of the wait, and whether it still lasts.
func (w *vramWait) state() (length time.Duration, lasts bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.waiters > 0 {
		return max(w.longest, time.Since(w.since)), true
	}
	return w.longest, false
}

func (w *vramWait) begin() {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.waiters == 0 {
		w.since = time.Now()
	}
	w.waiters++
}

func (w *vramWait) end() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.waiters--
	w.longest = max(w.longest, time.Since(w.since))
}

// followVRAMWait lets the exchange follow a call's wait for VRAM. The caller must call done when the call has returned.
func (x *exchange) followVRAMWait(c *local.Call) (done func()) {
	if x.isFromPeer {
		c.WaitsForVRAM = x.announceVRAMWait
		return func() {}
	}

	// Another node may fail before it ends the wait, and its statuses may still arrive after a cancelled call has returned.
	var begin, end sync.Once
	wait := &x.progress.vram
	hasBegun := false
	done = func() {
		begin.Do(func() {})
		if hasBegun {
			end.Do(wait.end)
		}
	}

	c.WaitsForVRAM = func(waits bool) {
		if !waits {
			done()
			return
		}
		begin.Do(func() {
			hasBegun = true
			wait.begin()
		})
	}
	return done
}

// announceVRAMWait tells the entry node that a wait begins or ends.
func (x *exchange) announceVRAMWait(waits bool) {
	if x.progress.vram.endIsAnnounced.Load() {
		return
	}

	if waits {
		x.inform(vramWaitBeginsStatus)
	} else {
		x.inform(vramWaitEndsStatus)
		x.progress.vram.endIsAnnounced.Store(true)
	}
}
