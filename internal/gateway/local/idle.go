package local

import (
	"context"
	"time"

	"github.com/ollamamax/ollamamax/internal/lib/periodic"
	"github.com/ollamamax/ollamamax/internal/window"
)

// No route tells whether a model is responding to a program that uses Ollama directly. But Ollama sets a model's expiry whenever the
// model becomes idle. So the node sends a call without a prompt, and the model is idle once its expiry has moved after that.

const (
	// clockTick is longer than a step of Ollama's clock on any system.
	clockTick = 20 * time.Millisecond
	// idleLookEvery is the longest time between two looks at a model that is responding.
	idleLookEvery = 500 * time.Millisecond
	// overtakableFor is how long later calls may overtake a reload that waits for a direct request. While their responses overlap, the
	// model never becomes idle, so the end of that request cannot be seen.
	overtakableFor = time.Minute
)

// awaitIdle comes before a reload that only the node wants, when none of its own calls uses the runner. It waits until Ollama too
// counts the model as idle. The caller holds the lock, which is released meanwhile.
func (v *visit) awaitIdle() error {
	tokens := v.presentWindow()
	v.sawIdle = true
	v.e.mu.Unlock()
	defer v.e.mu.Lock()

	// Until then, /api/ps does not show a keep-alive that those calls have set, and the reload would lose it.
	began := time.Now()
	if v.hasWaited {
		periodic.Sleep(v.ctx, idleLag)
	}
	if v.mayHaveOtherClients() {
		v.awaitDirectResponses(tokens)
	}
	v.report.Fit.Loading += time.Since(began)
	return context.Cause(v.ctx)
}

// mayHaveOtherClients is Deps.HasOtherClients with a time limit, because listing a busy machine's connections can take seconds.
func (v *visit) mayHaveOtherClients() bool {
	ctx, cancel := context.WithTimeout(v.ctx, idleLag)
	defer cancel()
	connected := make(chan bool, 1)
	go func() { connected <- v.e.deps.HasOtherClients(ctx) }()
	select {
	case has := <-connected:
		return has
	case <-ctx.Done():
		return true
	}
}

// awaitDirectResponses returns when the model, which is loaded with a window of so many tokens, is idle or gone. It gives up after
// LoadTimeout, because a server that imitates Ollama may never move an expiry.
func (v *visit) awaitDirectResponses(tokens int) {
	began := time.Now()
	before := v.expiry(tokens)
	if before.IsZero() {
		return
	}

	// A model that is about to expire gets no call, because that might load it again. It is gone as soon as it is idle.
	if before.Sub(began) > viewLag {
		periodic.Sleep(v.ctx, clockTick)
		_, _, _ = v.ask(v.loading(window.Plan{Tokens: tokens, NumCtx: tokens}), maxError) // after an error, the model is gone
	}

	for pause := clockTick; !v.hasBecomeIdle(tokens, before); pause = min(2*pause, idleLookEvery) {
		if pause >= idleLag {
			v.letLaterCallsOvertake()
		}
		slept := periodic.Sleep(v.ctx, pause)
		if !slept || time.Since(began) > LoadTimeout {
			return
		}
	}
}

// hasBecomeIdle reports whether the model has a new expiry, or is gone.
func (v *visit) hasBecomeIdle(tokens int, before time.Time) bool {
	first := v.expiry(tokens)
	if first.Equal(before) {
		return false
	}

	// The expiry of a model that has never been idle moves with the clock.
	periodic.Sleep(v.ctx, clockTick)
	return v.expiry(tokens).Equal(first)
}

// expiry returns when the model expires, or the zero time unless it is loaded with a window of so many tokens.
func (v *visit) expiry(tokens int) time.Time {
	v.refresh()
	loaded, _ := v.model.loadedIn(v.to)
	if loaded.ContextLength != tokens || isStopped(v.to) {
		return time.Time{}
	}
	return loaded.ExpiresAt
}

// letLaterCallsOvertake lets other requests go on while the call waits for a direct one.
func (v *visit) letLaterCallsOvertake() {
	v.e.mu.Lock()
	if v.overtakableUntil.IsZero() {
		v.overtakableUntil = time.Now().Add(overtakableFor)
		v.stopBlockingOthers()
		v.model.notify()
		v.e.deps.Log.Info("a reload waits for a response to a program that uses Ollama directly", "id", v.Request.ID, "model", v.held.Name)
	}
	v.e.mu.Unlock()
	v.park()
}
