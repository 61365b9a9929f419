package sched

import (
	"fmt"
	"slices"
	"time"
)

// State says how far a request has come.
type State string

// The states of a request.
const (
	Absent  State = "absent"  // it has not arrived, or has ended
	Queued  State = "queued"  // it is behind the pending load
	Waiting State = "waiting" // it is the pending load, and waits for a runner to unload
	Loading State = "loading" // its model loads until FinishLoad or End
	Running State = "running" // it holds its runner until End
)

// State returns the state of a request.
func (s *Scheduler) State(id int) State {
	position := slices.IndexFunc(s.queue, hasID(id))
	switch {
	case slices.ContainsFunc(s.running, hasID(id)):
		return Running
	case position < 0:
		return Absent
	case position > 0:
		return Queued
	case s.awaited != "":
		return Waiting
	default:
		return Loading
	}
}

// loading returns the request whose model is being loaded.
func (s *Scheduler) loading() (Request, bool) {
	if s.awaited != "" || len(s.queue) == 0 {
		return Request{}, false
	}
	return s.queue[0], true
}

// NextExpiry returns when the next idle runner expires. For a pinned one, that is centuries away.
func (s *Scheduler) NextExpiry() (time.Time, bool) {
	if r := s.nextToExpire(); r != nil {
		return r.ExpiresAt, true
	}
	return time.Time{}, false
}

// List returns the runners of /api/ps, sorted by model; the real list shows only Model, Window and ExpiresAt. A model that is still
// loading is missing, and the expiry of a busy runner moves with the clock.
func (s *Scheduler) List() []Runner {
	list := slices.Clone(s.runners)
	for i, r := range list {
		if r.Users > 0 {
			list[i].ExpiresAt = s.now.Add(max(r.KeepAlive, time.Second))
		}
	}
	return list
}

// String describes the state, with times relative to now.
func (s *Scheduler) String() string {
	var b []byte
	for _, r := range s.runners {
		b = fmt.Appendf(b, "[%s/%d/%s keep=%v", r.Model, r.Window, r.Options, r.KeepAlive)
		if !r.ExpiresAt.IsZero() {
			b = fmt.Appendf(b, " expires=%v", r.ExpiresAt.Sub(s.now))
		}
		if r.IsFitted {
			b = append(b, " fitted"...)
		}
		if r.IsMarked {
			b = append(b, " marked"...)
		}
		b = append(b, ']')
	}

	for _, req := range s.running {
		b = fmt.Appendf(b, "(%d running %s)", req.ID, req.Model)
	}

	for _, req := range s.queue {
		b = fmt.Appendf(b, "(%d %s %s/%d/%s", req.ID, s.State(req.ID), req.Model, req.Window, req.Options)
		if req.KeepAlive != nil {
			b = fmt.Appendf(b, " keep=%v", *req.KeepAlive)
		}
		b = append(b, ')')
	}
	return string(b)
}
