package gateway

import (
	"bytes"
	"fmt"

	"github.com/ollamamax/ollamamax/internal/dialect"
	"github.com/ollamamax/ollamamax/internal/gateway/resume"
)

// splicer joins the records of one engine to the response so far.
type splicer interface {
	// read returns the content of a record. over says that the splicer has ended the response instead.
	read(record []byte) (e dialect.Event, over bool)
	// add adds a good record to the response. After an error the response cannot go on.
	add(record []byte, e dialect.Event) error
}

// splice makes a continuation the source of the next records.
func (s *stream) splice(next *continuation) {
	if next.method != resume.Replay {
		to := dialect.NewRest(s.tracker, s.text, s.thinking, next.form, next.tools)
		s.readFrom(next.attempt, &continued{s: s, next: next, to: to, of: dialect.NewTracker(next.form, false), before: s.pieces})
		return
	}
	if s.sink.reset() { // the client has nothing yet, so the engine may generate another response
		s.transcript, s.tracker = transcript{}, s.newTracker(next.form)
		s.refused.Store(0)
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
	before int // pieces that the transcript had
}

func (c *continued) read(record []byte) (dialect.Event, bool) { return c.of.Follow(record), false }

func (c *continued) add(record []byte, e dialect.Event) (err error) {
	s, next := c.s, c.next
	e.Text = next.seam.Join(e.Text)
	s.sink.write(func(b []byte) []byte {
		b, err = c.to.Append(b, e)
		return b
	})
	s.remember(record, e, c.before)
	if err != nil || !e.Done {
		return err
	}
	next.count.addTo(&next.outcome)
	s.used = next.count.usage(c.before, next.outcome)
	end := dialect.End{Reason: c.to.Reason(), Usage: s.used, CreatedAt: bytes.Clone(e.CreatedAt)}
	s.sink.write(func(b []byte) []byte { return s.tracker.AppendEnd(b, end) })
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
