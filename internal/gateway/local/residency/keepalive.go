package residency

import (
	"cmp"
	"math"
	"slices"
	"time"
)

// Ollama keeps a runner for as long as the last request with a keep_alive has asked. A request without that field changes nothing, and a
// reload returns to the server's default.

// A keep-alive is one of these, or a positive duration. 0 means that there is none, or that it is unknown.
const (
	AtOnce  time.Duration = -1 // keep_alive: 0
	Forever time.Duration = math.MaxInt64
)

// ListLag is how long the list may take to show a change.
const ListLag = 2 * time.Second

// Rounded returns the keep-alive of a model that has so much time left just after a response. The node sees an expiry with a delay, so it
// cannot be more exact.
func Rounded(left time.Duration) time.Duration {
	const month = 30 * 24 * time.Hour
	switch {
	case left > month:
		return Forever
	case left < ListLag:
		return AtOnce
	case left > time.Minute:
		return left.Round(time.Minute)
	}
	return left.Round(time.Second)
}

// keepAliveOf returns the keep-alive that a runner has inside Ollama.
func (s *State) keepAliveOf(r *runner) time.Duration {
	return cmp.Or(r.sent, r.KeepAlive, s.server.defaultKeepAlive())
}

// wantedBy returns the keep-alive that a runner will have once nothing is pending.
func (s *State) wantedBy(r *runner) time.Duration { return cmp.Or(s.pendingFor(r), s.keepAliveOf(r)) }

// passKeepAlive records what a round does to its runner's keep-alive, and reports whether it goes without a keep_alive. A value
// that is held back moves from the call to its runner, so that the call's later rounds go without it too.
func (s *State) passKeepAlive(c *Call, startsRunner bool, now time.Time) (goesWithout bool) {
	r := c.runner

	// A guest shortens nobody else's keep-alive.
	mayOnlyExtend := c.Guest != "" && c.Guest != r.OnlyUsedBy
	if mayOnlyExtend && c.KeepAlive < s.wantedBy(r) {
		c.KeepAlive = 0
	}
	s.noteReload(c, mayOnlyExtend)

	// A pinned runner gets its new keep-alive at once, because a reload could otherwise bring the pin back.
	isAwaited := s.mayBeAwaited(r) && s.keepAliveOf(r) != Forever
	mayLinger := now.Sub(r.EndedAt) < IdleLag || isAwaited
	mayBeBusy := r.firstIn(active) != nil || (mayLinger && !startsRunner)
	switch {
	case c.KeepAlive == 0:
		return true
	case mayBeBusy && c.KeepAlive != AtOnce:
		r.pending = s.newPending(r, HeldBack, c.KeepAlive)
		r.pending.Model = c.Model
		c.KeepAlive = 0
		return true
	}

	// The round may fail, so the old keep-alive stays pending if the call only repeats it.
	if s.pendingFor(r) != c.KeepAlive {
		r.forgetKeepAlive()
	}
	r.sent = c.KeepAlive
	r.mostSent = max(r.mostSent, Rounded(c.KeepAlive))
	return false
}

// mayBeAwaited reports whether another model's load may be waiting for a runner inside Ollama. The runner need not have a call for that:
// Ollama goes on with a cancelled one for a few tokens, however long those take.
func (s *State) mayBeAwaited(r *runner) bool {
	return slices.ContainsFunc(s.runners, func(other *runner) bool { return other != r && other.isLoading() })
}

// noteReload records that a round may reset the runner's keep-alive. That is undone later, unless Ollama alone would reset it too.
func (s *State) noteReload(c *Call, mayOnlyExtend bool) {
	r := c.runner
	present := cmp.Or(r.sent, r.KeepAlive)
	// Ollama does not show the options of a direct request.
	mayReload := c.loads || r.PromptedAt.After(r.EndedAt)

	var reset *pendingKeepAlive
	switch {
	case mayOnlyExtend && mayReload:
		reset = s.newPending(r, ByGuest, present)
	case !c.round.Reloads:
		return
	case c.round.ByNode:
		reset = s.newPending(r, ByWindow, present)
	default:
		r.forgetKeepAlive()
	}

	// A keep-alive that is already pending is newer than the present one.
	if s.pendingFor(r) == 0 {
		r.pending = reset
	}
}

// forgetKeepAlive cancels all that may be restored for a runner.
func (r *runner) forgetKeepAlive() {
	r.pending = nil
	r.atRisk = nil
	r.sent = 0
}
