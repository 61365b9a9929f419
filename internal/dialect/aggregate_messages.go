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
	input   []byte // the arguments of a tool call, escaped
	stopped bool   // its content_block_stop has arrived
}

func (a *messageAggregator) add(data []byte, _ Event) {
	e, ok := parseMessages(data)
	if !ok {
		return
	}

	switch string(e.kind) {
	case "message_start":
		a.message.merge(e.message)
		a.usage.merge(a.message.get("usage"))
	case "content_block_start":
		if e.index >= maxBlocks {
			return
		}
		for len(a.blocks) <= e.index {
			a.blocks = append(a.blocks, blockAggregator{})
		}

		b := blockAggregator{}
		b.block.merge(e.block)
		b.kind = kindOf(escapedText(b.block.get("type")))
		a.blocks[e.index] = b
	case "content_block_delta":
		if e.index >= len(a.blocks) {
			return
		}

		b := &a.blocks[e.index]
		for key, v := range members(e.delta) {
			switch string(key) {
			case "partial_json":
				b.input = append(b.input, escapedText(v)...)
			case "signature":
				b.block.set(key, v)
			}
		}
	case "content_block_stop":
		if e.index < len(a.blocks) {
			a.blocks[e.index].stopped = true
		}
	case "message_delta":
		a.delta.merge(e.delta)

		// Ollama repeats all counts here, in the order that they have in its bodies. Its first figure is only an estimate, so it does not
		// stand in for a missing count.
		if a.fromOllama() {
			a.usage = nil
			a.usage.merge([]byte(`{"input_tokens":0}`))
		}
		a.usage.merge(e.usage)
	}
}

// appendBody appends the body. Thinking and text come before the tool calls, as in engines' own bodies.
func (a *messageAggregator) appendBody(b []byte) []byte {
	if len(a.message) == 0 {
		return b
	}

	b = append(b, '{')
	for _, m := range a.message {
		switch m.key {
		case "content":
			b = a.appendContent(appendMember(b, m.key, nil))

			// The members that only message_delta has follow the content.
			for _, m := range a.delta {
				if a.message.get(m.key) == nil {
					b = appendMember(b, m.key, m.value)
				}
			}
		case "usage":
			b = a.usage.append(appendMember(b, m.key, nil))
		default:
			v := m.value
			if updated := a.delta.get(m.key); updated != nil {
				v = updated
			}
			b = appendMember(b, m.key, v)
		}
	}
	return endLine(append(b, '}'), a.fromOllama())
}

// fromOllama reports whether the response comes from Ollama, whose message_start has no stop_reason.
func (a *messageAggregator) fromOllama() bool { return a.message.get("stop_reason") == nil }

func (a *messageAggregator) appendContent(b []byte) []byte {
	start := len(b)
	b = append(b, '[')
	b = a.appendMergedBlock(b, thinkingBlock, "thinking", a.thinking)
	b = a.appendMergedBlock(b, textBlock, "text", a.text)

	// A call without its end is left out, because it would look like one without arguments.
	for i := range a.blocks {
		content := &a.blocks[i]
		isUnknown := content.kind == unknownBlock && len(content.block) > 0
		isWholeCall := content.kind == toolBlock && content.stopped
		if isUnknown || isWholeCall {
			b = content.append(appendComma(b))
		}
	}

	noBlocks := len(b) == start+len("[")
	if noBlocks && a.fromOllama() {
		return append(b[:start], "null"...)
	}
	return append(b, ']')
}

// appendMergedBlock appends the first block of a kind, with the text of all blocks of that kind. Without text it appends nothing.
func (a *messageAggregator) appendMergedBlock(b []byte, kind blockKind, key string, text []byte) []byte {
	for i := range a.blocks {
		if content := &a.blocks[i]; content.kind == kind && len(text) > 0 {
			content.block.put(key, appendQuoted(nil, text))
			return content.block.append(appendComma(b))
		}
	}
	return b
}

// append appends a block that is neither text nor thinking, with its input if that is valid JSON.
func (a *blockAggregator) append(b []byte) []byte {
	input := unescape(nil, a.input)
	if !json.Valid(input) {
		input = nil
		if a.kind == toolBlock && a.block.get("input") == nil {
			input = []byte("{}")
		}
	}

	if input != nil {
		a.block.drop("input")
		a.block.put("input", input)
	}
	return a.block.append(b)
}
