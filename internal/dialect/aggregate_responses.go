package dialect

import "bytes"

// responsesAggregator collects the events of OpenAI's Responses API.
type responsesAggregator struct {
	Aggregator
	object []byte            // the raw response object of the last event that had one
	ended  bool              // that event was the stream's last
	ids    [itemKinds][]byte // of the first item of each kind, escaped
	calls  [][]byte          // the items other than text and thinking, raw
}

func (f *responsesAggregator) add(data []byte, _ Event) {
	e, ok := parseResponses(data)
	if !ok {
		return
	}
	if len(e.response) > 0 && e.response[0] == '{' {
		f.object = append(f.object[:0], e.response...)
		f.ended = string(e.kind) == "response.completed" || string(e.kind) == "response.incomplete"
	}
	if e.item == nil || e.item[0] != '{' {
		return
	}
	kind, id := itemOf(e.item)
	switch {
	case kind != otherItem:
		if f.ids[kind] == nil {
			f.ids[kind] = append([]byte{}, id...)
		}
	case e.once() == itemDone && len(f.calls) < maxBlocks:
		f.calls = append(f.calls, bytes.Clone(e.item))
	}
}

// appendBody appends the body. It has one item for thinking, and then either the tool calls or one item for text, which
// may be empty.
func (f *responsesAggregator) appendBody(b []byte) []byte {
	if f.object == nil {
		return b
	}
	if f.authored {
		return append(b, f.object...)
	}
	b = rewrite(b, f.object, func(b, key, v []byte) []byte {
		switch string(key) {
		case "output":
			return f.appendOutput(b)
		case "status":
			if !f.ended { // the stream broke off
				v = []byte(`"completed"`)
			}
		case "completed_at":
			if isNull(v) {
				v = completedAt(nil, f.object)
			}
		case "usage":
			if isNull(v) {
				v = []byte(`{"input_tokens":0,"input_tokens_details":{"cached_tokens":0},"output_tokens":0,"output_tokens_details":{"reasoning_tokens":0},"total_tokens":0}`)
			}
		case "reasoning":
			if v[0] == '{' { // the body leaves out what is null
				return rewrite(b, v, func(b, key, v []byte) []byte {
					if isNull(v) {
						return nil
					}
					return append(b, v...)
				})
			}
		}
		return append(b, v...)
	})
	return endLine(b, true)
}

func (f *responsesAggregator) appendOutput(b []byte) []byte {
	b = append(b, '[')
	if len(f.thinking) > 0 {
		b = appendItem(b, &item{kind: reasoningItem, id: f.ids[reasoningItem]}, f.thinking)
	}
	for _, call := range f.calls {
		b = append(separated(b), call...)
	}
	if len(f.calls) == 0 {
		id := f.ids[messageItem]
		if id == nil {
			id = append([]byte("msg_"), bytes.TrimPrefix(inside(member(f.object, "id")), []byte("resp_"))...)
		}
		b = appendItem(separated(b), &item{kind: messageItem, id: id}, f.text)
	}
	return append(b, ']')
}
