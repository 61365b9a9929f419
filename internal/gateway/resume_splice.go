package gateway

import (
	"bytes"
	"cmp"
	"fmt"

	"github.com/ollamamax/ollamamax/internal/dialect"
	"github.com/ollamamax/ollamamax/internal/gateway/resume"
	"github.com/ollamamax/ollamamax/internal/lib/rawjson"
)

// splicer joins the records of one engine to the transcript, which is the response so far. There is one kind for the first engine, one for
// an engine that continues the response, and one for an engine that generates it again.
type splicer interface {
	// read returns the content of a record. over says that the splicer has ended the response instead.
	read(record []byte) (e dialect.Event, over bool)
	// add adds a good record to the response. After an error the response cannot go on, unless that is a methodError.
	add(record []byte, e dialect.Event) error
}

// losesMoreIn reports whether a successor's context window holds less of the prompt than the client has been told. That is so if the
// prompt was already truncated, or if it exceeds the client's num_ctx and was whole only because it shared a larger window.
func (s *stream) losesMoreIn(window int) bool {
	exceedsNumCtx := s.req.NumCtx > 0 && s.req.Tokens(dialect.BytesPerToken) > window
	return int64(window) < s.x.progress.truncated.Load() || (exceedsNumCtx && window < s.firstWindow())
}

// splice makes a continuation the source of the next records.
func (s *stream) splice(next *continuation) {
	s.variant = cmp.Or(next.variant, s.variant)
	s.x.takeTruncation(next.target, next.resp.Header)
	if next.window > 0 && s.losesMoreIn(next.window) {
		s.x.setTruncation(next.window)
	}

	s.earlier.add(s.current, s.gaps)
	if next.method != resume.Replay {
		c := &continued{
			s:       s,
			next:    next,
			before:  s.tokens,
			tracker: dialect.NewTracker(next.form, false),
			rest:    dialect.NewContinuation(s.tracker, s.text, s.thinking, next.form, next.tools),
		}
		c.keep(s.text)
		s.readFrom(next.attempt, c)
		return
	}

	// The engine starts from the beginning. If the client has nothing yet, the new response may differ from the old one.
	losesWork := s.tokens > 0
	s.earlier = durations{began: s.earlier.began}
	wasReset := s.sink.reset()
	if wasReset {
		s.transcript = transcript{}
		s.tracker = s.newTracker(next.form)
	}

	// The resume methods that have failed so far get another chance, because no text exists yet, and they may work for the new one.
	if len(s.text) == 0 && !s.tooLong {
		s.refused.Store(0)
	}
	// A background job that has started over once does so after each pause. All that it loses then counts towards its limit for pauses,
	// so it finishes eventually.
	if s.isBackground && losesWork {
		s.startsOver = true
	}

	replay := dialect.NewReplay(s.tracker, bytes.Clone(s.text), bytes.Clone(s.thinking))
	s.readFrom(next.attempt, &regenerated{s: s, replay: replay})
}

// unchanged is the splicer for the first engine, whose bytes go to the client as they are.
type unchanged struct{ s *stream }

// read parses a record. If that is an error about the model's output, it passes it on and ends the response, as Ollama alone would.
func (u unchanged) read(record []byte) (dialect.Event, bool) {
	s := u.s
	e := s.tracker.Follow(record)
	if !e.Failed || s.sink.aggregates() || !s.current.endsByModel(e.Message) {
		return e, false
	}

	s.x.aborted = true
	s.x.failure = e.Message
	s.releaseHalf()
	s.sink.pass(record, e)
	s.current.consumed += len(record)
	s.passEndAfterError()
	s.finish()
	return e, true
}

func (u unchanged) add(record []byte, e dialect.Event) error {
	s := u.s
	before := s.tokens
	s.releaseHalf()
	s.addToTranscript(e, 0)

	// A record that ends in the middle of a character waits for the next one, because no other engine could resume from there.
	splitsCharacter := e.Half && !e.Done
	if splitsCharacter && !s.sink.aggregates() && !s.tooLong {
		s.half = halfRecord{record: bytes.Clone(record), text: len(e.Text), thinking: len(e.Thinking), tokens: s.tokens - before}
		return nil
	}
	s.sink.pass(record, e)
	return nil
}

// continued is the splicer for an engine that begins where the transcript ends. It may use another API format than the client's.
type continued struct {
	s       *stream
	next    *continuation
	tracker *dialect.Tracker      // follows the engine's records
	rest    *dialect.Continuation // writes them in the client's format
	before  int                   // tokens that the transcript had when this engine began
	text    []byte                // of the whole response, without escapes

	document resume.Document // finds the end of the JSON document, if the request asks for structured output
	dropped  int             // bytes that the engine has sent after the document
}

// maxTrailingSpace is how many bytes of white space an engine may send between a document and its last record.
const maxTrailingSpace = 32

// read parses a record. It ends the response if the model goes on after its JSON document. Normally the engine's grammar prevents that,
// but a continuation has none.
func (c *continued) read(record []byte) (dialect.Event, bool) {
	e := c.tracker.Follow(record)
	endsAnyway := e.Done || e.Failed || e.Garbage
	if !c.document.IsClosed() || endsAnyway {
		return e, false
	}

	writesOn := len(trimmed(e.Text))+len(trimmed(e.Thinking)) > 0 || c.dropped > maxTrailingSpace
	if writesOn {
		c.endAfterDocument()
	}
	return e, writesOn
}

// endAfterDocument stops the engine, and ends the response where its grammar would have.
func (c *continued) endAfterDocument() {
	s := c.s
	next := c.next
	next.watch.stop()
	next.cancel(nil)
	s.abandon()

	s.used = s.earlier.addTo(dialect.Usage{Eval: max(next.lastToken-next.firstToken+s.gaps.mean(), 1)})

	// The engine was stopped before its last record, which has the counts and the field "context" of /api/generate, so it is asked for them.
	var count tokenCount
	var context []byte
	if next.measure != nil {
		count, context = next.measure(string(c.text))
	}
	if count.response > 0 {
		s.used.Prompt = count.prompt
		s.used.Output = count.response
	}

	s.g.refresh(s.x.ctx, s.req, next.target)
	if err := next.keepContext(context); err != nil {
		s.failToResume(err)
		return
	}
	s.writeEnd(dialect.End{Reason: "stop", Usage: s.used, Context: next.context})
}

// keep appends a JSON-escaped piece to the text, and returns it. Anything after the end of the document is cut off.
func (c *continued) keep(escaped []byte) []byte {
	piece := dialect.Unescape(escaped)
	length := len(piece)
	if c.next.format != nil {
		length = c.document.Add(piece)
	}

	c.text = append(c.text, piece[:length]...)
	c.dropped += len(piece) - length
	if length == len(piece) {
		return escaped
	}
	return rawjson.Quote(piece[:length]).Inside()
}

func (c *continued) add(record []byte, e dialect.Event) (err error) {
	s := c.s
	next := c.next

	// The piece is divided into thinking and text as the client expects it, and joined to the text so far.
	e = next.corrected(e)
	precedesRepeatedCall := c.rest.RepeatsCalls() && len(trimmed(e.Text)) == 0
	if precedesRepeatedCall {
		e.Text = nil
	}
	e.Text = c.keep(next.seam.Join(e.Text))
	if err := c.check(e); err != nil {
		return err
	}

	s.sink.write(func(b []byte) []byte {
		b, err = c.rest.Append(b, e)
		return b
	})
	s.addToTranscript(e, c.before)
	if err != nil || !e.Done {
		return err
	}
	return c.end(record, e)
}

// end writes the closing records for the engine's last one.
func (c *continued) end(record []byte, e dialect.Event) error {
	s := c.s
	next := c.next
	if err := next.keepContext(contextIn(record)); err != nil {
		return err
	}

	// Only a count of the client's prompt shows how much of the engine's prompt was the earlier output.
	next.count.addTo(&next.outcome)
	if next.count.prompt == 0 && next.outcome.PromptTokens > 0 {
		next.count.prompt = next.countPrompt(next.lease)
	}
	s.used = s.earlier.addTo(next.count.usage(c.before, next.outcome))
	end := dialect.End{Reason: c.rest.Reason(), Usage: s.used, CreatedAt: bytes.Clone(e.CreatedAt), Context: next.context}

	// If the model has gone on after the document, it may have reached its token limit there. With a grammar it would have stopped before.
	if c.dropped > 0 {
		end.Reason = "stop"
	}
	s.sink.write(func(b []byte) []byte { return s.tracker.AppendEnd(b, end) })
	return nil
}

// check returns a methodError if an Event shows that the continuation is not the rest of the response.
func (c *continued) check(e dialect.Event) error {
	// A response that reaches its token limit may end anywhere, as it would without an interruption.
	isComplete := e.Done && dialect.OllamaReason(cmp.Or(e.Reason, c.rest.Reason())) != "length"
	if isComplete && len(c.text) == 0 {
		return methodError("its thinking does not end")
	}

	format := c.next.format
	if format == nil {
		return nil
	}
	isValid := format.Allows(c.text, isComplete || c.document.IsClosed())
	if !isValid || (e.Done && !resume.BeginsJSON(c.text)) {
		return errInvalidJSON
	}
	return nil
}

// regenerated is the splicer for an engine that generates the response again from the beginning. Only the new part goes to the client.
type regenerated struct {
	s       *stream
	replay  *dialect.Replay
	verdict dialect.Verdict // on the last record
}

func (r *regenerated) read(record []byte) (e dialect.Event, over bool) {
	s := r.s
	s.sink.write(func(b []byte) []byte {
		b, e, r.verdict = r.replay.Append(b, record)
		if r.verdict != dialect.Diverged || s.g.cfg().Resume.Thinking != thinkingRestart {
			return b
		}

		// If only the thinking differs, it starts again.
		var restarted bool
		b, e, restarted = r.replay.Restart(b, record, e)
		if restarted {
			r.verdict = dialect.Delivered
		}
		return b
	})

	if r.verdict != dialect.Diverged || e.Failed || e.Garbage {
		return e, false
	}
	s.failForRetry(fmt.Sprintf("node %s generated a different response to the same request, so it cannot resume after the first %d tokens",
		s.current.target.Name(), s.tokens))
	return e, true
}

func (r *regenerated) add(_ []byte, e dialect.Event) error {
	if r.verdict == dialect.Delivered {
		r.s.addToTranscript(e, 0)
	}
	return nil
}
