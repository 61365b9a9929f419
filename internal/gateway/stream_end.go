package gateway

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/dialect"
)

// end completes a response whose last record the engine has sent. It reads the body to its end, so that the connection can be reused.
func (s *stream) end() {
	a := s.current
	// If the engine has reported no count, the stream's own estimate stands in.
	a.outcome.OutputTokens = cmp.Or(a.outcome.OutputTokens, s.tokens)
	a.outcome.MeanGap = s.gaps.mean()

	// The lists of models are updated before the client sees the end, so that its next request finds the model loaded or unloaded.
	s.g.refresh(s.x.ctx, s.req, a.target)
	if err := s.sink.finish(s.used.Prompt); err != nil {
		s.abandon()
		return
	}

	// The client has the whole response. Read on until the body ends, which sets a.err, or until the engine sends unexpected data.
	// The timer cancels an engine that does neither.
	a.watch.stop()
	if a.err == nil {
		stop := a.cancel
		late := time.AfterFunc(endTimeout, func() { stop(nil) })
		defer late.Stop()
	}
	for a.err == nil && len(a.unconsumed()) == 0 {
		if a.readMore() != nil {
			return
		}
	}

	// `ollamamax connect` passes its entry node's trailers on.
	if isEntry(a.target) {
		// A truncation must reach the client even if no keep-alive has begun its response.
		s.x.takeTruncation(a.target, a.resp.Trailer)
		a.resp.Trailer.Del(truncationHeader)
		s.x.takeEntryHeaders(a.resp.Trailer)
	}
	if len(a.unconsumed()) > 0 {
		s.g.deps.Log.Warn("the engine sent data after its final chunk; ignoring it", "id", s.x.id, "node", a.target.Name())
	}
}

// passEndAfterError passes on the last record that may follow an error, such as Ollama's
// "data: [DONE]".
func (s *stream) passEndAfterError() {
	a := s.current
	a.watch.stop()
	stop := a.cancel
	late := time.AfterFunc(endTimeout, func() { stop(nil) })
	defer late.Stop()

	for a.err == nil && a.form.Split(a.unconsumed()) == 0 {
		if a.readMore() != nil {
			return
		}
	}
	record := a.unconsumed()[:a.form.Split(a.unconsumed())]
	if e := s.tracker.Follow(record); e.Done {
		s.sink.pass(record, e)
	}
}

// endTimeout is how long an engine may take to end a body after its last record.
const endTimeout = time.Second

// missingEnd returns the end of a response that broke off when it needed no more tokens. Either its engine had already given the finish
// reason, or the response has reached its token limit.
func (s *stream) missingEnd(next *continuation) dialect.End {
	if s.tracker.Finished() {
		return dialect.End{Usage: s.used}
	}
	s.used = next.count.atLimit(s.tokens)
	return dialect.End{Reason: "length", Usage: s.used, Context: next.context}
}

// writeEnd writes the closing records that the client lacks.
func (s *stream) writeEnd(end dialect.End) {
	end.Text = s.text
	end.Thinking = s.thinking
	s.sink.write(func(b []byte) []byte { return s.tracker.AppendEnd(b, end) })
	s.finish()
}

// finish completes a response without reading any more from the engine. It ignores the sink's error, because the response ends here
// even if the client is gone.
func (s *stream) finish() { _ = s.sink.finish(s.used.Prompt) }

// interrupted ends a response whose context has ended with this cause.
func (s *stream) interrupted(cause error) {
	switch {
	case s.sink.aggregates():
		// Nothing has been sent, so the client can still get an error status.
		s.g.fail(s.x, cause)
	case errors.Is(cause, errCancelled):
		s.fail(cause.Error())
	case errors.Is(cause, context.DeadlineExceeded):
		s.fail("the request's deadline passed in the middle of the response")
	default:
		s.x.clientLeft = true
	}
}

// failWith ends the response with an error, in the form of the client's route.
func (s *stream) failWith(why *refusal) { s.sink.fail(why, s.tracker) }

func (s *stream) fail(message string) {
	s.failWith(&refusal{status: http.StatusBadGateway, message: message})
}

// failForRetry ends the response with an error after which a new request may well succeed. The text names status 502, because a stream has
// already sent its real status, and agents decide by the text whether to retry.
func (s *stream) failForRetry(message string) { s.fail("502 server error: " + message) }

// failToResume ends a response whose present engine turns out unable to complete it.
func (s *stream) failToResume(err error) {
	s.failForRetry(fmt.Sprintf("node %s cannot resume the response: %v", s.current.target.Name(), err))
}

// failAsEngine ends the response with a modelError, and with the status that engines give it.
func (s *stream) failAsEngine(err error) {
	s.failWith(&refusal{status: http.StatusInternalServerError, message: err.Error(), fromAPI: true})
}

// abandon notes that the present engine's response was given up in the middle. The scheduler learns only the engine's speed from it.
func (s *stream) abandon() {
	o := &s.current.outcome
	o.Result = cluster.Abandoned
	o.OutputTokens = s.tokens
	o.MeanGap = s.gaps.mean()
}

// leave ends the attempt of an engine that has not failed.
func (s *stream) leave(result cluster.Result) {
	s.abandon()
	s.current.outcome.Result = result
	s.current.close()
}

// countTokens records the cost of the response. If no engine reported it, as when the client has left, it books an estimate.
func (s *stream) countTokens() {
	output := s.used.Output
	if output == 0 || output < s.tokens {
		output = s.tokens + s.toolTokens
	}
	s.x.spent.set(s.used.Prompt, output)
	s.x.phases = s.current.phases(s.req)
}

func (s *stream) close() {
	s.current.close()
	s.sink.close()
}
