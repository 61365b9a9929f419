package dialect

import (
	"bytes"
)

// chunks is the codec of OpenAI's chat completions and completions.
type chunks struct {
	Tracker
	head, tail     []byte // the members before and after the choices
	emptyUsage     []byte // the usage of a chunk without counts, raw: null or zeros
	id             []byte // raw JSON, like the next three fields
	created        []byte
	model          []byte
	fingerprint    []byte
	thinkingKey    []byte // reasoning or reasoning_content
	roleSent       bool
	roleSentBefore bool // roleSent before the last record with text
	severalChoices bool // the response has more choices than the first, which alone is followed
	arguments      arguments
	callID         []byte // of the last call
	callOpen       bool   // the arguments of the last call are not whole
	usageSent      bool   // the client has the token counts
}

func (t *chunks) follow(data []byte) (ev Event) {
	var choices, model, fingerprint, usage, timings, kind []byte
	known := false
	m := object{data: data}
	for key, v := range m.members {
		switch string(key) {
		case "choices":
			choices, known = v, true
		case "model":
			model = v
		case "system_fingerprint":
			fingerprint = v
		case "object":
			kind = v
		case "usage":
			usage, known = v, true
		case "timings":
			timings = v
		case "error":
			if !isNull(v) {
				ev.Failed, known = true, true
				ev.Message = errorMessage(v)
			}
		}
	}
	if string(kind) == `"error"` { // as vLLM once did
		ev.Failed, known = true, true
		ev.Message = errorMessage(data)
	}
	if m.bad || !known {
		return Event{Garbage: true}
	}
	if ev.Failed {
		return ev
	}
	roleSent := t.roleSent
	said := t.followChoices(choices, &ev)
	if len(ev.Text)+len(ev.Thinking) > 0 {
		t.roleSentBefore = roleSent
	}
	if len(usage) > 0 && usage[0] == '{' {
		chunkUsage(usage, &ev)
		t.usageSent = t.usageSent || ev.Prompt+ev.Output > 0
	}
	if timings != nil {
		chunkTimings(timings, &ev)
	}
	if string(model) == `""` && string(fingerprint) == `"fp_ollama"` && !said && ev.Prompt+ev.Output == 0 { // its runner died
		ev.Failed = true
		return ev
	}
	if !t.begun {
		t.begin(data, &ev)
	}
	return ev
}

func (t *chunks) followBody(body []byte, yield func(Event)) {
	ev := t.follow(body)
	ev.Done = filled(member(body, "choices"))
	yield(ev)
}

func (t *chunks) forget(_, _ int) { t.roleSent = t.roleSentBefore }

func (t *chunks) complete() bool { return !t.severalChoices }

func (t *chunks) halfCall() bool { return t.callOpen && !t.finished }

// followChoices reads the first choice, and reports whether it adds anything. If the client asked for several choices, no other node
// can resume the response.
func (t *chunks) followChoices(choices []byte, ev *Event) (said bool) {
	for choice := range elements(choices) {
		var delta []byte
		index := 0
		one := Event{}
		for key, v := range members(choice) {
			switch string(key) {
			case "index":
				index = whole(v)
			case "text":
				one.Text = inside(v)
			case "delta", "message":
				delta = v
			case "finish_reason":
				one.Reason = reasonOf(inside(v))
			case "stop_reason", "matched_stop": // of vLLM and SGLang; a number is a token
				one.Stop = inside(v)
			case "logprobs":
				if v[0] == '{' {
					one.Logprobs = v
				}
			}
		}
		if index != 0 {
			t.severalChoices = true
			ev.Other = ev.Other || len(one.Text) > 0 || one.Reason != "" || one.Logprobs != nil || saysOther(delta)
			continue
		}
		if isAbort(one.Reason) {
			ev.Failed = true
			ev.Reason = one.Reason
			return false
		}
		ev.Text, ev.Reason, ev.Stop, ev.Logprobs = one.Text, one.Reason, one.Stop, one.Logprobs
		if len(delta) > 0 && delta[0] == '{' {
			t.followDelta(delta, ev)
		}
		t.finished = t.finished || ev.Reason != ""
		ev.ToolDone = ev.ToolDone || (ev.Reason == "tool_calls" && t.calledTool)
	}
	return len(ev.Text) > 0 || len(ev.Thinking) > 0 || ev.Tool || ev.Reason != "" || ev.Logprobs != nil
}

func (t *chunks) followDelta(delta []byte, ev *Event) {
	for key, v := range members(delta) {
		switch string(key) {
		case "role":
			t.roleSent = true
		case "content":
			if ev.Text = inside(v); filled(v) {
				ev.Foreign = []byte("content in parts")
			}
		case "refusal":
			ev.Refusal = inside(v)
			ev.Other = ev.Other || !empty(v)
		case "audio", "images":
			if !empty(v) {
				ev.Foreign, ev.Other = key, true
			}
		case "reasoning", "reasoning_content":
			if s := inside(v); len(s) > 0 {
				ev.Thinking = s
				if t.thinkingKey == nil {
					t.thinkingKey = bytes.Clone(key)
				}
			}
		case "tool_calls":
			t.followCalls(v, ev)
		case "function_call": // what tool_calls replaced
			if v[0] == '{' {
				var c Call
				c.readFunction(v)
				t.callOpen = true // until the response ends
				t.addCall(ev, c)
			}
		default:
			ev.Other = ev.Other || !empty(v)
		}
	}
}

// followCalls reads the tool calls of a chunk. ToolDone tells whether the last one is complete.
func (t *chunks) followCalls(calls []byte, ev *Event) {
	for raw := range elements(calls) {
		c := readCall(raw, len(ev.Calls))
		if len(c.ID) > 0 && !bytes.Equal(c.ID, t.callID) { // some engines repeat it in each piece
			t.arguments, t.callID = arguments{}, append(t.callID[:0], c.ID...)
		}
		ev.ToolDone = t.arguments.piece(c.Arguments)
		if len(c.Name) > 0 || len(c.Arguments) > 0 {
			t.callOpen = !ev.ToolDone
		}
		t.addCall(ev, c)
	}
}

// saysOther reports whether the delta of another choice adds something to it.
func saysOther(delta []byte) bool {
	for key, v := range members(delta) {
		if string(key) != "role" && !empty(v) {
			return true
		}
	}
	return false
}

// begin keeps the members that all chunks have in common.
func (t *chunks) begin(data []byte, ev *Event) {
	t.begun, t.head = true, make([]byte, 0, 192)
	at := &t.head
	for key, v := range members(data) {
		switch string(key) {
		case "choices":
			at = &t.tail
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
		default:
			continue
		}
		*at = appendMember(*at, string(key), v)
	}
}
