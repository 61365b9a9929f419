package residency

import (
	"time"
)

// The node owes a runner its keep-alive if it has held that back, or if the cluster has caused a reload or an eviction that Ollama alone
// would not have had. One rule pays all such debts, once, when the runner is idle and a new list has come:
//
//   - A runner that is loaded gets the keep-alive from a call without a prompt.
//   - A pinned model that is gone is loaded again when the whole engine is idle, with its default window if only that fits. So is a
//     model that Ollama has unloaded only because its keep_alive was held back.
//
// A newer keep_alive, a stop and Ollama's restart cancel a debt. A reserved node loads nothing.

// returnsWithin is the time in which an entry node sends a refused prompt again, or the next request of a resumed job.
const returnsWithin = time.Second

// Cause says why a keep-alive is owed. The node logs it.
type Cause string

// The causes.
const (
	HeldBack       Cause = "a request with keep_alive has arrived while the model was busy"
	ByWindow       Cause = "the node has loaded another context window"
	ByGrownModel   Cause = "a larger context window has left too little memory for another model"
	ByDetour       Cause = "a resumed job or an exploration request has evicted the model"
	ByGuest        Cause = "another node's request has reloaded the model"
	ByDirectReload Cause = "a direct request has reloaded the model with a smaller context window"
)

// debt is a keep-alive that a runner should have.
type debt struct {
	Runner // as it was, with the KeepAlive that is owed
	cause  Cause
	// onlyExtends says that the keep-alive is not owed if it is shorter than the server's.
	onlyExtends bool
	// evictor is the runner whose load has taken this one's place, and may be this one itself. Without one, a runner that is gone was
	// stopped or evicted as with Ollama alone, and stays gone.
	evictor *runner
}

func (s *State) debtOf(r *runner, cause Cause, keepAlive time.Duration) *debt {
	d := &debt{Runner: r.Runner, cause: cause}
	d.KeepAlive = keepAlive

	isExact := cause == HeldBack || (cause == ByWindow && !r.mayBeRemainder)
	d.onlyExtends = !isExact

	if r.owed != nil {
		d.evictor = r.owed.evictor
	}
	// Such a runner is unloaded before the debt can be paid.
	if r.sent == AtOnce || s.server.keepAlive == AtOnce {
		d.evictor = r
	}
	return d
}

// owedTo returns the keep-alive that a runner is owed, or 0.
func (s *State) owedTo(r *runner) time.Duration {
	d := r.owed
	if d == nil || (d.onlyExtends && d.KeepAlive <= s.server.defaultKeepAlive()) {
		return 0
	}
	return max(d.KeepAlive, 0)
}

// watchPins marks the pinned models that a round puts at risk. The next lists show whether it has evicted them.
func (s *State) watchPins(c *Call) {
	for _, r := range s.runners {
		isOtherPin := r != c.runner && s.mayBeLoaded(r) && s.isPinned(r)
		if isOtherPin && c.round.EvictionCause != "" {
			r.atRisk = s.debtOf(r, c.round.EvictionCause, Forever)
			r.atRisk.evictor = c.runner
		}
	}
}

// followRisk turns a risk into a debt if the runner is gone, and drops it if the runner has outlasted the load. A cancelled load
// that waits for a busy runner still evicts it.
func (s *State) followRisk(r *runner, now time.Time) {
	if r.atRisk == nil {
		return
	}

	switch {
	case !r.isListed():
		r.owed = r.atRisk
		r.atRisk = nil
	case s.isCurrent(r.atRisk.evictor) && (r.atRisk.evictor.isListed() || r.isSettled(now)):
		r.atRisk = nil
	}
}

// isDue reports whether a runner's debt can be paid or dropped.
func (s *State) isDue(r *runner, now time.Time) bool {
	if r.owed == nil || len(r.calls) > 0 || now.Sub(r.EndedAt) < IdleLag {
		return false
	}

	// The runner may still be responding to another program. A server that only imitates Ollama may never move an expiry.
	if r.ExpiresAt.After(now) {
		return !r.lacks(s.owedTo(r)) || r.hasBeenIdle() || now.Sub(r.EndedAt) > IdleTimeout
	}

	// A load that has to evict a busy model would wait inside Ollama.
	engineIsIdle := s.calls == 0 && now.Sub(s.endedAt) >= returnsWithin
	return engineIsIdle || r.owed.evictor == nil
}

// hasBeenIdle reports whether the runner's expiry has moved with the end of the node's last call, or since. A move that was seen just
// after that call began may be from an earlier one.
func (r *runner) hasBeenIdle() bool {
	earliest := min(ListLag, r.EndedAt.Sub(r.sentAt)-IdleLag)
	return r.UsedAt.Sub(r.sentAt) >= earliest
}

// awaitsKeepAlive reports whether an idle runner is about to get another keep-alive, by which Ollama chooses what to evict.
func (s *State) awaitsKeepAlive(r *runner, now time.Time) bool {
	return len(r.calls) == 0 && r.lacks(s.owedTo(r)) && now.Sub(r.EndedAt) < ListLag
}

func (e Checked) apply(s *State, now time.Time) {
	for _, r := range s.runners {
		if !s.isDue(r, e.Began) {
			continue
		}

		d := r.owed
		load := Load{Call: &Call{Key: r.key, KeepAlive: s.owedTo(r)}, Why: d.cause, IsLoaded: r.ExpiresAt.After(now)}
		if load.IsLoaded {
			if r.lacks(load.Call.KeepAlive) {
				s.pay(load, r.Runner, now)
			}
		} else if s.mayReturn(r, e) {
			s.pay(load, d.asRestored(), now)
		}
		r.owed = nil
	}
}

// lacks reports whether a runner has another keep-alive than the one that it is owed.
func (r *runner) lacks(owed time.Duration) bool { return owed > 0 && Rounded(owed) != r.KeepAlive }

// mayReturn reports whether a model that is gone is loaded again.
func (s *State) mayReturn(r *runner, e Checked) bool {
	d := r.owed
	wasAskedFor := s.isPinned(r) || d.cause == HeldBack
	if !e.MayLoad || d.evictor == nil || !wasAskedFor {
		return false
	}

	// It may displace the model that has evicted it, but not one that has been pinned since.
	mayEvictNewerPin := !d.evictor.isListed() && s.Fullness() != NotFull
	displaces := d.cause == ByDetour || d.cause == ByWindow
	return !mayEvictNewerPin && (displaces || e.Fits(d.Model))
}

// asRestored returns the runner that replaces a lost one.
func (d *debt) asRestored() Runner {
	restored := d.Runner
	restored.Options = d.OptionsForLoad()
	if d.cause == ByGrownModel && d.Grown > 0 {
		restored.Window = 0
		restored.Grown = 0
	}
	return restored
}

// pay admits a call that asks for a runner like the given one.
func (s *State) pay(load Load, like Runner, now time.Time) {
	c := load.Call
	c.Model = like.Model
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
