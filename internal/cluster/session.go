package cluster

import (
	"cmp"
	"maps"
	"slices"
	"time"
)

// SessionTTL is how long the web UI stays signed in after its last use.
const SessionTTL = 30 * 24 * time.Hour

const (
	// keepSignOuts outlasts every token and cookie of an ended session, even if the clocks of two nodes differ.
	keepSignOuts = SessionTTL + 24*time.Hour
	// maxSignOuts is the greatest number of sessions that SignOuts lists.
	maxSignOuts = 32
)

// Session identifies one sign-in. All tokens and cookies that are renewed from it have the same Session.
type Session struct {
	ID    string `json:"id"`
	Began int64  `json:"began"` // seconds since 1970
}

// SignOuts are the ended sessions of one API key.
type SignOuts struct {
	// Sessions are sorted by their beginning.
	Sessions []Session `json:"sessions"`
	// Before ends all sessions that began before this second. It takes the place of the oldest Sessions when there are too many, so a
	// user who signs out again and again fills no memory, and at worst signs out their own older browsers.
	Before int64 `json:"before,omitempty"`
	// At is the time of the last sign-out.
	At time.Time `json:"at"`
}

// Ended reports whether a session has ended.
func (o SignOuts) Ended(s Session) bool { return s.Began < o.Before || slices.Contains(o.Sessions, s) }

// Covers reports whether every session that the other SignOuts end has ended in o too.
func (o SignOuts) Covers(other SignOuts) bool {
	return o.Before >= other.Before && !slices.ContainsFunc(other.Sessions, func(s Session) bool { return !o.Ended(s) })
}

// With returns SignOuts that end the sessions of both.
func (o SignOuts) With(other SignOuts) SignOuts {
	o.Before = max(o.Before, other.Before)
	if other.At.After(o.At) {
		o.At = other.At.Round(0).UTC()
	}

	all := slices.Concat(o.Sessions, other.Sessions)
	slices.SortFunc(all, func(a, b Session) int { return cmp.Or(cmp.Compare(a.Began, b.Began), cmp.Compare(a.ID, b.ID)) })
	all = slices.Compact(all)
	if excess := len(all) - maxSignOuts; excess > 0 {
		o.Before = max(o.Before, all[excess-1].Began+1)
		all = all[excess:]
	}
	o.Sessions = all
	return o
}

// Expired reports whether all of the sessions would have expired by now anyway.
func (o SignOuts) Expired(now time.Time) bool { return now.Sub(o.At) > keepSignOuts }

// EndSessions ends sessions of an API key.
type EndSessions struct {
	Key      string   `json:"key"` // its id
	SignOuts SignOuts `json:"sign_outs"`
}

func (e *EndSessions) valid() bool {
	sessions := e.SignOuts.Sessions
	validCount := len(sessions) > 0 && len(sessions) <= maxSignOuts
	validIDs := validID(e.Key) && !slices.ContainsFunc(sessions, func(s Session) bool { return !validID(s.ID) })
	return validCount && validIDs && validTime(e.SignOuts.At)
}

// endSessions records sign-outs, and drops those that have expired. Those of a revoked key stay until then, because up to 0.11.0 a
// rotation with a grace period revokes a key and creates it again.
func (s *State) endSessions(e *EndSessions, at time.Time) (*State, error) {
	if s.SignOuts[e.Key].Covers(e.SignOuts) {
		return s, nil
	}

	next := s.next()
	next.SignOuts = map[string]SignOuts{}
	maps.Copy(next.SignOuts, s.SignOuts)
	maps.DeleteFunc(next.SignOuts, func(_ string, o SignOuts) bool { return o.Expired(at) })
	next.SignOuts[e.Key] = next.SignOuts[e.Key].With(e.SignOuts)
	return next, nil
}
