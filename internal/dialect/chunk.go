package dialect

import (
	"bytes"
)

// chunkCodec is the codec of OpenAI's chat completions and completions. This file reads their chunks, and remembers what chunk_write.go
// needs to write further chunks that look the same.
type chunkCodec struct {
	Tracker
	head, tail     []byte // the members before and after the choices
	emptyUsage     []byte // the usage of a chunk without counts, raw: null or zeros
	id             []byte // raw JSON, like the next three fields
	created        []byte
	model          []byte
	fingerprint    []byte
	thinkingKey    []byte // reasoning or reasoning_content
	roleSent       bool
	roleSentBefore bool            // roleSent before the last record with text
	severalChoices bool            // the response has more choices than the first, which alone is followed
	arguments      argumentScanner // of the last call
	callID         []byte          // of the last call
	callOpen       bool            // the arguments of the last call are not whole
	usageSent      bool            // the client has the token counts
}

// follow reads the JSON of one chunk. An object without choices, usage or an error is garbage.
func (t *chunkCodec) follow(data []byte) (ev Event) {
	var choices, model, fingerprint, usage, timings, kind []byte
	known := false
	for key, v := range validMembers(data) {
		switch string(key) {
		case "choices":
			choices = v
			known = true
		case "model":
			model = v
		case "system_fingerprint":
			fingerprint = v
		case "object":
			kind = v
		case "usage":
			usage = v
			known = true
		case "timings":
			timings = v
		case "error":
			if !isNull(v) {
				known = true
				ev.Failed = true
				ev.Message = errorMessage(v)
			}
		}
	}

	// In older versions of vLLM, the whole object is the error.
	if string(kind) == `"error"` {
		known = true
		ev.Failed = true
		ev.Message = errorMessage(data)
	}
	if !known {
		return Event{Garbage: true}
	}
	if ev.Failed {
		return ev
	}

	roleSent := t.roleSent
	hasContent := t.followChoices(choices, &ev)
	if len(ev.Text)+len(ev.Thinking) > 0 {
		t.roleSentBefore = roleSent
	}

	if len(usage) > 0 && usage[0] == '{' {
		readUsage(usage, &ev)
		t.usageSent = t.usageSent || ev.Prompt+ev.Output > 0
	}
	if timings != nil {
		readTimings(timings, &ev)
	}

	// When its runner dies, Ollama sends an empty chunk without a model instead of an error.
	lostModel := string(model) == `""` && string(fingerprint) == `"fp_ollama"`
	if lostModel && !hasContent && ev.Prompt+ev.Output == 0 {
		ev.Failed = true
		return ev
	}

	if !t.begun {
		t.begin(data, &ev)
	}
	return ev
}

func (t *chunkCodec) followBody(body []byte, yield func(Event)) {
	ev := t.follow(body)
	ev.Done = hasElements(member(body, "choices"))
	yield(ev)
}

func (t *chunkCodec) forget(_, _ int) { t.roleSent = t.roleSentBefore }

func (t *chunkCodec) complete() bool { return !t.severalChoices }

func (t *chunkCodec) halfCall() bool { return t.callOpen && !t.finished }

// followChoices reads the first choice, and reports whether it adds anything. If the client asked for several choices, no other node
// can resume the response.
func (t *chunkCodec) followChoices(choices []byte, ev *Event) (hasContent bool) {
	for choice := range elements(choices) {
		var delta []byte
		index := 0
		one := Event{}
		for key, v := range members(choice) {
			switch string(key) {
			case "index":
				index = intValue(v)
			case "text":
				one.Text = escapedText(v)
			case "delta", "message":
				delta = v
			case "finish_reason":
				one.Reason = reasonOf(escapedText(v))
			case "stop_reason", "matched_stop":
				// vLLM and SGLang report the stop sequence here. A number is the id of a token, and is ignored.
				one.Stop = escapedText(v)
			case "logprobs":
				if v[0] == '{' {
					one.Logprobs = v
				}
			}
		}

		if index != 0 {
			t.severalChoices = true
			ev.Other = ev.Other || one.hasContent() || deltaHasContent(delta)
			continue
		}
		if isAbort(one.Reason) {
			ev.Failed = true
			ev.Reason = one.Reason
			return false
		}

		ev.Text = one.Text
		ev.Reason = one.Reason
		ev.Stop = one.Stop
		ev.Logprobs = one.Logprobs
		if len(delta) > 0 && delta[0] == '{' {
			t.followDelta(delta, ev)
		}

		t.finished = t.finished || ev.Reason != ""
		ev.ToolDone = ev.ToolDone || (ev.Reason == "tool_calls" && t.calledTool)
	}
	return ev.hasContent()
}

func (t *chunkCodec) followDelta(delta []byte, ev *Event) {
	for key, v := range members(delta) {
		switch string(key) {
		case "role":
			t.roleSent = true
		case "content":
			ev.Text = escapedText(v)
			if hasElements(v) {
				ev.Foreign = []byte("content in parts")
			}
		case "refusal":
			ev.Refusal = escapedText(v)
			ev.Other = ev.Other || !isEmpty(v)
		case "audio", "images":
			if !isEmpty(v) {
				ev.Foreign = key
				ev.Other = true
			}
		case "reasoning", "reasoning_content":
			if s := escapedText(v); len(s) > 0 {
				ev.Thinking = s
				if t.thinkingKey == nil {
					t.thinkingKey = bytes.Clone(key)
				}
			}
		case "tool_calls":
			t.followCalls(v, ev)
		case "function_call":
			// This is the predecessor of tool_calls. Such a call counts as open until the response ends.
			if v[0] == '{' {
				var c Call
				c.readFunction(v)
				t.callOpen = true
				t.addCall(ev, c)
			}
		default:
			ev.Other = ev.Other || !isEmpty(v)
		}
	}
}

// followCalls reads the tool calls of a chunk. ToolDone tells whether the last one is complete.
func (t *chunkCodec) followCalls(calls []byte, ev *Event) {
	for raw := range elements(calls) {
		c := readCall(raw, len(ev.Calls))

		// Some engines repeat the id in each piece, so only a different id begins a new call.
		if len(c.ID) > 0 && !bytes.Equal(c.ID, t.callID) {
			t.arguments = argumentScanner{}
			t.callID = append(t.callID[:0], c.ID...)
		}

		ev.ToolDone = t.arguments.scan(c.Arguments)
		if len(c.Name) > 0 || len(c.Arguments) > 0 {
			t.callOpen = !ev.ToolDone
		}
		t.addCall(ev, c)
	}
}

// deltaHasContent reports whether the delta of another choice adds something to it.
func deltaHasContent(delta []byte) bool {
	for key, v := range members(delta) {
		if string(key) != "role" && !isEmpty(v) {
			return true
		}
	}
	return false
}

// begin keeps the members that all chunks have in common.
func (t *chunkCodec) begin(data []byte, ev *Event) {
	const usualHeadBytes = 192
	t.begun = true
	t.head = make([]byte, 0, usualHeadBytes)

	kept := &t.head
	for key, v := range members(data) {
		switch string(key) {
		case "choices":
			kept = &t.tail
			continue
		case "usage":
			if isNull(v) || (v[0] == '{' && ev.Prompt+ev.Output == 0) {
				t.emptyUsage = bytes.Clone(v)
			}
			continue
		case "id":
			t.id = bytes.Clone(v)
		case "created":
			t.created = bytes.Clone(v)
		case "model":
			t.model = bytes.Clone(v)
		case "system_fingerprint":
			t.fingerprint = bytes.Clone(v)
		case "object", "service_tier":
			// These are kept too, but nothing needs them separately.
		default:
			continue
		}
		*kept = appendMember(*kept, string(key), v)
	}
}
