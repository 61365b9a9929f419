package gateway

import (
	"io"
	"time"

	"github.com/ollamamax/ollamamax/internal/dialect"
)

// Some records of a stream are held back from the client, because no other engine could resume the response after them:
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

// heldRecords describes the records that were read ahead. They stay in the attempt's buffer, at the beginning of its unconsumed bytes.
type heldRecords struct {
	bytes        int              // their total length
	tracker      *dialect.Tracker // parses them; nil once they may go to the client
	since        time.Time
	mayHoldCalls bool // an incomplete tool call is a reason to wait
	closing      bool // the last record closes an item, which an error may follow
}

// waits reports whether the records must wait for one more.
func (h *heldRecords) waits() bool {
	switch {
	case h.bytes > maxHeldBytes:
		return false
	case h.closing:
		return true
	}
	return h.mayHoldCalls && h.tracker.HalfCall() && time.Since(h.since) <= maxHeldTime
}

// holdsBack reports whether the next record must wait for later ones. It reads ahead through the buffer to find that out.
func (s *stream) holdsBack() bool {
	a := s.current
	h := &s.held
	isHolding := h.tracker != nil
	if !isHolding && !s.beginsToHold() {
		return false
	}

	for {
		ahead := a.unconsumed()[h.bytes:]
		n := a.form.Split(ahead)
		// The last record may lack its line end.
		if n == 0 && a.err == io.EOF && len(ahead) > 0 {
			a.terminate()
			continue
		}
		if n == 0 {
			return true
		}

		record := ahead[:n]
		e := h.tracker.Follow(record)
		if e.Failed || e.Garbage {
			s.endHoldAt(e)
			return false
		}

		s.noteToken(e)
		h.bytes += n
		if e.HasOutput() || a.form.BeginsItem(record) {
			h.closing = a.form.MayPrecedeFailure(record)
		}
		if e.Done || e.Reason != "" || !h.waits() {
			h.tracker = nil
			return false
		}
	}
}

// endHoldAt releases or discards the held records, because an error or an invalid record follows them.
func (s *stream) endHoldAt(e dialect.Event) {
	a := s.current
	h := &s.held

	// No engine resumes the response after an error about the model's output, or one that `ollamamax connect` gets from its entry node.
	// The client then gets the held records, unless they end an incomplete tool call.
	isFinal := e.Failed && (isEntry(a.target) || a.endsByModel(e.Message))
	hasIncompleteCall := h.tracker.HalfCall() || s.calls.half
	if isFinal && !hasIncompleteCall {
		h.tracker = nil
		return
	}

	a.skip(h.bytes)
	*h = heldRecords{}
}

// beginsToHold begins to hold records back if the next one may begin a tool call or a failure, and reports whether it has.
func (s *stream) beginsToHold() bool {
	// The records of an earlier hold are still going out.
	if s.held.bytes > 0 {
		return false
	}

	form := s.current.form
	rest := s.current.unconsumed()
	next := rest[:form.Split(rest)]
	mayBeginCall := s.req.has(dialect.Tools) && form.MayBeginCall(next) && s.holdsCalls()
	if !mayBeginCall && !form.MayPrecedeFailure(next) {
		return false
	}

	s.held = heldRecords{tracker: dialect.NewTracker(form, false), since: time.Now(), mayHoldCalls: s.holdsCalls()}
	return true
}

// holdsCalls reports whether holding a tool call back could save the response.
func (s *stream) holdsCalls() bool {
	if !s.req.has(dialect.Tools) || s.sink.aggregates() {
		return false
	}
	cannotResume := s.calls.half || s.tooLong || s.g.cfg().Resume.Attempts == 0
	return !cannotResume && len(s.g.deps.View().Holders(s.req.Key())) >= 2
}
