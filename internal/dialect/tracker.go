package dialect

import "strconv"

// Tracker follows the records of one response, and remembers what it needs to write the rest. It does not keep the text, which
// callers keep for Replay and AppendEnd. Only one goroutine may use it at a time.
type Tracker struct {
	codec      codec
	form       Form
	usage      bool
	author     bool // the Tracker writes the whole response; otherwise it resumes an engine's response, in Ollama's style
	begun      bool // the response's ids are known
	finished   bool
	done       bool
	calledTool bool   // the response has a tool call
	wholeCall  bool   // one is complete
	calls      []Call // backing storage for Event.Calls
	parts      int    // how many blocks or items the response has
}

// Follow reads a record: what Split cuts off, or the rest of a stream that has ended.
func (t *Tracker) Follow(rec []byte) (ev Event) {
	if e := t.form.unframe(rec); e.some {
		ev = t.codec.follow(e.data)
	} else {
		ev.Garbage = e.bad
		ev.Done = e.last && (t.form == ChatCompletions || t.form == Completions) // other forms have their own last record
	}
	ev.Half = half(ev.Text) || half(ev.Thinking)
	t.done = t.done || ev.Done
	t.calledTool, t.wholeCall = t.calledTool || ev.Tool, t.wholeCall || ev.ToolDone
	return ev
}

// Forget undoes the last Half record, which was not sent. The arguments are the lengths of its text and thinking.
func (t *Tracker) Forget(text, thinking int) { t.codec.forget(text, thinking) }

// Finished reports whether the client has the whole response, but perhaps not its closing records. AppendEnd can write these.
func (t *Tracker) Finished() bool { return t.done || (t.finished && t.codec.complete()) }

// HasCall reports whether the response has a whole call of a tool that the client runs.
func (t *Tracker) HasCall() bool { return t.wholeCall }

// HalfCall reports whether a tool call has begun and is not whole. Such a response must not get a proper end.
func (t *Tracker) HalfCall() bool { return t.codec.halfCall() }

// AppendText appends a record with the Event's text, thinking and log probabilities, and follows it. The Event may come from
// another form, since /api/generate can write the rest of any response. Without text, nothing is appended.
func (t *Tracker) AppendText(b []byte, ev Event) []byte {
	return t.following(len(b), t.codec.appendText(b, ev))
}

// appendApart is like AppendText, but puts the thinking into a record of its own. The Tracker must follow the thinking before the
// codec can close it.
func (t *Tracker) appendApart(b []byte, ev Event) []byte {
	if len(ev.Text) > 0 && len(ev.Thinking) > 0 {
		b = t.AppendText(b, Event{Thinking: ev.Thinking, CreatedAt: ev.CreatedAt})
		ev.Thinking = nil
	}
	return t.AppendText(b, ev)
}

func (t *Tracker) appendStart(b []byte, s start) []byte {
	return t.following(len(b), t.codec.appendStart(b, s))
}

func (t *Tracker) appendCall(b []byte, c callPiece) []byte {
	return t.following(len(b), t.codec.appendCall(b, c))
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
	return t.following(len(b), t.codec.appendEnd(b, end))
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
	case !t.begun || !e.some:
		b = append(b, rec...)
	case t.form.lines():
		b = append(t.codec.rewrite(b, e.data, ev, other), '\n')
	default:
		b = closeSSE(t.codec.rewrite(openSSE(b, string(e.event)), e.data, ev, other))
	}
	return t.following(start, b)
}

// following follows the records that were appended to b from start on.
func (t *Tracker) following(start int, b []byte) []byte {
	for rest := b[start:]; len(rest) > 0; {
		n := t.form.Split(rest)
		if n == 0 {
			n = len(rest)
		}
		t.Follow(rest[:n])
		rest = rest[n:]
	}
	return b
}

// rewrite appends a JSON object with other values. For each member, value appends the new value, or returns nil to leave the
// member out.
func rewrite(b, object []byte, value func(b, key, value []byte) []byte) []byte {
	b = append(b, '{')
	first := true
	for key, v := range members(object) {
		before := len(b)
		if !first {
			b = append(b, ',')
		}
		b = append(appendRaw(b, key), ':')
		if with := value(b, key, v); with != nil {
			b, first = with, false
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
			b = rewrite(b, v, value)
		case first:
			b = append(b, v...)
		default:
			b = append(append(b, ','), v...)
		}
		first = false
	}
	return append(b, ']')
}

// appendMember appends a member to an open object.
func appendMember(b []byte, key string, value []byte) []byte {
	if n := len(b); n > 0 && b[n-1] != '{' {
		b = append(b, ',')
	}
	b = append(append(append(b, '"'), key...), '"', ':')
	return append(b, value...)
}

// appendCount appends a member that is a number.
func appendCount(b []byte, key string, n int64) []byte {
	return strconv.AppendInt(appendMember(b, key, nil), n, 10)
}
