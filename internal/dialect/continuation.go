package dialect

import (
	"bytes"
	"encoding/json"
	"errors"
)

// Continuation writes the rest of a broken response: it appends the Events of another engine's response, which may be in a different API
// format, to what the client has.
// The client gets each tool call only when it is complete. If it already has calls, the other response must begin with the same ones.
type Continuation struct {
	to       *Tracker
	calls    callQueue
	repeated callMatcher
	rawItems bool   // both use the Responses API, so calls pass unchanged, including kinds that only it has
	reason   string // the finish reason of the other response, as its engine named it
}

// NewContinuation returns a Continuation for the response that t follows. text and thinking are what the client has, escaped. from is the
// other response's format, and tools maps the other engine's names of tools to the client's, where the two differ.
func NewContinuation(t *Tracker, text, thinking []byte, from Form, tools map[string]ToolName) *Continuation {
	// The Responses API repeats an item's text when it closes the item.
	if r, ok := t.codec.(*responsesCodec); ok {
		r.keepTexts(End{Text: text, Thinking: thinking})
	}
	return &Continuation{
		to:       t,
		calls:    callQueue{names: tools},
		repeated: newCallMatcher(t.Calls(), tools),
		rawItems: from == Responses && t.form == Responses,
	}
}

var errOtherCalls = errors.New("it did not repeat the tool calls that were already sent")

// Append appends the records for an Event. After the last Event the caller ends the response, with Reason. After an error the response
// cannot go on.
func (r *Continuation) Append(b []byte, ev Event) ([]byte, error) {
	if ev.Reason != "" {
		r.reason = ev.Reason
	}

	// Nothing is written until the other response has repeated the client's calls.
	wasBehind := !r.repeated.caughtUp()
	same := r.repeated.follow(&ev)
	isBehind := !r.repeated.caughtUp()
	movesOn := ev.Done || len(ev.Text)+len(ev.Thinking) > 0
	if !same || (isBehind && movesOn) {
		return b, errOtherCalls
	}
	if wasBehind {
		ev.item = nil
	}
	write := func(c callPiece) {
		if c.number >= len(r.repeated.want) {
			b = r.to.appendCall(b, c)
		}
	}

	// Text shows that the engine has finished its earlier tool calls, so they are written first.
	if len(ev.Text)+len(ev.Thinking) > 0 {
		r.calls.release(true, write)
		b = r.to.appendSeparately(b, ev)
	}

	if r.rawItems {
		return r.appendItem(b, ev.item)
	}
	if ev.Foreign != nil {
		return b, errors.New("its response has a part that is neither text nor a tool call")
	}
	for _, c := range ev.Calls {
		if f := r.calls.add(c); f != nil {
			return b, errors.New(f.message)
		}
	}

	if isBehind {
		return b, nil
	}

	// A complete call is sent at once, because the next one may take minutes.
	r.calls.release(ev.ToolDone || r.reason != "", write)
	if !ev.Done {
		return b, nil
	}

	cutShort := r.Reason() != "stop"
	if f := r.calls.finish(cutShort, write); f != nil {
		return b, errors.New(f.message)
	}
	return b, nil
}

// RepeatsCalls reports whether the other response has yet to make a call that the client has.
func (r *Continuation) RepeatsCalls() bool { return !r.repeated.caughtUp() }

// Reason returns the finish reason, as Ollama names it.
func (r *Continuation) Reason() string { return OllamaReason(r.reason) }

// appendItem appends a finished item of the Responses API that is neither text nor thinking. item may be nil.
func (r *Continuation) appendItem(b, item []byte) ([]byte, error) {
	if item == nil {
		return b, nil
	}
	if c, isCall := itemCall(item, 0); isCall && len(c.Arguments) > 0 && !json.Valid(unescape(nil, c.Arguments)) {
		return b, errors.New("its tool call has incomplete or invalid arguments")
	}

	start := len(b)
	b = r.to.codec.(*responsesCodec).appendWholeItem(b, item)
	return r.to.followAppended(start, b), nil
}

// MayBeginCall reports cheaply whether a record may be the first of several that make one tool call.
func (f Form) MayBeginCall(rec []byte) bool {
	switch f {
	case ChatCompletions, Responses:
		return bytes.Contains(rec, []byte(`_call`))
	case Messages:
		return bytes.Contains(rec, []byte(`"tool_use"`))
	}
	return false
}

// BeginsItem reports whether a record begins a part of a response on /v1/responses. The parts before it were whole.
func (f Form) BeginsItem(rec []byte) bool {
	return f == Responses && bytes.Contains(rec, []byte(`"response.output_item.added"`))
}

// MayPrecedeFailure reports whether a record closes a part of the response, but could also be the first sign of a failure. On
// /v1/responses, an engine may close the open parts before it sends response.failed, so only a later record shows whether the part was
// complete.
func (f Form) MayPrecedeFailure(rec []byte) bool {
	if f != Responses || !bytes.Contains(rec, []byte(`.done"`)) {
		return false
	}

	e, _ := parseResponses(f.unframe(rec).data)
	if e.milestone() != itemDone {
		return bytes.HasSuffix(e.kind, []byte(".done"))
	}

	// The end of a tool call says itself whether the call is complete.
	kind, _ := itemOf(e.item)
	return kind != otherItem || isIncomplete(e.item)
}
