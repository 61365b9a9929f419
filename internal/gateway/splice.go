package gateway

import (
	"bytes"
	"fmt"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/dialect"
	"github.com/ollamamax/ollamamax/internal/gateway/resume"
)

// rest is the rest of an answer from another node.
type rest struct {
	*answer // nil if only the closing records are missing; the method is Finish then
	method  resume.Method
	count   tokenCount
}

// drop ends a rest that nobody needs.
func (r *rest) drop() {
	if r.answer != nil {
		r.outcome.Result = cluster.Abandoned
		r.close()
	}
}

// splice joins the rest to what the client has. It returns nil if the answer has ended or the client has left, otherwise how
// the stream broke again.
func (s *stream) splice(r *rest) *breakError {
	if s.written == nil {
		s.written = make([]byte, 0, smallBuffer)
	}
	if r.method != resume.Replay {
		return s.passContinuation(r)
	}
	if s.fold != nil { // the client has nothing yet
		s.startOver()
	}
	return s.passReplay(r, dialect.NewReplay(s.tracker, bytes.Clone(s.text), bytes.Clone(s.thinking)))
}

// startOver forgets a broken answer of which the client has nothing yet. The next node may write another one.
func (s *stream) startOver() {
	s.tracker = dialect.NewTracker(s.form, s.req.usage)
	s.fold = newFold(s.form)
	s.text, s.thinking, s.lastPiece = nil, nil, nil
	s.used, s.toolTokens = dialect.Usage{}, 0
	s.pieces, s.repeats, s.toolDone, s.replayOnly, s.tooLong, s.unmovable = 0, 0, false, false, false, false
}

// passContinuation passes on a rest that begins where the client's text ends.
func (s *stream) passContinuation(r *rest) *breakError {
	before := s.pieces
	of := dialect.NewTracker(r.form, false)
	reason := ""
	for {
		rec, broken := s.next(r.answer)
		if rec == nil {
			return broken
		}
		e := of.Follow(rec)
		if e.Failed || e.Garbage {
			return s.breakAt(r.answer, e)
		}
		s.hear(r.answer, e)
		s.countUsage(&r.outcome, e)
		if e.Reason != "" {
			reason = e.Reason
		}
		if len(e.Text) > 0 || len(e.Thinking) > 0 {
			s.emit(func(b []byte) []byte { return s.tracker.AppendText(b, e) })
			s.remember(e, before)
		}
		r.followed += len(rec)
		if e.Done {
			r.count.addTo(&r.outcome)
			usage := r.count.usage(before, r.outcome)
			s.used = usage
			end := dialect.End{Reason: ollamaReason(reason), Usage: usage, CreatedAt: bytes.Clone(e.CreatedAt), Text: s.text, Thinking: s.thinking}
			s.emit(func(b []byte) []byte { return s.tracker.AppendEnd(b, end) })
			s.end(r.answer)
			return nil
		}
	}
}

// ollamaReason returns why an answer ended, in Ollama's word.
func ollamaReason(reason string) string {
	switch reason {
	case "length", "max_tokens", "incomplete", "max_output_tokens":
		return "length"
	}
	return "stop"
}

// passReplay passes on the new part of an answer that a node writes again from the beginning.
func (s *stream) passReplay(r *rest, replay *dialect.Replay) *breakError {
	for {
		rec, broken := s.next(r.answer)
		if rec == nil {
			return broken
		}
		var e dialect.Event
		var verdict dialect.Verdict
		s.emit(func(b []byte) []byte {
			b, e, verdict = replay.Append(b, rec)
			if verdict == dialect.Diverged && s.g.cfg().Resume.Thinking == thinkingRestart {
				var again bool
				if b, e, again = replay.Restart(b, rec, e); again {
					verdict = dialect.Delivered
				}
			}
			return b
		})
		switch {
		case e.Failed || e.Garbage:
			return s.breakAt(r.answer, e)
		case verdict == dialect.Diverged:
			s.fail(fmt.Sprintf("node %s gives another answer to the same request, so it cannot go on after the first %d tokens", r.target.Name(), s.pieces))
			return nil
		}
		s.hear(r.answer, e)
		s.countUsage(&r.outcome, e)
		if verdict == dialect.Delivered {
			s.remember(e, 0)
			if e.Tool {
				s.estimateTool(rec)
			}
		}
		r.followed += len(rec)
		if e.Done {
			s.end(r.answer)
			return nil
		}
	}
}
