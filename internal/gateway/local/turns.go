package local

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/gateway/local/residency"
	"github.com/ollamamax/ollamamax/internal/lib/periodic"
)

// Ollama evicts only an idle model, and sends requests for a loaded model past all others. So a model keeps the GPU while its requests
// overlap, which saves loads. That is its turn. With Ollama alone, a job that never ends therefore starves every other model.
//
// This file ends a turn once it has kept a load waiting for too long: the busy model's next calls wait here until it is idle. Ollama then
// evicts it if it has to. If it does not, the calls go on after a second, so nothing has to predict an eviction.

const (
	// loadsPerTurn lengthens the turns of a model that loads slowly, so that loads take at most a fifth of the time.
	loadsPerTurn = 4
	longestTurn  = 5 * time.Minute
)

// turn is the time in which a model has been busy.
type turn struct {
	began  time.Time
	length time.Duration // how long it may keep a load waiting
}

// claimant is a call whose model needs memory in the main Ollama until the call ends. Engines.mu guards it.
type claimant struct {
	cluster.Urgency
	model     cluster.Model
	options   runnerChoice
	arrivedAt time.Time

	isBlocked   bool // it waits in awaitTurn
	reloads     bool // its options need another runner, and package residency does not bound that wait
	awaitsIdle  bool // it waits for other models' responses before it grows its window
	hasResponse bool
}

// runnerChoice has the options of a call for which Ollama reloads a model.
type runnerChoice struct {
	hash   uint64
	numCtx int
}

// claimMemory adds the call to Engines.claimants if it needs memory, and waits until it may use its model.
func (v *visit) claimMemory() error {
	held, _ := v.target.Model(v.Request.Key())
	if !v.goesToMainOllama() || !runsHere(v.Request.Key(), held) || v.unloads() {
		return nil
	}

	options := runnerChoice{hash: v.Request.Runner, numCtx: v.Request.NumCtx}
	v.claimant = claimant{Urgency: v.Urgency, model: held, options: options, arrivedAt: time.Now()}
	v.e.mu.Lock()
	v.e.claimants = append(v.e.claimants, &v.claimant)
	v.e.mu.Unlock()

	// A call that is already admitted counts as a use of its model, which could then never become idle.
	if v.isAdmitted {
		return nil
	}
	return v.awaitTurn()
}

// awaitTurn waits while the turn of the call's model is over.
func (v *visit) awaitTurn() error {
	for v.e.updateBlocked(&v.claimant) {
		if !periodic.Sleep(v.ctx, residency.IdleLag) {
			return context.Cause(v.ctx)
		}
		v.report.Fit.Loading += residency.IdleLag
	}
	return nil
}

// updateBlocked updates c.isBlocked, and returns it. It takes the lock.
func (e *Engines) updateBlocked(c *claimant) bool {
	e.mu.Lock()
	defer e.mu.Unlock()

	now := time.Now()
	runner := e.state.Status(keyOf(c.model), now)
	t := turn{began: runner.BusySince, length: min(max(loadsPerTurn*runner.LoadTime, cluster.UsualTurn), longestTurn)}
	c.isBlocked = !t.began.IsZero() && e.isTurnOver(c, t, now)
	return c.isBlocked
}

// isTurnOver reports whether an earlier call has waited long enough for its load, so that c must not pass it.
func (e *Engines) isTurnOver(c *claimant, t turn, now time.Time) bool {
	// Claimants are in the order of arrival. While a call for c's runner that is older than the waiter still runs, the load cannot begin,
	// so c may pass.
	olderResponseRuns := false
	for _, earlier := range e.claimants[:slices.Index(e.claimants, c)] {
		if earlier.sharesWeights(c) && earlier.options == c.options {
			olderResponseRuns = olderResponseRuns || !earlier.isBlocked
			continue
		}

		isDue := earlier.Priority > c.Priority || (!olderResponseRuns && earlier.isOverdue(t, now))
		if isDue && e.awaitsMemory(earlier, c) {
			return true
		}
	}
	return false
}

func (c *claimant) sharesWeights(other *claimant) bool { return keyOf(c.model) == keyOf(other.model) }

// isOverdue reports whether the call has let a model's requests pass for long enough. That counts from the call's arrival or the turn's
// start, whichever is later. A call does not wait for a turn that was already long when it arrived, because a client that gives up early
// and retries would otherwise never be served.
func (c *claimant) isOverdue(t turn, now time.Time) bool {
	passedFor := min(now.Sub(c.arrivedAt), now.Sub(t.began))
	return passedFor >= min(cmp.Or(c.Patience, t.length), t.length) || c.arrivedAt.Sub(t.began) >= t.length
}

// awaitsMemory reports whether a call may be waiting for the runner that another one would use. That is so if its own model is not
// loaded, if it waits to grow its window, or if it has to reload the same weights.
func (e *Engines) awaitsMemory(waiter, user *claimant) bool {
	_, isLoaded := loadedIn(e.main(), keyOf(waiter.model))
	replacesRunner := waiter.reloads && waiter.sharesWeights(user)
	needsMemory := !isLoaded || waiter.awaitsIdle || replacesRunner
	return needsMemory && !waiter.hasResponse
}

// hasCallWithOtherOptions reports whether calls with other options use the weights of the call's model. The caller holds the lock.
func (v *visit) hasCallWithOtherOptions() bool {
	c := &v.claimant
	return slices.ContainsFunc(v.e.claimants, func(other *claimant) bool {
		return !other.isBlocked && other.sharesWeights(c) && other.options != c.options
	})
}
