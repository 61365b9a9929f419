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
// ago.
func (s *State) NeedsList(key string) bool {
	r := s.find(key)
	mayHaveEvicted := func(other *runner) bool { return other != r && !s.isCurrent(other) }
	mayBeGone := !r.isListed() || s.keepAliveOf(r) == AtOnce || r.atRisk != nil
	return mayBeGone || slices.ContainsFunc(s.runners, mayHaveEvicted)
}

func (e Listed) apply(s *State, now time.Time) {
	s.runners = slices.DeleteFunc(s.runners, func(r *runner) bool { return s.isGoneForGood(r, now) })
	s.listed = max(s.listed, e.Changes)
	s.server.mostLoaded = max(s.server.mostLoaded, len(e.Entries))

	for _, r := range s.loaded() {
		if !slices.ContainsFunc(e.Entries, func(entry Entry) bool { return entry.Key == r.key }) {
			r.ExpiresAt = time.Time{}
		}
	}
	for _, entry := range e.Entries {
		s.follow(s.record(entry.Key), entry, len(e.Entries) > 1, now)
	}
	for _, r := range s.runners {
		s.followRisk(r, now)
	}
}

// isGoneForGood reports whether a runner has expired, or would have by now.
func (s *State) isGoneForGood(r *runner, now time.Time) bool {
	return !s.mayBeLoaded(r) && r.isUnwanted() && now.Sub(r.UsedAt) > r.KeepAlive
}

// follow updates a runner from its entry in the list.
func (s *State) follow(r *runner, entry Entry, hasNeighbors bool, now time.Time) {
	if isNew := r.Model == ""; isNew {
		r.Runner = entry.Before
		r.UsedAt = now
	} else if !r.isListed() {
		// A new process does not inherit the old one's keep-alive.
		r.KeepAlive = 0
	}

	// A reload can be too quick for the list to show the runner's absence.
	if !r.isListed() || r.window != entry.ContextLength {
		r.HadNeighbors = hasNeighbors
	}
	r.window = entry.ContextLength
	r.Model = entry.Name
	r.onCPU = entry.OnCPU

	// Another engine may list no expiry.
	expiresAt := cmp.Or(entry.ExpiresAt, time.Unix(0, 0))
	if !expiresAt.Equal(r.ExpiresAt) {
		s.followExpiry(r, expiresAt, now)
	}
}
