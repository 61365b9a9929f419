package dialect

import "bytes"

// lineAggregator collects lines of the /api forms. The body is the last line, with all text, thinking, tool calls and log
// probabilities.
type lineAggregator struct {
	Aggregator
	last            []byte
	calls, logprobs []byte
}

func (f *lineAggregator) add(rec []byte, ev Event) {
	if ev.Tool {
		from := rec
		if f.form == Chat {
			from = member(rec, "message")
		}
		f.calls = concat(f.calls, member(from, "tool_calls"))
	}
	f.logprobs = concat(f.logprobs, ev.Logprobs)
	f.last = append(f.last[:0], rec...)
}

// appendBody appends the body, with its members in Ollama's order.
func (f *lineAggregator) appendBody(b []byte) []byte {
	if f.last == nil {
		return b
	}
	figure := func(key []byte) bool { // in Chat, these follow the log probabilities
		isFigure := bytes.HasSuffix(key, []byte("_duration")) || bytes.HasSuffix(key, []byte("_count")) || string(key) == estimatedKey
		return f.form == Chat && isFigure
	}
	b = f.appendMembers(append(b, '{'), f.last, func(key []byte) bool { return !figure(key) })
	if f.form == Generate && member(f.last, "tool_calls") == nil {
		b = appendList(b, "tool_calls", f.calls)
	}
	b = appendList(b, "logprobs", f.logprobs)
	return append(f.appendMembers(b, f.last, figure), '}')
}

// appendMembers appends the members that want accepts.
func (f *lineAggregator) appendMembers(b, object []byte, want func(key []byte) bool) []byte {
	for key, v := range members(object) {
		if !want(key) {
			continue
		}
		switch string(key) {
		case "response", "content":
			b = appendRaw(appendMember(b, string(key), nil), f.text)
			if len(f.thinking) > 0 {
				b = appendRaw(appendMember(b, "thinking", nil), f.thinking)
			}
		case "message":
			b = f.appendMessage(appendMember(b, "message", nil), v)
		case "tool_calls":
			b = appendList(b, "tool_calls", f.calls)
		case "thinking", "logprobs":
		default:
			b = appendMember(b, string(key), v)
		}
	}
	return b
}

func (f *lineAggregator) appendMessage(b, message []byte) []byte {
	early := func(key []byte) bool {
		return string(key) == "role" || string(key) == "content" || string(key) == "images"
	}
	b = f.appendMembers(append(b, '{'), message, early)
	b = appendList(b, "tool_calls", f.calls)
	return append(f.appendMembers(b, message, func(key []byte) bool { return !early(key) && string(key) != "tool_calls" }), '}')
}
