package gateway

import (
	"io"
	"time"

	"github.com/ollamamax/ollamamax/internal/dialect"
)

// Some records wait in the attempt's buffer, because no other engine could resume the response after them:
//
//   - the pieces of a tool call, until the call is whole;
//   - the events that close an item of /v1/responses, until the next event shows that the response has not failed.
//
// If the stream breaks meanwhile, the client has none of them. The next engine generates its own call, or continues the open item.

// A call that takes longer or is larger goes to the client in pieces, so that the client sees progress.
const (
	maxHeldTime  = 5 * time.Second
	maxHeldBytes = 1 << 20
)

// heldRecords is the records from attempt.followed on that were read ahead.
type heldRecords struct {
	bytes   int
	of      *dialect.Tracker // follows them; nil if they may go to the client
	since   time.Time
	calls   bool // tool calls wait too
	closing bool // the last record may be the beginning of a failure
}

// waits reports whether the records must wait for one more.
func (h *heldRecords) waits() bool {
	switch {
	case h.bytes > maxHeldBytes:
		return false
	case h.closing:
		return true
	}
	return h.calls && h.of.HalfCall() && time.Since(h.since) <= maxHeldTime
}

// holdsBack tells whether the next record must wait for later ones.
func (s *stream) holdsBack() bool {
	a, h := s.from, &s.held
	if h.of == nil && !s.beginsToHold() {
		return false
	}
	for {
		ahead := a.unfollowed()[h.bytes:]
		n := a.form.Split(ahead)
		if n == 0 && a.err == io.EOF && len(ahead) > 0 { // the last record may lack its line end
			a.terminate()
			continue
		}
		if n == 0 {
			return true
		}
		e := h.of.Follow(ahead[:n])
		if e.Failed || e.Garbage {
			s.endHoldAt(e)
			return false
		}
		s.hear(e)
		h.bytes += n
		if e.Says() || a.form.BeginsItem(ahead[:n]) {
			h.closing = a.form.MayPrecedeFailure(ahead[:n])
		}
		if e.Done || e.Reason != "" || !h.waits() {
			h.of = nil
			return false
		}
	}
}

// endHoldAt lets an error or an invalid record take the place of the held records. If no engine will resume the response after that
// error, the client gets its items closed as the engine has closed them. It never gets the end of half a call.
func (s *stream) endHoldAt(e dialect.Event) {
	a, h := s.from, &s.held
	isFinal := e.Failed && (isEntry(a.target) || a.endsByModel(e.Message))
	if isFinal && !h.of.HalfCall() && !s.calls.half {
		h.of = nil
		return
	}
	a.skip(h.bytes)
	*h = heldRecords{}
}

// beginsToHold begins to hold records back if the next one may begin a tool call or a failure.
func (s *stream) beginsToHold() bool {
	if s.held.bytes > 0 {
		return false
	}
	form, rest := s.from.form, s.from.unfollowed()
	next := rest[:form.Split(rest)]
	mayBeginCall := s.req.has(dialect.Tools) && form.MayBeginCall(next) && s.holdsCalls()
	if !mayBeginCall && !form.MayPrecedeFailure(next) {
		return false
	}
	s.held = heldRecords{of: dialect.NewTracker(form, false), since: time.Now(), calls: s.holdsCalls()}
	return true
}

// holdsCalls reports whether holding a tool call back could save the response.
func (s *stream) holdsCalls() bool {
	if !s.req.has(dialect.Tools) || s.sink.aggregates() {
		return false
	}
	if s.calls.half || s.tooLong || s.g.cfg().Resume.Attempts == 0 {
		return false
	}
	return s.calls.whole || len(s.g.deps.View().Holders(s.req.Key())) >= 2
}
