package local

import (
	"context"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/gateway/local/residency"
	"github.com/ollamamax/ollamamax/internal/lib/periodic"
)

// Some calls send a load, a count or a prefix ahead of their prompt. The model is idle in between, and Ollama would evict it for any load
// that has arrived by then. This file keeps such a preparation from costing a second load.

// arrivesWithin is the time that a prompt takes from here to Ollama's scheduler.
const arrivesWithin = 250 * time.Millisecond

// claimant is a call whose model needs memory in the main Ollama until the call ends.
type claimant struct{ model cluster.Model }

// claimMemory adds the call to Engines.claimants if it needs memory. A call that has to load its model first waits until the prompts
// of earlier preparations are on their way, as it would in Ollama's queue.
func (v *visit) claimMemory() error {
	if !v.goesToMainOllama() || !runsHere(v.Request.Key(), v.held) {
		return nil
	}
	if v.unloads() {
		return v.awaitRestore()
	}

	for hold := v.claimUnlessHeld(); hold != nil; hold = v.claimUnlessHeld() {
		began := time.Now()
		if !periodic.Await(v.ctx, hold) {
			return context.Cause(v.ctx)
		}
		v.report.Fit.Loading += time.Since(began)
	}
	return nil
}

// claimUnlessHeld sets v.claimant, or returns a channel that is closed when the call may try again.
func (v *visit) claimUnlessHeld() <-chan struct{} {
	v.e.mu.Lock()
	mayBeHeld := len(v.e.holds) > 0 && !v.own && v.endHold == nil
	v.e.mu.Unlock()
	// The preparation may have evicted the call's model.
	if mayBeHeld {
		v.refreshBeforeCall()
	}

	v.e.mu.Lock()
	defer v.e.mu.Unlock()
	_, isLoaded := v.loaded()
	needsLoad := !isLoaded || slices.Contains(v.e.reserved, keyOf(v.held))
	if mayBeHeld && needsLoad && len(v.e.holds) > 0 {
		return v.e.holds[0]
	}
	v.claimant = &claimant{model: v.held}
	v.e.claimants = append(v.e.claimants, v.claimant)
	return nil
}

// mayPrepare reports whether the model can be loaded ahead of its prompt, and then stays unless another one evicts it.
func (v *visit) mayPrepare() bool { return hasLocalRunner(&v.held) && !v.unloadsAfterwards() }

// mayBeEvicted reports whether a call for another model may be waiting in Ollama for the memory of this call's model.
func (v *visit) mayBeEvicted() bool {
	// The node does not follow the calls of an added Ollama.
	return v.call != nil && v.e.isLoadingBeside(v.call.Key)
}

// isLoadingBeside reports whether a load may be under way while a call uses another runner than the given one.
func (e *Engines) isLoadingBeside(key string) bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	usesOtherModel := func(c *claimant) bool { return keyOf(c.model) != key }
	return e.state.IsLoading() && slices.ContainsFunc(e.claimants, usesOtherModel)
}

// missesJob reports whether the call asks about a job whose model is idle again, or has to make room. It would then cause a load.
func (v *visit) missesJob() bool {
	if v.Detour != cluster.AsksAboutJob || !v.goesToMainOllama() || v.target.Engine.PredatesFitting() {
		return false
	}
	v.refresh()
	loaded, _ := v.loaded()
	return !loaded.IsInUse() || v.e.isLoadingBeside(keyOf(v.held))
}

// holdLoads makes the calls that would load a model wait, until releaseLoads.
func (v *visit) holdLoads() {
	if v.endHold != nil || !v.target.IsMain() {
		return
	}

	e := v.e
	hold := make(chan struct{})
	e.mu.Lock()
	defer e.mu.Unlock()
	e.holds = append(e.holds, hold)

	v.endHold = sync.OnceFunc(func() {
		e.mu.Lock()
		defer e.mu.Unlock()
		e.holds = slices.DeleteFunc(e.holds, func(other chan struct{}) bool { return other == hold })
		close(hold)
	})
}

func (v *visit) releaseLoads() {
	if v.endHold != nil {
		v.endHold()
	}
}

// sendPrompt sends the call itself, and lets the loads go on that have waited for it.
func (v *visit) sendPrompt(out *http.Request) (*http.Response, error) {
	if v.endHold != nil {
		time.AfterFunc(arrivesWithin, v.endHold)
	}
	return v.roundTrip(out)
}

// loadAhead loads the model as the prompt would. After a failure, the prompt meets the same error in its client's API format.
func (v *visit) loadAhead() {
	began := time.Now()
	v.holdLoads()
	status, _, _ := v.ask(v.loadRequest(), maxErrorBytes)
	v.report.Fit.Loading += time.Since(began)
	if status != http.StatusOK {
		return
	}

	if v.call != nil {
		v.e.tell(residency.Responded{Call: v.call})
	}
	v.hasLoaded = v.refresh()
}

// staysLoaded reports whether a listed runner will still be there for a call that is sent now.
func (e *Engines) staysLoaded(key string, l cluster.Loaded) bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	isCurrent := e.state.Status(key, time.Now()).IsCurrent
	return isCurrent && !e.state.IsLoading() && keepAliveLeft(l) != residency.AtOnce
}
