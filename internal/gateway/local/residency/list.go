package residency

import (
	"cmp"
	"slices"
	"time"
)

// /api/ps arrives late. So loads and unloads are counted, and a list tells a runner's window only if it was asked for after the last one.

// Changes returns the value for Listed.Changes.
func (s *State) Changes() int { return s.changes }

// noteChange records that a load or an unload has ended.
func (s *State) noteChange(r *runner) {
	s.changes++
	r.changed = s.changes
}

func (s *State) isCurrent(r *runner) bool { return r.changed <= s.listed && !r.isLoading() }

// NeedsList reports whether a call should wait for a new list, because its model may not be loaded. The owner may have loaded it a moment
// ago, or pinned one that a larger window would evict.
func (s *State) NeedsList(key string) bool {
	r := s.find(key)
	mayHaveEvicted := func(other *runner) bool { return other != r && (!s.isCurrent(other) || other.reloader != nil) }
	mayBeGone := !r.isListed() || s.keepAliveOf(r) == AtOnce || r.atRisk != nil
	return mayBeGone || slices.ContainsFunc(s.runners, mayHaveEvicted)
}

func (e Listed) apply(s *State, now time.Time) {
	s.runners = slices.DeleteFunc(s.runners, func(r *runner) bool { return s.isGoneForGood(r, now) })
	s.listed = max(s.listed, e.Changes)
	s.server.mostLoaded = max(s.server.mostLoaded, len(e.Entries))

	for _, r := range s.loaded() {
		if !slices.ContainsFunc(e.Entries, func(entry Entry) bool { return entry.Key == r.key }) {
			s.noteAbsence(r, now)
		}
	}
	for _, entry := range e.Entries {
		s.follow(s.record(entry.Key), entry, now)
	}
	for _, r := range s.runners {
		s.followRisk(r, now)
	}
	s.hasList = true
}

// noteAbsence records that the list no longer shows a runner.
func (s *State) noteAbsence(r *runner, now time.Time) {
	// The expiry that was listed is outdated if a call has used the runner since.
	hasExpired := !now.Before(r.ExpiresAt) && r.EndedAt.Before(r.ExpiresAt) && r.isUnwanted()
	switch {
	case r.isLoading():
		// The runner that replaces it does not inherit its keep-alive.
		r.KeepAlive = 0
	case hasExpired:
		r.Grown = 0
	}

	r.ExpiresAt = time.Time{}
	r.absentAt = now
	r.busySince = time.Time{}
}

// isGoneForGood reports whether a runner has expired, or would have by now. Until then, its Grown shows which window was evicted.
func (s *State) isGoneForGood(r *runner, now time.Time) bool {
	return !s.mayBeLoaded(r) && r.isUnwanted() && now.Sub(r.UsedAt) > r.KeepAlive
}

// follow updates a runner from its entry in the list.
func (s *State) follow(r *runner, entry Entry, now time.Time) {
	if isNew := r.Model == ""; isNew {
		r.Runner = entry.Before
		r.UsedAt = now
	}
	if !r.isListed() {
		s.measureLoad(r, now)
		s.noteReturn(r, now)
	}
	r.Model = entry.Name
	r.onCPU = entry.OnCPU
	wanted := cmp.Or(s.pendingFor(r), r.KeepAlive)

	// Another engine may list no expiry.
	expiresAt := cmp.Or(entry.ExpiresAt, time.Unix(0, 0))
	if !expiresAt.Equal(r.ExpiresAt) {
		s.followExpiry(r, expiresAt, now)
	}
	if r.changed > s.listed {
		return
	}

	if entry.ContextLength > 0 && entry.ContextLength < r.Grown {
		s.noteDirectReload(r, entry.ContextLength, wanted)
	}
	if !r.holdsWindow && !r.isLoading() {
		r.Window = entry.ContextLength
	}
}

// noteReturn records that the list shows a runner which it did not show before.
func (s *State) noteReturn(r *runner, now time.Time) {
	// A runner is absent during another program's reload too. Otherwise it was stopped or evicted, and that has ended its keep-alive.
	wasReloading := now.Sub(r.absentAt) <= 2*r.loadTook+ListLag && s.newRunnerAt.Before(r.absentAt)
	if !wasReloading {
		r.KeepAlive = 0
	}
	s.newRunnerAt = now
}

// noteDirectReload records that another program has replaced a grown window, and with it the keep-alive.
func (s *State) noteDirectReload(r *runner, window int, lost time.Duration) {
	r.Grown = 0
	r.Options = ""
	r.pending = nil
	s.do(NoteShrunk{Key: r.key, Model: r.Model})

	// Any other keep-alive than the server's is that program's own choice.
	sharesRunnerAlone := cmp.Or(r.clientWindow, window) == window
	if sharesRunnerAlone && r.KeepAlive == s.server.defaultKeepAlive() {
		r.pending = s.newPending(r, ByDirectReload, lost)
		r.pending.Window = window
	}
}
