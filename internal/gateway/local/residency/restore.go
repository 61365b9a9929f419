package residency

import (
	"time"
)

// A runner's keep-alive is pending if the node has held it back, or if the cluster has caused a reload or an eviction that Ollama alone
// would not have had. One rule applies it, once, when the runner is idle and a new list has come:
//
//   - A runner that is loaded gets the keep-alive from a call without a prompt.
//   - A pinned model that is gone is loaded again when the whole engine is idle, with its default window if only that fits. So is a
//     model that Ollama has unloaded only because its keep_alive was held back.
//
// A newer keep_alive, a stop and Ollama's restart cancel that. A reserved node loads nothing.

// returnsWithin is the time in which an entry node sends a refused prompt again, or the next request of a resumed job.
const returnsWithin = time.Second

// Cause says why a keep-alive is pending. The node logs it.
type Cause string

// The causes.
const (
	HeldBack       Cause = "a request with keep_alive has arrived while the model was busy"
	ByWindow       Cause = "the node has loaded another context window"
	ByGrownModel   Cause = "a larger context window has left too little memory for another model"
	ByDetour       Cause = "a resumed job or an exploration request has evicted the model"
	ByGuest        Cause = "a guest's request has reloaded the model"
	ByDirectReload Cause = "a direct request has reloaded the model with a smaller context window"
)

// pendingKeepAlive is a keep-alive that a runner should have.
type pendingKeepAlive struct {
	Runner // as it was, with the KeepAlive that is pending
	cause  Cause
	// onlyExtends says that the keep-alive does not apply if it is shorter than the server's.
	onlyExtends bool
	// evictor is the runner whose load has taken this one's place, and may be this one itself. Without one, a runner that is gone was
	// stopped or evicted as with Ollama alone, and stays gone.
	evictor *runner
}

func (s *State) newPending(r *runner, cause Cause, keepAlive time.Duration) *pendingKeepAlive {
	p := &pendingKeepAlive{Runner: r.Runner, cause: cause}
	p.KeepAlive = keepAlive

	isExact := cause == HeldBack || (cause == ByWindow && !r.mayBeRemainder)
	p.onlyExtends = !isExact

	if r.pending != nil {
		p.evictor = r.pending.evictor
	}
	// Such a runner is unloaded before it can get the keep-alive.
	if r.sent == AtOnce || s.server.keepAlive == AtOnce {
		p.evictor = r
	}
	return p
}

// pendingFor returns the keep-alive that a runner is yet to get, or 0.
func (s *State) pendingFor(r *runner) time.Duration {
	p := r.pending
	if p == nil || (p.onlyExtends && p.KeepAlive <= s.server.defaultKeepAlive()) {
		return 0
	}
	return max(p.KeepAlive, 0)
}

// watchPins marks the pinned models that a round puts at risk. The next lists show whether it has evicted them.
func (s *State) watchPins(c *Call) {
	for _, r := range s.runners {
		isOtherPin := r != c.runner && s.mayBeLoaded(r) && s.isPinned(r)
		if isOtherPin && c.round.EvictionCause != "" {
			r.atRisk = s.newPending(r, c.round.EvictionCause, Forever)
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

// isDue reports whether a runner's pending keep-alive can be applied or dropped.
func (s *State) isDue(r *runner, now time.Time) bool {
	if r.pending == nil || len(r.calls) > 0 || now.Sub(r.EndedAt) < IdleLag {
		return false
	}

	// The runner may still be responding to another program. A server that only imitates Ollama may never move an expiry.
	if r.ExpiresAt.After(now) {
		seemsIdle := r.hasBeenIdle() || now.Sub(r.EndedAt) > IdleTimeout
		return !r.lacks(s.pendingFor(r)) || (seemsIdle && !s.mayBeAwaited(r))
	}

	// A load that has to evict a busy model would wait inside Ollama.
	engineIsIdle := s.calls == 0 && now.Sub(s.endedAt) >= returnsWithin
	return engineIsIdle || r.pending.evictor == nil
}

// hasBeenIdle reports whether the runner's expiry has moved with the end of the node's last call, or since. A move that was seen just
// after that call began may be from an earlier one.
func (r *runner) hasBeenIdle() bool {
	earliest := min(ListLag, r.EndedAt.Sub(r.sentAt)-IdleLag)
	return r.UsedAt.Sub(r.sentAt) >= earliest
}

// awaitsKeepAlive reports whether an idle runner is about to get another keep-alive, by which Ollama chooses what to evict.
func (s *State) awaitsKeepAlive(r *runner, now time.Time) bool {
	return len(r.calls) == 0 && r.lacks(s.pendingFor(r)) && now.Sub(r.EndedAt) < ListLag
}

func (e Checked) apply(s *State, now time.Time) {
	for _, r := range s.runners {
		if !s.isDue(r, e.Began) {
			continue
		}

		p := r.pending
		load := Load{Call: &Call{Key: r.key, KeepAlive: s.pendingFor(r)}, Why: p.cause, IsLoaded: r.ExpiresAt.After(now)}
		if load.IsLoaded {
			if r.lacks(load.Call.KeepAlive) {
				s.restore(load, r.Runner, now)
			}
		} else if s.mayReturn(r, e) {
			s.restore(load, p.asRestored(), now)
		}
		r.pending = nil
	}
}

// lacks reports whether a runner has another keep-alive than its pending one.
func (r *runner) lacks(pending time.Duration) bool {
	return pending > 0 && Rounded(pending) != r.KeepAlive
}

// mayReturn reports whether a model that is gone is loaded again.
func (s *State) mayReturn(r *runner, e Checked) bool {
	p := r.pending
	wasAskedFor := s.isPinned(r) || p.cause == HeldBack
	if !e.MayLoad || p.evictor == nil || !wasAskedFor {
		return false
	}

	// It may displace the model that has evicted it, but not one that has been pinned since.
	mayEvictNewerPin := !p.evictor.isListed() && s.Fullness() != NotFull
	displaces := p.cause == ByDetour || p.cause == ByWindow
	return !mayEvictNewerPin && (displaces || e.Fits(p.Model))
}

// asRestored returns the runner that replaces a lost one.
func (p *pendingKeepAlive) asRestored() Runner {
	restored := p.Runner
	restored.Options = p.OptionsForLoad()
	if p.cause == ByGrownModel && p.Grown > 0 {
		restored.Window = 0
		restored.Grown = 0
	}
	return restored
}

// restore admits a call that asks for a runner like the given one.
func (s *State) restore(load Load, like Runner, now time.Time) {
	c := load.Call
	c.Model = like.Model
	c.restores = true
	s.join(c, now)

	r := c.runner
	c.round = Round{Window: like.Window, Options: like.Options, ClientWindow: r.clientWindow, Unordered: true}
	s.send(c, now)
	c.prepares = true
	c.promptedAt = now
	r.Grown = like.Grown
	r.IsClusters = like.IsClusters
	r.OnlyUsedBy = like.OnlyUsedBy

	load.Round = c.round
	s.do(load)
}
