package dialect

import "encoding/json"

// messageAggregator collects the events of Anthropic's Messages API.
type messageAggregator struct {
	Aggregator
	message memberList // the body
	delta   memberList // from message_delta, such as stop_reason
	usage   memberList
	blocks  []blockAggregator // by their index
}

// blockAggregator is a content block.
type blockAggregator struct {
	kind    blockKind
	block   memberList
	input   []byte // escaped
	stopped bool
}

func (f *messageAggregator) add(data []byte, _ Event) {
	e, ok := parseMessages(data)
	if !ok {
		return
	}
	switch string(e.kind) {
	case "message_start":
		f.message.merge(e.message)
		f.usage.merge(f.message.get("usage"))
	case "content_block_start":
		if e.index >= maxBlocks {
			return
		}
		for len(f.blocks) <= e.index {
			f.blocks = append(f.blocks, blockAggregator{})
		}
		b := blockAggregator{}
		b.block.merge(e.block)
		b.kind = kindOf(inside(b.block.get("type")))
		f.blocks[e.index] = b
	case "content_block_delta":
		if e.index >= len(f.blocks) {
			return
		}
		b := &f.blocks[e.index]
		for key, v := range members(e.delta) {
			switch string(key) {
			case "partial_json":
				b.input = append(b.input, inside(v)...)
			case "signature":
				b.block.set(key, v)
			}
		}
	case "content_block_stop":
		if e.index < len(f.blocks) {
			f.blocks[e.index].stopped = true
		}
	case "message_delta":
		f.delta.merge(e.delta)
		if f.fromOllama() && member(e.usage, "input_tokens") != nil { // it has all counts, in the order of the body
			f.usage = nil
		}
		f.usage.merge(e.usage)
	}
}

// appendBody appends the body. Thinking and text come before the tool calls, as in engines' own bodies.
func (f *messageAggregator) appendBody(b []byte) []byte {
	if len(f.message) == 0 {
		return b
	}
	b = append(b, '{')
	for _, m := range f.message {
		switch m.key {
		case "content":
			b = f.appendContent(appendMember(b, m.key, nil))
			for _, m := range f.delta {
				if f.message.get(m.key) == nil {
					b = appendMember(b, m.key, m.value)
				}
			}
		case "usage":
			b = f.usage.append(appendMember(b, m.key, nil))
		default:
			v := m.value
			if with := f.delta.get(m.key); with != nil {
				v = with
			}
			b = appendMember(b, m.key, v)
		}
	}
	return endLine(append(b, '}'), f.fromOllama())
}

// fromOllama reports whether the response comes from Ollama, whose message_start has no stop_reason.
func (f *messageAggregator) fromOllama() bool { return f.message.get("stop_reason") == nil }

func (f *messageAggregator) appendContent(b []byte) []byte {
	start := len(b)
	b = append(b, '[')
	b = f.appendSaid(b, thinkingBlock, "thinking", f.thinking)
	b = f.appendSaid(b, textBlock, "text", f.text)
	for i := range f.blocks {
		// A call without its end would look like one without arguments.
		if of := &f.blocks[i]; (of.kind == unknownBlock && len(of.block) > 0) || (of.kind == toolBlock && of.stopped) {
			b = of.append(separated(b))
		}
	}
	if len(b) == start+1 && f.fromOllama() {
		return append(b[:start], "null"...)
	}
	return append(b, ']')
}

// appendSaid appends the first block of a kind, with the text of all blocks of that kind. Without text it appends nothing.
func (f *messageAggregator) appendSaid(b []byte, kind blockKind, key string, text []byte) []byte {
	for i := range f.blocks {
		if of := &f.blocks[i]; of.kind == kind && len(text) > 0 {
			of.block.put(key, appendRaw(nil, text))
			return of.block.append(separated(b))
		}
	}
	return b
}

// append appends a block that is neither text nor thinking, with its input if that is valid JSON.
func (of *blockAggregator) append(b []byte) []byte {
	input := unescape(nil, of.input)
	if !json.Valid(input) {
		input = nil
		if of.kind == toolBlock && of.block.get("input") == nil {
			input = []byte("{}")
		}
	}
	if input != nil {
		of.block.drop("input")
		of.block.put("input", input)
	}
	return of.block.append(b)
}
