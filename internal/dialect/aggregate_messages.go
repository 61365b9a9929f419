package dialect

import "encoding/json"

// messageAggregator collects the events of a response that was translated to Anthropic's Messages
// API.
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
		b.input = append(b.input, escapedText(member(e.delta, "partial_json"))...)
	case "content_block_stop":
		if e.index < len(a.blocks) {
			a.blocks[e.index].stopped = true
		}
	case "message_delta":
		a.delta.merge(e.delta)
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
	return append(b, '}')
}

func (a *messageAggregator) appendContent(b []byte) []byte {
	b = append(b, '[')
	b = a.appendMergedBlock(b, thinkingBlock, "thinking", a.thinking)
	b = a.appendMergedBlock(b, textBlock, "text", a.text)

	// A call without its end is left out, because it would look like one without arguments.
	for i := range a.blocks {
		if content := &a.blocks[i]; content.kind == toolBlock && content.stopped {
			b = content.append(appendComma(b))
		}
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

// append appends a tool call. It keeps the empty input of its start unless its arguments are valid
// JSON.
func (a *blockAggregator) append(b []byte) []byte {
	if input := unescape(nil, a.input); json.Valid(input) {
		a.block.put("input", input)
	}
	return a.block.append(b)
}
