package local

import (
	"context"
	"sync"
	"time"

	"github.com/ollamamax/ollamamax/internal/gateway/local/residency"
	"github.com/ollamamax/ollamamax/internal/lib/periodic"
	"github.com/ollamamax/ollamamax/internal/window"
)

// No route tells whether a model is responding to a program that uses Ollama directly. But Ollama sets a model's expiry whenever the
// model becomes idle. So the node sends a call without a prompt, and the model is idle once its expiry has moved after that.

const (
	// clockTick is longer than a step of Ollama's clock on any system.
	clockTick = 20 * time.Millisecond
	// maxPollInterval is the longest time between two checks of a model that is responding.
	maxPollInterval = 500 * time.Millisecond
)

// awaitIdle waits until Ollama could begin a reload at once. It is called before a reload that the client has not asked for, once the
// node's other calls for the model have ended. If the wait takes too long, the call does without a larger context window, as it would
// with Ollama alone.
func (v *visit) awaitIdle(plan window.Plan) {
	began := time.Now()
	// The reload would lose a keep-alive that the list does not show yet.
	defer v.refresh()

	v.e.mu.Lock()
	tokens := v.presentWindow(v.e.state.Status(v.model.key, began))
	v.claimant.awaitsIdle = plan.Evicts
	v.e.mu.Unlock()

	isIdle := true
	if plan.Evicts {
		isIdle = v.poll(began, func() bool { return v.e.deps.Busy() == 0 })
	}
	if isIdle && v.mayHaveOtherClients() {
		isIdle = v.awaitDirectResponses(tokens, began)
	}

	if !isIdle && v.ctx.Err() == nil {
		v.e.deps.Log.Warn("a context window cannot grow, because Ollama has not been idle", "id", v.Request.ID, "for", residency.IdleTimeout)
		v.need.Freedom = min(v.need.Freedom, window.MayShare)
		v.need.MayRefuse = false
	}
}

// poll reports whether a condition comes true within residency.IdleTimeout. Other requests go on meanwhile.
func (v *visit) poll(began time.Time, holds func() bool) bool {
	letOthersOvertake := sync.OnceFunc(func() {
		v.e.deps.Log.Info("a reload waits for a direct request, or for a model that it may evict", "id", v.Request.ID, "model", v.held.Name)
		v.parkIfAsked(v.e.tell(residency.Stalled{Call: v.call}))
	})

	for pause := clockTick; !holds(); pause = min(2*pause, maxPollInterval) {
		if pause >= residency.IdleLag {
			letOthersOvertake()
		}
		slept := periodic.Sleep(v.ctx, pause)
		if !slept || time.Since(began) > residency.IdleTimeout {
			return false
		}
	}
	return true
}

// mayHaveOtherClients is Deps.HasOtherClients with a time limit, because listing a busy machine's connections can take seconds.
func (v *visit) mayHaveOtherClients() bool {
	ctx, cancel := context.WithTimeout(v.ctx, residency.IdleLag)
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

// awaitDirectResponses waits for the model's responses to other programs, and reports whether it became idle or was unloaded in time.
// tokens is the context window with which it is loaded.
func (v *visit) awaitDirectResponses(tokens int, began time.Time) bool {
	before := v.expiry(tokens)
	if before.IsZero() {
		return true
	}

	// This call's options differ from those with which the node has loaded the model, so even without a prompt it would cause a reload.
	// It therefore sends nothing, and waits only for a runner that has never been idle. Such a runner is not the node's: a direct request
	// has just loaded it, perhaps with these very options.
	if v.optionsDiffer && !v.e.status(v.model.key).IsOwners(began) {
		return v.poll(began, func() bool { return v.hasEverBeenIdle(tokens, v.expiry(tokens)) })
	}

	// A model that is about to expire gets no call, because that might load it again. It is gone as soon as it is idle.
	if time.Until(before) > residency.ListLag {
		periodic.Sleep(v.ctx, clockTick)
		// The result does not matter, because after an error the model is gone.
		request := v.loadRequest(window.Plan{Tokens: tokens, NumCtx: tokens})
		_, _, _ = v.ask(request, maxErrorBytes)
	}
	return v.poll(began, func() bool { return v.hasBecomeIdle(tokens, before) })
}

// hasBecomeIdle reports whether the model has a new expiry, or is gone.
func (v *visit) hasBecomeIdle(tokens int, before time.Time) bool {
	present := v.expiry(tokens)
	return !present.Equal(before) && v.hasEverBeenIdle(tokens, present)
}

// hasEverBeenIdle reports whether the model's present expiry stands still. Until a model has been idle once, it moves with the clock.
func (v *visit) hasEverBeenIdle(tokens int, present time.Time) bool {
	periodic.Sleep(v.ctx, clockTick)
	return v.expiry(tokens).Equal(present)
}

// expiry returns when the model expires, or the zero time unless it is loaded with a window of so many tokens.
func (v *visit) expiry(tokens int) time.Time {
	v.refresh()
	loaded, _ := v.model.loadedIn(v.target)
	if loaded.ContextLength != tokens || v.target.Engine.IsStopped() {
		return time.Time{}
	}
	return loaded.ExpiresAt
}
