package gateway

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"sync/atomic"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/dialect"
	"github.com/ollamamax/ollamamax/internal/gateway/failover"
)

// stream is a response on its way to the client, record by record. A record is one JSON line or server-sent event. Several engines may
// generate the response, one after the other.
type stream struct {
	g           *Gateway
	x           *exchange
	req         *request
	claim       *cluster.Claim // for which the first engine was chosen
	firstEngine cluster.Target // that engine; the others need its model and its context window
	variant     string         // the digest of another variant, once that has resumed the response; a drain or a pause keeps it
	sink        sink

	transcript                  // the content so far
	tracker    *dialect.Tracker // has followed all records of the transcript
	half       halfRecord       // a record that waits because it ends in the middle of a character

	current *attempt    // the attempt at the present engine
	splicer splicer     // joins its records to the transcript
	held    heldRecords // its records that were read ahead, such as an incomplete tool call
	gaps    gaps        // the times between its tokens
	earlier durations   // of the attempts before it

	engineReason string // why the generation has ended, if an engine has said that

	brokenBy []cluster.EngineID // the engines that have failed in the middle, once for each time
	window   int                // the first engine's context window, as its response or a heartbeat has reported it
	hidden   hiddenErrors       // the times that an Ollama has ended the response without a reason
	refused  *atomic.Uint32     // the resume.Methods that have not worked; hedges share it
	drain    drainState

	refusedByVariant *atomic.Uint32 // like refused; an identical replica may still manage these

	isBackground bool // the response may be paused
	startsOver   bool // the response is regenerated after each pause, because that was necessary once

	continuable *continuable // nil until canContinue has asked the engine
}

// beginStream makes an attempt's stream the client's response.
func (g *Gateway) beginStream(x *exchange, req *request, claim *cluster.Claim, a *attempt) *stream {
	g.takeHeaders(x, req, a)
	s := &stream{
		g:            g,
		x:            x,
		req:          req,
		claim:        claim,
		firstEngine:  a.target,
		window:       a.window,
		sink:         g.newSink(x, req, a),
		refused:      new(atomic.Uint32),
		isBackground: a.pauser != nil,
	}
	s.refusedByVariant = new(atomic.Uint32)
	s.tracker = s.newTracker(a.form)
	s.readFrom(a, unchanged{s})
	return s
}

func (s *stream) newTracker(form dialect.Form) *dialect.Tracker {
	return dialect.NewTracker(form, s.req.has(dialect.StreamUsage) || s.req.delivery == aggregated)
}

// readFrom makes an attempt the source of the next records.
func (s *stream) readFrom(a *attempt, by splicer) {
	s.current = a
	s.splicer = by
	s.half = halfRecord{}
	s.held = heldRecords{}
	s.gaps = gaps{}
	s.watchSilence(a)
}

// state returns the stream's part of the facts for failover.Decide.
func (s *stream) state() failover.State {
	limits := s.g.cfg().Resume
	return failover.State{
		Sent:       s.sent(),
		Aggregated: s.sink.aggregates(),
		Last:       failover.Relay,
		Breaks:     len(s.brokenBy),
		MaxResumes: limits.Attempts,
		MaxBytes:   limits.MaxBytes,
	}
}

// sent returns how far the response has come, which decides whether it can be resumed.
func (s *stream) sent() failover.Sent {
	switch {
	case s.tracker.Finished():
		return failover.Finished
	case s.tooLong:
		return failover.TooMuch
	case s.calls.half:
		return failover.HalfCall
	case s.calls.hasWhole():
		return failover.WholeCall
	}
	return failover.Text
}

// relay passes the present engine's records to the sink. It returns nil if the response has ended or the client has left.
// After a failure, the sink has all whole records before it.
func (s *stream) relay() *failure {
	a := s.current
	for {
		record, broken := s.next()
		if record == nil {
			return broken
		}

		e, over := s.splicer.read(record)
		switch {
		case over:
			return nil
		case e.Failed && isEntry(a.target):
			// For `ollamamax connect`, an entry node's error is final.
			s.passEntryError(e)
			return nil
		case e.Failed || e.Garbage:
			return s.breakAt(e)
		}

		// The arrival of a held record was noted when it was read ahead.
		if s.held.bytes > 0 {
			s.held.bytes -= len(record)
		} else {
			s.noteToken(e)
		}
		s.countUsage(e)
		if e.Reason != "" {
			s.engineReason = e.Reason
		}

		err := s.splicer.add(record, e)
		if is[methodError](err) {
			return failedAt(a.target, err)
		}
		if err != nil {
			s.failToResume(err)
			return nil
		}

		a.consumed += len(record)
		if e.Done {
			s.end()
			return nil
		}
	}
}

// next returns the engine's next whole record, or its failure. Both are nil if the client has left, or the response has ended otherwise.
func (s *stream) next() ([]byte, *failure) {
	a := s.current
	for {
		var ready []byte
		if !s.holdsBack() {
			ready = a.unconsumed()
		}
		if n := a.form.Split(ready); n > 0 {
			return ready[:n], nil
		}
		// The last record may lack its line end.
		if a.err == io.EOF && len(ready) > 0 {
			a.terminate()
			return a.unconsumed(), nil
		}

		// No record is ready, so the client gets what is pending before the gateway waits for more.
		isOpen := s.flush()
		switch {
		case !isOpen:
			return nil, nil
		case a.err != nil:
			return nil, s.brokeOff()
		case s.mustLeaveDrained():
			return nil, &failure{kind: failover.Drained, err: errors.New("the node is drained"), target: a.target}
		}

		a.watch.setLimit(s.gaps.limit(s.g.cfg().Stall))
		if broken := s.readPausable(); broken != nil {
			return nil, broken
		}
	}
}

// flush flushes the sink. It returns false if that has ended the response.
func (s *stream) flush() bool {
	err := s.sink.flush()
	switch {
	case errors.Is(err, errTooLarge):
		s.current.outcome.Result = cluster.Failed
		s.fail(fmt.Sprintf("node %s sent a response of more than %d bytes: request it as a stream, or limit its length",
			s.current.target.Name(), maxAggregated))
	case err != nil:
		s.abandon()
	}
	return err == nil
}

// brokeOff handles a body that has ended without its last record. It returns the failure, or nil if it has ended the response.
func (s *stream) brokeOff() *failure {
	a := s.current
	s.dropHalf()

	// The body may have been cancelled because a second engine, asked during a silence, has responded first.
	if next, silent := a.watch.successor(); next != nil {
		why := fmt.Errorf("the engine sent nothing for %v", silent.Round(time.Millisecond))
		return &failure{kind: failover.Overtaken, err: why, target: a.target, next: next, silent: silent}
	}

	switch ctxErr := contextError(s.x.ctx); {
	case ctxErr != nil:
		return &failure{kind: failover.Ended, err: ctxErr}
	case a.err != io.EOF:
		return s.broken(a.err)
	case s.repeats >= maxRepeats && a.hidesError(errNoFinalChunk):
		// Ollama aborts a model that repeats one token, but hides that error on /v1.
		return s.broken(errRepeats)
	}
	return s.broken(errNoFinalChunk)
}

// breakAt handles a record that is an error or invalid. It returns the failure, or nil if the client has left.
func (s *stream) breakAt(e dialect.Event) *failure {
	if !s.flush() {
		return nil
	}

	switch {
	case e.Garbage:
		return s.broken(garbageError("the engine sent an invalid stream chunk"))
	case s.repeats >= maxRepeats || s.current.endsByModel(e.Message):
		// The model's output is the cause. If the error has no text, it is Ollama's abort of a model that repeats one token.
		return s.broken(cmp.Or(modelError(e.Message), errRepeats))
	case s.tracker.Finished():
		// No engine can resume after a finish reason, and closing records would hide the error. As a modelError, it goes to the client.
		return s.broken(cmp.Or(modelError(e.Message), modelError(errNoReason)))
	case e.Message == "":
		return s.broken(errNoReason)
	case dialect.Untranslatable(s.current.resp.Body):
		return s.broken(untranslatableError(e.Message))
	}
	return s.broken(engineError("engine error: " + e.Message))
}

// broken classifies the error with which the present engine's stream has stopped, and returns it as a failure.
func (s *stream) broken(err error) *failure {
	s.dropHalf()
	f := &failure{target: s.current.target}
	f.kind, f.err = s.kindOfBreak(err)
	return f
}

// addToTranscript adds a record to the transcript. earlierTokens is how many tokens that had when the present engine took over.
func (s *stream) addToTranscript(e dialect.Event, earlierTokens int) {
	// With tools, every record is checked, because a continuation may queue a call and send it with a later record.
	if s.req.has(dialect.Tools) || e.Tool {
		s.calls = toolCalls{whole: s.tracker.Calls(), half: s.tracker.HalfCall()}
	}
	// Ollama sends a whole call in one record, so a quota needs an estimate of its tokens.
	s.toolTokens += e.CallTokens()
	s.add(e, earlierTokens, s.g.cfg().Resume.MaxBytes)

	if len(e.Text) == 0 && len(e.Thinking) == 0 {
		return
	}
	counted := s.x.progress.tokens.Swap(int64(s.tokens))
	s.g.tokens.Add(max(0, int64(s.tokens)-counted))
}

// releaseHalf passes on a record that has waited for the rest of its character.
func (s *stream) releaseHalf() {
	if half := s.half.record; half != nil {
		s.sink.write(func(b []byte) []byte { return append(b, half...) })
		s.half = halfRecord{}
	}
}

// dropHalf discards a record that has waited for the rest of its character. The next engine sends the whole character.
func (s *stream) dropHalf() {
	if s.half.record != nil {
		s.tracker.Forget(s.half.text, s.half.thinking)
		s.transcript = s.without(s.half)
		s.half = halfRecord{}
	}
}

// countUsage reads token counts and durations from a record.
func (s *stream) countUsage(e dialect.Event) {
	if e.Prompt > 0 || e.Output > 0 {
		s.current.setTokenCounts(e.Usage)
		s.used = e.Usage
	}
	if e.Total+e.Prefill+e.Eval > 0 {
		s.current.setDurations(e.Usage)
	}
}
