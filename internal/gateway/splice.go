package gateway

import (
	"bytes"
	"cmp"
	"fmt"

	"github.com/ollamamax/ollamamax/internal/dialect"
	"github.com/ollamamax/ollamamax/internal/gateway/resume"
	"github.com/ollamamax/ollamamax/internal/lib/rawjson"
)

// splicer joins the records of one engine to the response so far.
type splicer interface {
	// read returns the content of a record. over says that the splicer has ended the response instead.
	read(record []byte) (e dialect.Event, over bool)
	// add adds a good record to the response. After an error the response cannot go on, unless that is a methodError.
	add(record []byte, e dialect.Event) error
}

// splice makes a continuation the source of the next records.
func (s *stream) splice(next *continuation) {
	s.earlier.add(s.from, s.gaps)
	if next.method != resume.Replay {
		c := &continued{
			s: s, next: next, before: s.pieces,
			of: dialect.NewTracker(next.form, false), to: dialect.NewRest(s.tracker, s.text, s.thinking, next.form, next.tools),
		}
		c.keep(s.text)
		s.readFrom(next.attempt, c)
		return
	}

	losesWork := s.pieces > 0
	s.earlier = durations{began: s.earlier.began}
	if s.sink.reset() { // the client has nothing yet, so the engine may generate another response
		s.transcript, s.tracker = transcript{}, s.newTracker(next.form)
	}
	// A method that has failed in the thinking, or for another text, may work for the text that is to come.
	if len(s.text) == 0 && !s.tooLong {
		s.refused.Store(0)
	}
	// A job that has started over once does so after each pause. Its pauser then counts all that it loses, so it comes to an end.
	if s.isBackground && losesWork {
		s.startsOver = true
	}
	s.readFrom(next.attempt, &regenerated{s: s, replay: dialect.NewReplay(s.tracker, bytes.Clone(s.text), bytes.Clone(s.thinking))})
}

// unchanged is the splicer for the first engine, whose bytes go to the client as they are.
type unchanged struct{ s *stream }

// read also ends the response at an error that is the model's, where Ollama alone would end it so.
func (u unchanged) read(record []byte) (dialect.Event, bool) {
	s, e := u.s, u.s.tracker.Follow(record)
	if !e.Failed || s.sink.aggregates() || !s.from.endsByModel(e.Message) {
		return e, false
	}
	s.x.aborted, s.x.failure = true, e.Message
	s.releaseHalf()
	s.sink.pass(record, e)
	_ = s.sink.finish(s.used.Prompt) // the response ends here even if the client is gone
	return e, true
}

func (u unchanged) add(record []byte, e dialect.Event) error {
	s, before := u.s, u.s.pieces
	s.releaseHalf()
	s.remember(record, e, 0)
	if e.Half && !e.Done && !s.sink.aggregates() && !s.tooLong {
		s.half = halfRecord{record: bytes.Clone(record), text: len(e.Text), thinking: len(e.Thinking), pieces: s.pieces - before}
		return nil
	}
	s.sink.pass(record, e)
	return nil
}

// continued is the splicer for an engine that begins where the transcript ends. It may use another API format than the client's.
type continued struct {
	s      *stream
	next   *continuation
	of     *dialect.Tracker // follows the engine's records
	to     *dialect.Rest
	before int    // pieces that the transcript had
	text   []byte // of the whole response, without escapes

	document resume.Document // follows that text if it has a format
	dropped  int             // bytes that the engine has sent after the document
}

// maxTrailingSpace is how many bytes of white space an engine may send between a document and its last record.
const maxTrailingSpace = 32

// read also ends the response if the model writes on after its document, which a grammar would have prevented.
func (c *continued) read(record []byte) (dialect.Event, bool) {
	e := c.of.Follow(record)
	if !c.document.IsClosed() || e.Done || e.Failed || e.Garbage {
		return e, false
	}

	writesOn := len(trimmed(e.Text))+len(trimmed(e.Thinking)) > 0 || c.dropped > maxTrailingSpace
	if writesOn {
		c.endAfterDocument()
	}
	return e, writesOn
}

// endAfterDocument stops the engine, and ends the response with the figures that the gateway has measured.
func (c *continued) endAfterDocument() {
	s, next := c.s, c.next
	next.watch.stop()
	next.cancel(nil)
	s.abandon()

	s.used = s.earlier.addTo(dialect.Usage{
		Prompt: next.count.prompt,
		Output: s.pieces + max(next.count.response-c.before, 0),
		Eval:   max(next.lastToken-next.firstToken+s.gaps.mean(), 1),
	})
	end := dialect.End{Reason: "stop", Usage: s.used}
	if next.parse != nil {
		end.Context = next.contextOf(string(c.text))
	}
	s.g.refresh(s.x.ctx, s.req, next.target)
	s.writeEnd(end)
}

// keep adds an escaped piece to the text, and returns it without what follows the document.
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
	s, next := c.s, c.next
	e = next.corrected(e)
	e.Text = c.keep(next.seam.Join(e.Text))
	if err := c.check(e); err != nil {
		return err
	}

	s.sink.write(func(b []byte) []byte {
		b, err = c.to.Append(b, e)
		return b
	})
	s.remember(record, e, c.before)
	if err != nil || !e.Done {
		return err
	}

	next.count.addTo(&next.outcome)
	s.used = s.earlier.addTo(next.count.usage(c.before, next.outcome))
	end := dialect.End{Reason: c.to.Reason(), Usage: s.used, CreatedAt: bytes.Clone(e.CreatedAt)}

	// If the model has reached its limit only in what follows the document, a grammar would have ended the response before that.
	if c.dropped > 0 {
		end.Reason = "stop"
	}
	if next.parse != nil {
		end.Context = contextIn(record)
	}
	s.sink.write(func(b []byte) []byte { return s.tracker.AppendEnd(b, end) })
	return nil
}

// check returns a methodError if an Event shows that the continuation is not the rest of the response.
func (c *continued) check(e dialect.Event) error {
	// Without a pause too, a response that reaches its limit ends in the middle.
	isComplete := e.Done && dialect.OllamaReason(cmp.Or(e.Reason, c.to.Reason())) != "length"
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
		var again bool
		b, e, again = r.replay.Restart(b, record, e)
		if again {
			r.verdict = dialect.Delivered
		}
		return b
	})
	if r.verdict != dialect.Diverged || e.Failed || e.Garbage {
		return e, false
	}
	s.failForRetry(fmt.Sprintf("node %s generated a different response to the same request, so it cannot resume after the first %d tokens",
		s.from.target.Name(), s.pieces))
	return e, true
}

func (r *regenerated) add(record []byte, e dialect.Event) error {
	if r.verdict == dialect.Delivered {
		r.s.remember(record, e, 0)
	}
	return nil
}
