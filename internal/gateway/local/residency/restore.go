package residency

import (
	"slices"
	"time"
)

// A runner's keep-alive is pending if the cluster has caused a reload or an eviction that Ollama alone would not have had. One rule
// applies it, once, when the runner is idle and a new list has come:
//
//   - A runner that is loaded gets the keep-alive from a call without a prompt.
//   - A pinned model that was evicted is loaded again when the whole engine is idle.
//   - One that has failed to load after a repair is not loaded, and gets its pin with its next load.
//
// A newer keep_alive, a stop and Ollama's restart cancel that. A reserved node loads nothing.

// returnsWithin is the time in which an entry node sends a refused prompt again, or the next request of a resumed job.
const returnsWithin = time.Second

// Cause says why a keep-alive is pending. The node logs it.
type Cause string

// The causes.
const (
	ByDetour  Cause = "a resumed job or an exploration request has evicted the model"
	ByGuest   Cause = "a guest's request has reloaded the model"
	BySharing Cause = "a shared context window has put off a reload"
	ByRepair  Cause = "a repair has unloaded the model"
)

// pendingKeepAlive is a keep-alive that a runner should have.
type pendingKeepAlive struct {
	Runner // as it was, with the KeepAlive that is pending
	cause  Cause
	// evictor is the runner whose load has taken this one's place, and may be this one itself. Without one, a runner that is gone was
	// stopped or evicted as with Ollama alone, and stays gone.
	evictor *runner
	// outlastsRunner says that the keep-alive stays pending while the runner is gone.
	outlastsRunner bool
}

func (s *State) newPending(r *runner, cause Cause, keepAlive time.Duration) *pendingKeepAlive {
	p := &pendingKeepAlive{Runner: r.Runner, cause: cause}
	p.KeepAlive = keepAlive

	if r.pending != nil {
		p.evictor = r.pending.evictor
		p.outlastsRunner = r.pending.outlastsRunner
	}
	// Such a runner is unloaded before it can get the keep-alive.
	if r.sent == AtOnce || s.server.keepAlive == AtOnce {
		p.evictor = r
	}
	return p
}

// pendingFor returns the keep-alive that a runner is yet to get, or 0. Every new runner has the server's.
func (s *State) pendingFor(r *runner) time.Duration {
	if r.pending == nil || r.pending.KeepAlive <= s.server.defaultKeepAlive() {
		return 0
	}
	return r.pending.KeepAlive
}

// watchPins marks the pinned models that a detour puts at risk. The next lists show whether it has evicted them.
func (s *State) watchPins(c *Call) {
	for _, r := range s.runners {
		isOtherPin := r != c.runner && s.mayBeLoaded(r) && s.isPinned(r)
		if isOtherPin && c.IsDetour {
			r.atRisk = s.newPending(r, ByDetour, Forever)
			r.atRisk.evictor = c.runner
		}
	}
}

// followRisk turns a risk into a pending keep-alive if the runner is gone, and drops it if the runner has outlasted the load.
// A cancelled load that waits for a busy runner still evicts it.
func (s *State) followRisk(r *runner, now time.Time) {
	if r.atRisk == nil {
		return
	}

	switch {
	case !r.isListed():
		r.pending = r.atRisk
		r.atRisk = nil
	case s.isCurrent(r.atRisk.evictor) && (r.atRisk.evictor.isListed() || r.isSettled(now)):
		r.atRisk = nil
	}
}

func (e Displaced) apply(s *State, _ time.Time) {
	p := &pendingKeepAlive{Runner: e.Was, cause: ByDetour, evictor: s.record(e.For)}
	p.KeepAlive = Forever
	s.record(e.Key).pending = p
}

func (e PinLost) apply(s *State, _ time.Time) {
	p := &pendingKeepAlive{cause: ByRepair, outlastsRunner: true}
	p.KeepAlive = Forever
	s.record(e.Key).pending = p
}

// hasWork reports whether a runner has a pending keep-alive that does not wait for somebody to load it.
func (r *runner) hasWork() bool {
	return r.pending != nil && (r.isListed() || !r.pending.outlastsRunner)
}

// isDue reports whether a runner's pending keep-alive can be applied or dropped.
func (s *State) isDue(r *runner, now time.Time) bool {
	if !r.hasWork() || len(r.calls) > 0 || now.Sub(r.EndedAt) < IdleLag {
		return false
	}

	if r.ExpiresAt.After(now) {
		return !r.lacks(s.pendingFor(r)) || !s.mayBeAwaited(r)
	}

	// A load that has to evict a busy model would wait inside Ollama.
	engineIsIdle := s.calls == 0 && now.Sub(s.endedAt) >= returnsWithin
	return !r.pending.outlastsRunner && (engineIsIdle || r.pending.evictor == nil)
}

// mayBeAwaited reports whether another model's load may be waiting for a runner inside Ollama. A call for that runner would then load
// it again afterwards, or hang an Ollama before 0.41 (ollama/ollama#17408).
func (s *State) mayBeAwaited(r *runner) bool {
	return slices.ContainsFunc(s.runners, func(other *runner) bool { return other != r && other.isLoading() })
}

func (e Checked) apply(s *State, now time.Time) {
	for _, r := range s.runners {
		if !s.isDue(r, e.Began) {
			continue
		}

		p := r.pending
		load := Load{Call: &Call{Key: r.key, KeepAlive: s.pendingFor(r)}, Why: p.cause, IsLoaded: r.ExpiresAt.After(now)}
		switch {
		case load.IsLoaded && r.lacks(load.Call.KeepAlive):
			load.Call.Choice = r.Choice
			s.restore(load, r.Runner, now)
		case !load.IsLoaded && e.MayLoad && s.mayReturn(r):
			load.Call.Choice = p.ChoiceForLoad()
			s.restore(load, p.Runner, now)
		}
		r.pending = nil
	}
}

// lacks reports whether a runner has a shorter keep-alive than its pending one.
func (r *runner) lacks(pending time.Duration) bool {
	return pending > 0 && Rounded(pending) > r.KeepAlive
}

// mayReturn reports whether a model that is gone is loaded again. It may displace the model that has evicted it, but not one that has been
// pinned since.
func (s *State) mayReturn(r *runner) bool {
	evictor := r.pending.evictor
	if evictor == nil || !s.isPinned(r) {
		return false
	}
	return evictor.isListed() || !s.mayBeFullOfPins()
}

// restore admits the call of a load, whose runner then belongs to the same users as the given one.
func (s *State) restore(load Load, like Runner, now time.Time) {
	c := load.Call
	c.Model = like.Model
	s.admit(c, now)

	c.runner.IsClusters = like.IsClusters
	c.runner.OnlyUsedBy = like.OnlyUsedBy
	s.do(load)
}
