package gateway

import (
	"context"
	"errors"
	"net/http"
	"strconv"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/dialect"
)

// abandon notes that an answer was given up in the middle. The scheduler learns only the engine's speed from it.
func (s *stream) abandon(a *answer) {
	a.outcome.Result, a.outcome.OutputTokens, a.outcome.MeanGap = cluster.Abandoned, s.pieces, s.gaps.mean()
}

// end sends the last record, and reads the engine's body to its end, so that the connection can be used again.
func (s *stream) end(a *answer) {
	if a.outcome.OutputTokens == 0 {
		a.outcome.OutputTokens = s.pieces
	}
	a.outcome.MeanGap = s.gaps.mean()
	s.g.refresh(s.x.ctx, s.req, a.target)
	if s.fold != nil {
		s.sendWhole()
	} else if s.write(a) != nil {
		s.abandon(a)
		return
	}
	a.watch.stop()
	stop := a.cancel
	late := time.AfterFunc(endTimeout, func() { stop(nil) })
	defer late.Stop()
	for a.err == nil && a.n == a.followed {
		if a.readMore() != nil {
			return
		}
	}
	if a.n > a.followed {
		s.g.deps.Log.Warn("the engine sent data after its final chunk; ignoring it", "id", s.x.id, "node", a.target.Name())
	}
}

// endTimeout is how long an engine may take to end a body after its last record.
const endTimeout = time.Second

// interrupted ends an answer whose deadline has passed or that an operator cancelled. If the client has left, it only notes
// that.
func (s *stream) interrupted() {
	switch cause := context.Cause(s.x.ctx); {
	case s.fold != nil: // the client has nothing yet
		s.g.fail(s.x, cause)
	case errors.Is(cause, errCancelled):
		s.fail(cause.Error())
	case errors.Is(cause, context.DeadlineExceeded):
		s.fail("the request's deadline passed in the middle of the response")
	default:
		s.x.clientLeft = true
	}
}

// fail ends the answer with an error, in the form of the client's route.
func (s *stream) fail(message string) {
	s.failWith(&refusal{status: http.StatusBadGateway, message: message})
}

func (s *stream) failWith(why *refusal) {
	if s.fold != nil {
		s.g.fail(s.x, why)
		return
	}
	s.x.truncated, s.x.failure = true, why.message
	_ = s.client.write(s.tracker.AppendError(s.written, why.status, why.message), true) // the client may be gone
}

// failForRetry is fail for an answer that a new request may well get. A stream has sent its status already, so agents decide by
// the words of an error whether they ask again.
func (s *stream) failForRetry(message string) { s.fail("502 server error: " + message) }

// missingEnd returns the end of an answer that needs no more tokens.
func (s *stream) missingEnd(count tokenCount) dialect.End {
	end := dialect.End{Usage: dialect.Usage{Prompt: count.prompt, Output: max(s.pieces+s.toolTokens, count.answer)}}
	if count.prompt > 0 {
		s.used = end.Usage
	}
	switch {
	case s.tracker.Finished():
	case s.toolDone: // each form has its own word for an end after a call
		end.Reason = "stop"
	default:
		end.Reason = "length"
	}
	return end
}

// writeEnd writes the closing records that the client lacks.
func (s *stream) writeEnd(end dialect.End) {
	end.Text, end.Thinking = s.text, s.thinking
	s.emit(func(b []byte) []byte { return s.tracker.AppendEnd(b, end) })
	if s.fold != nil {
		s.sendWhole()
		return
	}
	_ = s.client.write(s.written, true) // the answer ends here even if the client is gone
}

// emit adds records that write appends. They go to the client, or into the fold.
func (s *stream) emit(write func([]byte) []byte) {
	before := len(s.written)
	s.written = write(s.written)
	if s.fold == nil {
		return
	}
	for b := s.written[before:]; len(b) > 0; {
		n := s.form.Split(b)
		if n == 0 {
			n = len(b)
		}
		s.fold.Add(b[:n], s.fold.tracker.Follow(b[:n]))
		b = b[n:]
	}
	s.written = s.written[:0]
}

// fold collects the records of an answer that the client wants in one body.
type fold struct {
	*dialect.Fold
	tracker *dialect.Tracker
}

func newFold(f dialect.Form) *fold { return &fold{dialect.NewFold(f), dialect.NewTracker(f, false)} }

// maxFolded bounds the memory of such an answer. It is enough for many log probabilities a token. Only a test lowers it.
var maxFolded = 16 * maxRecord

// sendWhole sends the whole answer as one body.
func (s *stream) sendWhole() {
	body := s.fold.AppendBody(nil)
	s.x.w.Header()["Content-Length"] = []string{strconv.Itoa(len(body))}
	s.x.checkCount(s.used.Prompt)
	s.x.start(http.StatusOK)
	_ = s.client.write(body, false) // the client may be gone
}
