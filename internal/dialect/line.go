package dialect

import (
	"bytes"
)

// lineCodec is the codec of /api/generate and /api/chat, whose streams have one JSON object on each line. This file reads the lines, and
// remembers what line_write.go needs to write further ones.
type lineCodec struct {
	Tracker
	head          []byte   // the members before created_at
	role          []byte   // raw
	created       [48]byte // created_at of the last record
	createdLength int      // length of created
	storage       [96]byte // backing storage for head, which usually saves an allocation
}

// follow reads one line. An object without a response, a message, "done" or an error is garbage.
func (t *lineCodec) follow(rec []byte) (ev Event) {
	var message, calls []byte
	known := false
	for key, v := range validMembers(rec) {
		switch string(key) {
		case "response":
			ev.Text = escapedText(v)
			known = true
		case "thinking":
			ev.Thinking = escapedText(v)
		case "message":
			message = v
			known = true
		case "tool_calls":
			calls = v
		case "done":
			ev.Done = isTrue(v)
			known = true
		case "created_at":
			ev.CreatedAt = escapedText(v)
		case "error":
			if !isNull(v) {
				known = true
				ev.Failed = true
				ev.Message = errorMessage(v)
			}
		default:
			readUsageMember(&ev, key, v)
		}
	}
	if !known {
		return Event{Garbage: true}
	}

	// In a chat, only the content of the message counts.
	if t.form == Chat {
		ev.Text = nil
		ev.Thinking = nil
		calls = nil
		if len(message) > 0 && message[0] == '{' {
			calls = t.followChatMessage(message, &ev)
		}
	}

	// These routes never send a tool call in pieces.
	for raw := range elements(calls) {
		c := readCall(raw, len(ev.Calls))
		c.Last = true
		ev.ToolDone = true
		t.addCall(&ev, c)
	}

	if !ev.Failed && !t.begun {
		t.begin(rec)
	}
	if len(ev.CreatedAt) <= len(t.created) {
		t.createdLength = copy(t.created[:], ev.CreatedAt)
	}
	return ev
}

func (t *lineCodec) followBody(body []byte, yield func(Event)) { yield(t.follow(body)) }

func (*lineCodec) forget(_, _ int) {}

func (*lineCodec) complete() bool { return true }

func (*lineCodec) halfCall() bool { return false }

func (t *lineCodec) followChatMessage(message []byte, ev *Event) (calls []byte) {
	for key, v := range members(message) {
		switch string(key) {
		case "content":
			ev.Text = escapedText(v)
		case "thinking":
			ev.Thinking = escapedText(v)
		case "tool_calls":
			calls = v
		case "role":
			if t.role == nil {
				t.role = bytes.Clone(v)
			}
		}
	}
	return calls
}

// estimatedKey marks the durations of a translated response that its engine did not report. They include the wait for a slot, so the
// scheduler must not learn from them.
const estimatedKey = "durations_estimated"

// reasonOf returns an escaped finish reason as a string. The usual reasons need no allocation.
func reasonOf(escaped []byte) string {
	switch string(escaped) {
	case "":
		return ""
	case "stop":
		return "stop"
	case "length":
		return "length"
	case "load":
		return "load"
	case "unload":
		return "unload"
	case "tool_calls":
		return "tool_calls"
	case "end_turn":
		return "end_turn"
	case "max_tokens":
		return "max_tokens"
	case "stop_sequence":
		return "stop_sequence"
	case "tool_use":
		return "tool_use"
	}
	return Unescape(escaped)
}

// errorMessage reads an error, which is a string, or an object with a message.
func errorMessage(v []byte) string {
	if v[0] == '{' {
		v = member(v, "message")
	}
	return Unescape(escapedText(v))
}

// begin keeps the members of the first record that name the model, because each line repeats them.
func (t *lineCodec) begin(rec []byte) {
	t.begun = true
	t.head = t.storage[:0]
	for key, v := range members(rec) {
		switch string(key) {
		case "model", "remote_model", "remote_host":
			t.head = appendMember(t.head, string(key), v)
		}
	}
}
