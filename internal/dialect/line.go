package dialect

import (
	"bytes"
)

// lines is the codec of the /api forms.
type lines struct {
	Tracker
	head    []byte   // the members before created_at
	role    []byte   // raw
	created [48]byte // created_at of the last record
	n       int      // length of created
	storage [96]byte // backing storage for head, which usually saves an allocation
}

func (t *lines) follow(rec []byte) (ev Event) {
	var message, calls []byte
	known := false
	m := object{data: rec}
	for key, v := range m.members {
		switch string(key) {
		case "response":
			ev.Text, known = inside(v), true
		case "thinking":
			ev.Thinking = inside(v)
		case "message":
			message, known = v, true
		case "tool_calls":
			calls = v
		case "done":
			ev.Done, known = isTrue(v), true
		case "created_at":
			ev.CreatedAt = inside(v)
		case "error":
			if !isNull(v) {
				ev.Failed, known = true, true
				ev.Message = errorMessage(v)
			}
		default:
			usageMember(&ev, key, v)
		}
	}
	if m.bad || !known {
		return Event{Garbage: true}
	}
	if t.form == Chat {
		ev.Text, ev.Thinking, calls = nil, nil, nil
		if len(message) > 0 && message[0] == '{' {
			calls = t.followChatMessage(message, &ev)
		}
	}
	for raw := range elements(calls) {
		c := readCall(raw, len(ev.Calls))
		c.Last, ev.ToolDone = true, true
		t.addCall(&ev, c)
	}
	if !ev.Failed && !t.begun {
		t.begin(rec)
	}
	if len(ev.CreatedAt) <= len(t.created) {
		t.n = copy(t.created[:], ev.CreatedAt)
	}
	return ev
}

func (t *lines) followBody(body []byte, yield func(Event)) { yield(t.follow(body)) }

func (*lines) forget(_, _ int) {}

func (*lines) complete() bool { return true }

func (*lines) halfCall() bool { return false }

func (t *lines) followChatMessage(message []byte, ev *Event) (calls []byte) {
	for key, v := range members(message) {
		switch string(key) {
		case "content":
			ev.Text = inside(v)
		case "thinking":
			ev.Thinking = inside(v)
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
func reasonOf(inside []byte) string {
	switch string(inside) {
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
	return Unescape(inside)
}

// errorMessage reads an error, which is a string, or an object with a message.
func errorMessage(v []byte) string {
	if v[0] == '{' {
		v = member(v, "message")
	}
	return Unescape(inside(v))
}

// begin keeps the first members of the first record.
func (t *lines) begin(rec []byte) {
	t.begun, t.head = true, t.storage[:0]
	for key, v := range members(rec) {
		switch string(key) {
		case "model", "remote_model", "remote_host":
			t.head = appendMember(t.head, string(key), v)
		}
	}
}
