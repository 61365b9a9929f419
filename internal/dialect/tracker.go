package dialect

import "strconv"

// Tracker follows the records of one answer, and remembers what it needs to write the rest. It does not keep the text, which
// callers keep for Replay and AppendEnd. Only one goroutine may use it at a time.
type Tracker struct {
	form           Form
	usage          bool
	begun          bool // the answer's ids are known
	finished       bool
	done           bool
	calledTool     bool // the answer has a tool call
	severalChoices bool // there are other choices than the first, which are not followed

	line      lineState
	chunk     chunkState
	message   messageState
	response  responseState
	arguments arguments
}

// NewTracker returns a Tracker of an answer that begins. usage tells whether the client wants counts in the stream
// (stream_options.include_usage).
func NewTracker(f Form, usage bool) *Tracker { return &Tracker{form: f, usage: usage} }

// Follow reads a record: what Split cuts off, or the rest of a stream that has ended.
func (t *Tracker) Follow(rec []byte) Event {
	var ev Event
	told := t.chunk.roleSent
	switch {
	case !t.form.lines():
		t.followSSE(rec, &ev)
	case space(rec, 0) == len(rec): // an empty line
	default:
		t.followLine(rec, &ev)
	}
	if ev.Half = half(ev.Text) || half(ev.Thinking); ev.Half {
		t.chunk.roleSentBefore = told
	}
	t.done = t.done || ev.Done
	t.calledTool = t.calledTool || ev.Tool
	return ev
}

// Forget takes back the last Half record, which was not sent. Its text and thinking had these lengths.
func (t *Tracker) Forget(text, thinking int) {
	t.chunk.roleSent = t.chunk.roleSentBefore
	r := &t.response
	if r.numbered {
		r.sequence--
	}
	if it := openItem(r.items, messageItem); it != nil {
		it.text -= text
	}
	if it := openItem(r.items, reasoningItem); it != nil {
		it.text -= thinking
	}
}

func (t *Tracker) followSSE(rec []byte, ev *Event) {
	e := parseSSE(rec)
	if !e.some {
		ev.Garbage = e.bad
		return
	}
	if string(e.data) == "[DONE]" { // the last record of chunks; other forms have their own
		ev.Done = t.form == ChatCompletions || t.form == Completions
		return
	}
	switch t.form {
	case ChatCompletions, Completions:
		t.followChunk(e.data, ev)
	case Messages:
		t.followMessages(e.data, ev)
	case Responses:
		t.followResponses(e.data, ev)
	}
}

// Finished tells whether the client has the whole answer, but perhaps not its closing records. AppendEnd can write these.
func (t *Tracker) Finished() bool {
	for _, it := range t.response.items {
		if it.kind == otherItem && it.raw == nil && !t.done {
			return false // a tool call is not complete
		}
	}
	return t.finished && !t.severalChoices || t.done
}

// AppendText appends a record with the Event's text, thinking and log probabilities, and follows it. The Event may come from
// another form, since /api/generate can write the rest of any answer. Without text, nothing is appended.
func (t *Tracker) AppendText(b []byte, ev Event) []byte {
	return t.following(b, func(b []byte) []byte {
		switch t.form {
		case Generate, Chat:
			return t.lineText(b, ev)
		case ChatCompletions, Completions:
			return t.chunkText(b, ev)
		case Messages:
			return t.messageText(b, ev)
		}
		return t.responseText(b, ev)
	})
}

// End is the end of an answer.
type End struct {
	Reason string // in Ollama's words: stop, length
	Usage
	CreatedAt []byte // of the last record; nil for the time of the record before
	// Text and Thinking are the whole answer's, escaped. Only Responses repeats them in its closing records.

	Text, Thinking []byte
}

// AppendEnd appends the closing records that the client lacks, and follows them.
func (t *Tracker) AppendEnd(b []byte, end End) []byte {
	if t.done {
		return b
	}
	return t.following(b, func(b []byte) []byte {
		switch t.form {
		case Generate, Chat:
			return t.lineEnd(b, end)
		case ChatCompletions, Completions:
			return t.chunkEnd(b, end)
		case Messages:
			return t.messageEnd(b, end)
		}
		return t.responseEnd(b, end)
	})
}

// AppendError appends the record that ends an answer with an error. It appends nothing to an answer that has ended.
func (t *Tracker) AppendError(b []byte, status int, message string) []byte {
	if t.done {
		return b
	}
	t.done = true
	switch t.form {
	case Generate, Chat:
		return append(OllamaDialect.AppendError(b, status, message, ""), '\n')
	case ChatCompletions, Completions:
		return closeSSE(OpenAIDialect.AppendError(openSSE(b, ""), status, message, ""))
	case Messages:
		return closeSSE(AnthropicDialect.AppendError(openSSE(b, "error"), status, message, ""))
	}
	return t.responseError(b, message)
}

// AppendRecord appends a record of another node's answer to the same request, with the ids of this answer. other has
// followed the record and returned ev. The record gets ev's Text and Thinking, so a caller can pass a part of it on.
func (t *Tracker) AppendRecord(b, rec []byte, ev Event, other *Tracker) []byte {
	if !t.begun {
		b = append(b, rec...)
		t.Follow(rec)
		return b
	}
	return t.following(b, func(b []byte) []byte {
		if t.form.lines() {
			return append(t.rewriteLine(b, rec, ev), '\n')
		}
		e := parseSSE(rec)
		if !e.some || string(e.data) == "[DONE]" {
			return append(b, rec...)
		}
		b = openSSE(b, string(e.event))
		switch t.form {
		case ChatCompletions, Completions:
			b = t.rewriteChunk(b, e.data, ev)
		case Messages:
			b = t.rewriteMessages(b, e.data, ev)
		case Responses:
			b = t.rewriteResponses(b, e.data, ev, other)
		}
		return closeSSE(b)
	})
}

// following appends records and follows them.
func (t *Tracker) following(b []byte, write func([]byte) []byte) []byte {
	start := len(b)
	b = write(b)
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
