package dialect

import (
	"cmp"
	"slices"
	"strconv"
)

// Tracker follows the records of one response, and remembers what it needs to write the rest. It does not keep the text, which
// callers keep for Replay and AppendEnd. Only one goroutine may use it at a time.
type Tracker struct {
	codec      codec
	form       Form
	wantsUsage bool    // the client wants token counts in the stream
	translated bool    // the Tracker writes a whole, translated response; otherwise it resumes an engine's response, in Ollama's style
	begun      bool    // the response's ids are known
	finished   bool    // the generation has ended, but closing records may follow
	done       bool    // the response has its last record
	calledTool bool    // the response has a tool call
	made       callLog // the tool calls that are complete
	calls      []Call  // backing storage for Event.Calls
	parts      int     // how many blocks or items the response has
}

// Follow reads a record: what Split cuts off, or the rest of a stream that has ended.
func (t *Tracker) Follow(rec []byte) (ev Event) {
	if e := t.form.unframe(rec); e.hasData {
		ev = t.codec.follow(e.data)
	} else {
		ev.Garbage = e.invalid
		// "data: [DONE]" ends only these two forms. The others have a last record of their own.
		ev.Done = e.isDone && (t.form == ChatCompletions || t.form == Completions)
	}
	ev.Half = endsMidCharacter(ev.Text) || endsMidCharacter(ev.Thinking)

	t.done = t.done || ev.Done
	t.calledTool = t.calledTool || ev.Tool
	t.made.follow(&ev)
	return ev
}

// Forget undoes the last record, which ended in the middle of a character and was therefore not sent. The arguments are the lengths of
// its text and thinking.
func (t *Tracker) Forget(text, thinking int) { t.codec.forget(text, thinking) }

// Finished reports whether the client has the whole response, but perhaps not its closing records. AppendEnd can write these.
func (t *Tracker) Finished() bool { return t.done || (t.finished && t.codec.complete()) }

// Calls returns the response's complete tool calls. Later records do not change the result.
func (t *Tracker) Calls() Calls { return slices.Clip(t.made.whole) }

// HalfCall reports whether a tool call has begun and is not whole. Such a response must not get a proper end.
func (t *Tracker) HalfCall() bool { return t.codec.halfCall() }

// AppendText appends a record with the Event's text, thinking and log probabilities, and follows it. The Event may come from
// another form, since /api/generate can write the rest of any response. Without text, nothing is appended.
func (t *Tracker) AppendText(b []byte, ev Event) []byte {
	return t.followAppended(len(b), t.codec.appendText(b, ev))
}

// appendSeparately is like AppendText, but puts the thinking into a record of its own. The Tracker must follow the thinking before the
// codec can close it.
func (t *Tracker) appendSeparately(b []byte, ev Event) []byte {
	if len(ev.Text) > 0 && len(ev.Thinking) > 0 {
		b = t.AppendText(b, Event{Thinking: ev.Thinking, CreatedAt: ev.CreatedAt})
		ev.Thinking = nil
	}
	return t.AppendText(b, ev)
}

func (t *Tracker) appendStart(b []byte, s responseStart) []byte {
	return t.followAppended(len(b), t.codec.appendStart(b, s))
}

func (t *Tracker) appendCall(b []byte, c callPiece) []byte {
	return t.followAppended(len(b), t.codec.appendCall(b, c))
}

// End is the end of a response.
type End struct {
	Reason string // in Ollama's words: stop, length
	Usage
	CreatedAt []byte // of the last record; nil for the time of the record before
	Context   []byte // raw JSON: the tokens of the prompt and the response, for /api/generate; nil if they are not known
	// Text and Thinking are those of the whole response, escaped. Only the Responses API repeats them in its closing records.
	Text, Thinking []byte

	stop      []byte // the stop sequence that ended the response, escaped
	estimated bool   // the durations are not the engine's own
}

// AppendEnd appends the closing records that the client lacks, and follows them.
func (t *Tracker) AppendEnd(b []byte, end End) []byte {
	if t.done {
		return b
	}
	return t.followAppended(len(b), t.codec.appendEnd(b, end))
}

// AppendError appends the record that ends a response with an error. It appends nothing to a response that has ended.
func (t *Tracker) AppendError(b []byte, status int, message string) []byte {
	if t.done {
		return b
	}
	t.done = true
	return t.codec.appendError(b, status, message)
}

// AppendRecord appends a record of another node's response to the same request, with the ids that the client knows. other has followed
// the record and returned ev. The record gets ev's Text and Thinking, so a caller can pass on only a part of it.
func (t *Tracker) AppendRecord(b, rec []byte, ev Event, other *Tracker) []byte {
	start := len(b)
	switch e := t.form.unframe(rec); {
	case !t.begun || !e.hasData:
		b = append(b, rec...)
	case t.form.isNDJSON():
		b = append(t.codec.rewrite(b, e.data, ev, other), '\n')
	default:
		b = openSSE(b, string(e.event))
		b = t.codec.rewrite(b, e.data, ev, other)
		b = closeSSE(b)
	}
	return t.followAppended(start, b)
}

// followAppended follows the records that were appended to b from start on, and returns b.
func (t *Tracker) followAppended(start int, b []byte) []byte {
	for rest := b[start:]; len(rest) > 0; {
		n := cmp.Or(t.form.Split(rest), len(rest))
		t.Follow(rest[:n])
		rest = rest[n:]
	}
	return b
}

// rewriteObject appends a JSON object with other values. For each member, value appends the new value, or returns nil to leave the
// member out.
func rewriteObject(b, object []byte, value func(b, key, value []byte) []byte) []byte {
	b = append(b, '{')
	first := true
	for key, v := range members(object) {
		before := len(b)
		if !first {
			b = append(b, ',')
		}
		b = append(appendQuoted(b, key), ':')

		if extended := value(b, key, v); extended != nil {
			b = extended
			first = false
		} else {
			b = b[:before]
		}
	}
	return append(b, '}')
}

// rewriteFirst appends a JSON array, and rewrites its first element.
func rewriteFirst(b, array []byte, value func(b, key, value []byte) []byte) []byte {
	b = append(b, '[')
	first := true
	for v := range elements(array) {
		switch {
		case first && v[0] == '{':
			b = rewriteObject(b, v, value)
		case first:
			b = append(b, v...)
		default:
			b = append(append(b, ','), v...)
		}
		first = false
	}
	return append(b, ']')
}

// appendMember appends a member with a raw value to an open object. If value is nil, the caller appends the value itself.
func appendMember(b []byte, key string, value []byte) []byte {
	if n := len(b); n > 0 && b[n-1] != '{' {
		b = append(b, ',')
	}
	b = append(b, '"')
	b = append(b, key...)
	b = append(b, '"', ':')
	return append(b, value...)
}

// appendStringMember appends a member that is a string, from an escaped text.
func appendStringMember(b []byte, key string, escaped []byte) []byte {
	b = appendMember(b, key, nil)
	return appendQuoted(b, escaped)
}

// appendIntMember appends a member that is a number.
func appendIntMember(b []byte, key string, n int64) []byte {
	return strconv.AppendInt(appendMember(b, key, nil), n, 10)
}
