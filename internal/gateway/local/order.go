package local

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/ollamamax/ollamamax/internal/dialect"
	"github.com/ollamamax/ollamamax/internal/window"
)

// This file orders the calls for one runner, which is Ollama's process for a loaded model. A call that needs another context window or
// other options makes Ollama replace the runner. That is a reload.
//
// A reload that waits inside Ollama cannot be withdrawn, blocks every other load, and waits for ever if a request with keep_alive
// reaches the model meanwhile (ollama/ollama#17408). So it waits here instead, by these rules:
//
//  1. A reload waits until the model's responses have ended. If only the node wants the reload, it also waits for the responses to
//     programs that use Ollama directly (idle.go).
//  2. While an earlier response is running, the reload cannot begin anyway. So later calls that can use the loaded runner overtake
//     it, as they would in Ollama.
//  3. Once the earlier responses have ended, the runner drains: new calls wait, so that they cannot starve the reload.
//  4. If the drain takes too long, the responses that are still running count as earlier ones, and rule 2 applies again.

const (
	// maxParked is the number of waiting calls for one model that give their slots back. Without a limit, all long prompts would leave
	// the scheduler's queue, which is fair and can send them to other nodes.
	maxParked = 3
	// firstDrain is how long a runner drains at first. Each further try is twice as long, so one of them outlasts any responses.
	firstDrain = 10 * time.Second
)

// waiter is a call's place among the other calls for its runner. Engines.mu guards it.
type waiter struct {
	number        int           // the call's position in the order of arrival
	earlierBelow  int           // calls with a number below this count as earlier ones too; see rule 4
	drainTime     time.Duration // the time limit of the last drain
	drainTimer    *time.Timer   // nil unless the runner drains for the call
	hasWaited     bool          // it has waited for other calls of the node
	awaitsIdle    bool          // it waits in awaitIdle, and all calls may overtake it
	sawIdle       bool          // awaitIdle has ended since the call last waited for others
	optionsDiffer bool          // its options differ from those with which the node has loaded the runner
	sharedRunner  bool          // another call has been active during this round

	// waitsForResponses makes the call wait like a reload, even if it could share the runner.
	waitsForResponses bool
}

// decide returns the call's window, as soon as the call may use the runner or replace it. The call is then active, until leaveRunner.
func (v *visit) decide() (window.Plan, error) {
	m := v.model
	v.e.mu.Lock()
	defer v.e.mu.Unlock()
	defer v.stopWaiting()

	for {
		plan, reloads := v.plan()
		reloads = reloads || (v.waitsForResponses && len(m.active) > 0)
		if reloads {
			v.beginWaiting()
		}

		// A reload that the client has asked for would meet the same direct requests with Ollama alone.
		isOurReload := reloads && (plan.NumCtx > 0 || plan.Load)
		var err error
		switch {
		case !m.admits(v, reloads):
			err = v.awaitChange(reloads)
		case isOurReload && !v.sawIdle:
			err = v.awaitIdle(plan)
		case v.mayBlockEviction():
			err = v.awaitEviction()
		default:
			v.sendKeepAliveOnce(reloads)
			v.enterRunner(&plan)
			return plan, nil
		}
		if err != nil {
			return window.Plan{}, err
		}
	}
}

// plan chooses the call's window, and reports whether that needs another runner. If the call has other options than the runner and
// may replace it now, they become the runner's. The caller holds the lock.
func (v *visit) plan() (plan window.Plan, reloads bool) {
	m := v.model
	now := time.Now()
	v.updateTarget()
	v.e.followModel(m, v.target, now)
	m.usedAt = now

	plan, reloads = v.planWindow(now)

	// Both values are hashes: one of the request's options, and one of the model's own.
	options := v.Request.Runner + v.held.OwnOptions
	if v.own || options == m.options {
		return plan, reloads
	}

	// A call that waits to replace the runner has reset Loaded, but the runner is still there.
	_, isListed := m.loadedIn(v.target)
	awaitsReplacement := isListed && len(m.waiting) > 0
	hasRunner := len(m.active) > 0 || m.Loaded > 0 || awaitsReplacement

	// A request without num_gpu takes a runner with any number of layers on the GPU.
	onlyLacksNumGPU := options == m.optionsWithoutNumGPU
	if onlyLacksNumGPU && hasRunner && !reloads {
		return plan, false
	}

	// What is known of the runner holds for its present options, so it is dropped only when nobody uses them any more.
	if !m.admits(v, true) {
		return window.Plan{}, true
	}
	m.useOptions(options, v.Fields.NumGPU, dialect.RunnerOptions(v.object().Get("options")))

	// If the node has loaded the runner, Ollama alone would reload it too. awaitDirectResponses checks that it is still that runner.
	v.optionsDiffer = !onlyLacksNumGPU && !v.ownership.isOwners(now)
	return v.planWindow(now)
}

// planWindow chooses the call's window, and reports whether that needs another runner. It ignores the call's other options.
func (v *visit) planWindow(now time.Time) (plan window.Plan, reloads bool) {
	v.unloadsAtOnce = v.staysUnloaded(now)
	facts := v.e.factsOf(v.model, v.target, v.held, now)
	facts.Unlisted = v.unloadsAtOnce
	if v.takesMemoryBack() {
		facts.Memory.Pinned = 0
	}
	facts.MayBeFull = v.loads == 0 && v.e.fullness(v.target, now) == mayBeFull && v.fitsBesidePinned(now)

	plan = window.Decide(facts, v.need, now)
	// If one load has not revealed the default window, only the refusal of a prompt can.
	if plan.Why == window.ShowsDefault && v.loads > 0 {
		plan.Load = false
	}

	// If either window is Ollama's unknown default, a prompt does not count as a reload, and is sent as it would be with Ollama alone.
	wanted := cmp.Or(plan.Tokens, v.model.LastDefault)
	present := v.presentWindow()
	differs := wanted > 0 && present > 0 && wanted != present

	// A separate load does count as one if its window may differ from the present one.
	replacesExplicitWindow := plan.Tokens == 0 && v.model.explicitWindow > 0
	mayDiffer := wanted == 0 || replacesExplicitWindow
	loadsUnknownWindow := plan.Load && present > 0 && mayDiffer
	return plan, differs || loadsUnknownWindow || plan.Evicts
}

// presentWindow returns the context window that the runner has or is getting; 0 if there is none, or if it is unknown.
func (v *visit) presentWindow() int {
	m := v.model

	// A call's plan counts only until the engine shows the runner, because Ollama's default may have changed.
	isSettled := m.loads == 0 && m.Loaded > 0
	if len(m.active) > 0 && !isSettled {
		last := m.active[len(m.active)-1]
		return cmp.Or(last.report.Fit.Window, last.model.LastDefault)
	}
	listed, _ := m.loadedIn(v.target)
	return cmp.Or(m.Loaded, listed.ContextLength)
}

// admits reports whether a call may go to the engine now.
func (r *runner) admits(v *visit, reloads bool) bool {
	// A reload needs the runner for itself, and keeps it until its prompt is sent.
	if reloads && len(r.active) > 0 {
		return false
	}
	if r.reloader != nil {
		return r.reloader == v
	}

	earlierCallWaits := len(r.waiting) > 0 && r.waiting[0].number < v.number
	if !earlierCallWaits {
		return true
	}

	return !reloads && !r.drainsFor(r.waiting[0])
}

// drainsFor reports whether a call waits only for responses that have overtaken it.
func (r *runner) drainsFor(v *visit) bool {
	isEarlier := func(other *visit) bool { return other.number < max(v.number, v.earlierBelow) }
	return !v.awaitsIdle && !slices.ContainsFunc(r.active, isEarlier)
}

// beginWaiting adds the call to those that need another runner. The caller holds the lock.
func (v *visit) beginWaiting() {
	m := v.model
	if !slices.Contains(m.waiting, v) {
		m.waiting = append(m.waiting, v)
		slices.SortFunc(m.waiting, func(a, b *visit) int { return cmp.Compare(a.number, b.number) })
	}
}

// stopWaiting undoes beginWaiting. The caller holds the lock.
func (v *visit) stopWaiting() {
	m := v.model
	if v.drainTimer != nil {
		v.drainTimer.Stop()
		v.drainTimer = nil
	}

	if at := slices.Index(m.waiting, v); at >= 0 {
		m.waiting = slices.Delete(m.waiting, at, at+1)
		m.notify()
	}
}

// enterRunner counts the call among those that use the runner. The caller holds the lock.
func (v *visit) enterRunner(plan *window.Plan) {
	m := v.model
	v.carryKeepAlive(plan)

	// Later calls wait until the prompt is sent, and so never get a window that turns out not to fit.
	if plan.Load {
		m.reloader = v
	}

	m.explicitWindow = cmp.Or(plan.NumCtx, v.need.NumCtx)
	m.requestedDefault = nil
	if m.explicitWindow == 0 {
		m.requestedDefault = m.defaultWindow
	}
	if !v.own {
		m.clientWindow = cmp.Or(v.need.NumCtx, m.Default)
	}

	// Once the model has been idle, no eviction waits for it any more.
	m.mayBeEvicted = m.mayBeEvicted && v.modelIsBusy()
	v.waitsForResponses = false

	m.active = append(m.active, v)
	for _, call := range m.active {
		call.sharedRunner = len(m.active) > 1
	}
	v.report.Fit.Window = plan.Tokens
	v.report.Fit.Default = m.Default
}

// leaveRunner notes that the call's round or its response is over.
func (v *visit) leaveRunner() {
	v.e.mu.Lock()
	defer v.e.mu.Unlock()
	v.model.active = slices.DeleteFunc(v.model.active, func(other *visit) bool { return other == v })
	v.model.notify()
}

// stopReloading lets the calls go on that have waited for this one's load. The caller holds the lock.
func (v *visit) stopReloading() {
	if v.model.reloader == v {
		v.model.reloader = nil
		v.model.notify()
	}
}

// awaitChange waits until another call has left the runner, or has stopped waiting for it. The caller holds the lock, which is
// released meanwhile.
func (v *visit) awaitChange(reloads bool) error {
	m := v.model
	v.stopBlockingOthers()
	v.sawIdle = false
	v.optionsDiffer = false
	v.hasWaited = true

	if m.changed == nil {
		m.changed = make(chan struct{})
	}
	changed := m.changed

	waitsForResponse := reloads && len(m.active) > 0 && m.reloader == nil
	if waitsForResponse {
		v.limitDrain()
	}

	v.e.mu.Unlock()
	defer v.e.mu.Lock()
	if waitsForResponse {
		v.park()
	}
	return v.waitFor(changed)
}

// limitDrain ends the draining of the runner after a while, if it drains for this waiting call. The caller holds the lock.
func (v *visit) limitDrain() {
	isDraining := v.model.waiting[0] == v && v.model.drainsFor(v)
	if !isDraining || v.drainTimer != nil {
		return
	}

	v.drainTime = max(firstDrain, 2*v.drainTime)
	v.drainTimer = time.AfterFunc(v.drainTime, func() {
		v.e.mu.Lock()
		defer v.e.mu.Unlock()
		v.drainTimer = nil
		v.earlierBelow = v.e.arrivals + 1
		v.model.notify()
	})
}

// stopBlockingOthers stops holding back other calls before a wait, or two calls could wait for each other. The caller holds the lock.
func (v *visit) stopBlockingOthers() {
	v.stopReloading()
	v.releaseOtherModels(0)

	// Those calls may change the keep-alive, so the next load has to read it again.
	v.keepAlive = 0
}

// park gives the call's slot back to the scheduler, so that other requests can use the runner meanwhile.
func (v *visit) park() {
	v.e.mu.Lock()
	mayPark := v.Parked != nil && slices.Index(v.model.waiting, v) < maxParked
	v.e.mu.Unlock()
	if mayPark {
		v.Parked()
		v.Parked = nil
	}
}

// notify wakes the calls that wait in awaitChange. The caller holds the lock.
func (r *runner) notify() {
	if r.changed != nil {
		close(r.changed)
		r.changed = nil
	}
}

// waitFor waits until a channel is closed. The wait is reported as loading time, as it would be inside the engine.
func (v *visit) waitFor(closed <-chan struct{}) error {
	began := time.Now()
	select {
	case <-closed:
		v.report.Fit.Loading += time.Since(began)
		return nil
	case <-v.ctx.Done():
		return context.Cause(v.ctx)
	}
}
