package local

import (
	"context"
	"net/http"
	"time"

	"github.com/ollamamax/ollamamax/internal/window"
)

// An engine reloads a model whenever two successive requests differ in their windows, and requests may overtake each other on their
// way to it. So a reload waits until the engine has responded to the earlier requests, as it would inside the engine. Later requests
// wait until its prompt is sent, and so never get a window that turns out not to fit.

// arrivesWithin is the time that a prompt takes from here to the engine's scheduler.
const arrivesWithin = 250 * time.Millisecond

// decide returns the call's window, as soon as no other call is changing it. closeRound must follow.
func (v *visit) decide() (window.Plan, error) {
	e := v.e
	m := v.model
	e.mu.Lock()
	defer e.mu.Unlock()
	noOtherReload := func() bool { return m.reloader == nil || m.reloader == v }
	err := v.await(noOtherReload)
	if err != nil {
		return window.Plan{}, err
	}
	now := time.Now()
	v.updateTarget()
	e.followModel(m, v.to, now)
	m.usedAt = now
	if !v.own {
		m.useOptions(v.Request.Runner + v.held.OwnOptions)
	}
	v.unloadsAtOnce = v.staysUnloaded(now)
	facts := e.factsOf(m, v.to, v.held, now)
	facts.Unlisted = v.unloadsAtOnce
	facts.MayBeFull = v.loads == 0 && e.fullness(v.to, now) == mayBeFull && v.fitsBesidePinned(now)
	plan := window.Decide(facts, v.need, now)
	if plan.Why == window.ShowsDefault && v.loads > 0 { // a load has not revealed the default window, so only a refusal can
		plan.Load = false
	}
	v.carryKeepAlive(&plan)
	if plan.Load {
		m.reloader = v
	}
	m.open++
	v.report.Fit.Window = plan.Tokens
	v.report.Fit.Default = m.Default
	return plan, nil
}

// closeRound notes that the engine has responded to all that was sent since decide.
func (v *visit) closeRound() {
	v.e.mu.Lock()
	defer v.e.mu.Unlock()
	v.model.open--
	v.model.notify()
}

// awaitEarlier waits until the engine has responded to all other calls for the model.
func (v *visit) awaitEarlier() error {
	v.e.mu.Lock()
	defer v.e.mu.Unlock()
	return v.await(func() bool { return v.model.open == 1 })
}

// await waits until reached returns true. The caller holds the lock, which is released during the wait.
func (v *visit) await(reached func() bool) (err error) {
	for err == nil && !reached() {
		v.releaseOtherModels(0) // or two models could wait for each other
		if v.model.changed == nil {
			v.model.changed = make(chan struct{})
		}
		changed := v.model.changed
		v.e.mu.Unlock()
		err = v.waitFor(changed)
		v.e.mu.Lock()
	}
	return err
}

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

// awaitOtherModels holds back a call that would load its model while another model is loaded for a prompt that is yet to be sent.
// The engine could evict that model in between, and would have to load it twice. If prepares is set, this call then holds back
// the calls for other models in the same way.
func (v *visit) awaitOtherModels(prepares bool) error {
	for loaded := false; v.sent == nil; {
		sent := v.nextOtherModel(prepares, loaded)
		if sent == nil {
			break
		}
		v.refresh()
		_, loaded = v.to.RunnerOf(v.Request.Key())
		if loaded {
			continue
		}
		if err := v.waitFor(sent); err != nil {
			return err
		}
	}
	return nil
}

// nextOtherModel returns the channel of a call for another model that this call may have to wait for, or nil if it can go on. In
// that case, and if prepares is set, it enters the call into Engines.preparing.
func (v *visit) nextOtherModel(prepares, loaded bool) <-chan struct{} {
	v.e.mu.Lock()
	defer v.e.mu.Unlock()
	for sent, r := range v.e.preparing {
		if r != v.model.runner && !loaded {
			return sent
		}
	}
	if prepares {
		v.sent = make(chan struct{})
		v.e.preparing[v.sent] = v.model.runner
	}
	return nil
}

// sendPrompt sends the call itself, and lets the calls go on that have waited for it.
func (v *visit) sendPrompt(out *http.Request) (*http.Response, error) {
	if v.model != nil && !v.unloads() {
		if err := v.awaitOtherModels(false); err != nil {
			return nil, err
		}
		v.releaseOthers(arrivesWithin)
	}
	return v.roundTrip(out)
}

// releaseOthers lets the calls for the same model go on at once, and those for other models after a time.
func (v *visit) releaseOthers(after time.Duration) {
	v.e.mu.Lock()
	defer v.e.mu.Unlock()
	if v.model.reloader == v {
		v.model.reloader = nil
		v.model.notify()
	}
	v.releaseOtherModels(after)
}

// releaseOtherModels lets the calls that wait for this one in awaitOtherModels go on, after a delay. The caller holds the lock.
func (v *visit) releaseOtherModels(after time.Duration) {
	e := v.e
	sent := v.sent
	if sent == nil {
		return
	}
	v.sent = nil
	time.AfterFunc(after, func() {
		e.mu.Lock()
		defer e.mu.Unlock()
		delete(e.preparing, sent)
		close(sent)
	})
}
