package dialect

import (
	"slices"

	"github.com/ollama/ollama/anthropic"
)

// This file writes the events of Anthropic's Messages API. Writing must not change t.blocks, because the Tracker updates them when it
// follows the written events. So the writers work on copies.

func (*messagesCodec) appendStart(b []byte, s responseStart) []byte {
	b = openSSE(b, "message_start")
	b = append(b, `{"type":"message_start","message":{"id":`...)
	b = appendString(b, anthropic.GenerateMessageID())
	b = append(b, `,"type":"message","role":"assistant","model":`...)
	b = appendString(b, s.Model)
	b = append(b, `,"content":[],"stop_reason":null,"stop_sequence":null,"usage":{`...)
	b = appendInputTokens(b, s.counts)
	return closeSSE(append(b, `,"output_tokens":0}}}`...))
}

// appendInputTokens appends the counts of the prompt. Anthropic's input_tokens leaves out the cached ones.
func appendInputTokens(b []byte, u Usage) []byte {
	b = appendIntMember(b, "input_tokens", int64(max(u.Prompt-u.Cached, 0)))
	if u.Cached > 0 {
		b = appendIntMember(b, "cache_read_input_tokens", int64(u.Cached))
	}
	return b
}

func (t *messagesCodec) appendText(b []byte, ev Event) []byte {
	blocks := slices.Clone(t.blocks)
	write := func(kind blockKind, blockStart, deltaStart string, text []byte) {
		if len(text) == 0 {
			return
		}

		last := len(blocks) - 1
		needsNewBlock := last < 0 || !blocks[last].open || blocks[last].kind != kind
		if needsNewBlock {
			b = closeBlocks(b, blocks)
			last++
			blocks = append(blocks, block{kind: kind, open: true})
			b = appendIndexed(b, "content_block_start", last)
			b = append(b, blockStart...)
			b = closeEvent(b)
		}

		b = appendIndexed(b, "content_block_delta", last)
		b = append(b, deltaStart...)
		b = appendQuoted(b, text)
		b = closeSSE(append(b, "}}"...))
	}

	// Some clients require a signature, so a translated response has an empty one.
	thinkingStart := `,"content_block":{"type":"thinking","thinking":""}`
	if t.translated {
		thinkingStart = `,"content_block":{"type":"thinking","thinking":"","signature":""}`
	}
	write(thinkingBlock, thinkingStart, `,"delta":{"type":"thinking_delta","thinking":`, ev.Thinking)
	write(textBlock, `,"content_block":{"type":"text","text":""}`, `,"delta":{"type":"text_delta","text":`, ev.Text)
	return b
}

func (t *messagesCodec) appendCall(b []byte, c callPiece) []byte {
	index := len(t.blocks)
	if c.begins {
		b = closeBlocks(b, slices.Clone(t.blocks))
		b = appendIndexed(b, "content_block_start", index)
		b = append(b, `,"content_block":{"type":"tool_use"`...)
		b = appendStringMember(b, "id", c.id)
		b = appendStringMember(b, "name", c.name)
		b = closeSSE(append(b, `,"input":{}}}`...))
	} else {
		index = slices.IndexFunc(t.blocks, block.isOpenCall)
	}

	b = appendIndexed(b, "content_block_delta", index)
	b = append(b, `,"delta":{"type":"input_json_delta","partial_json":`...)
	b = appendQuoted(b, c.arguments)
	b = closeSSE(append(b, "}}"...))

	if isLastPiece := c.object != nil; isLastPiece {
		b = closeEvent(appendIndexed(b, "content_block_stop", index))
	}
	return b
}

// closeBlocks appends the end of each open block except tool calls, because agents run a call as soon as its block ends.
func closeBlocks(b []byte, blocks []block) []byte {
	for i := range blocks {
		if blocks[i].open && blocks[i].kind != toolBlock {
			b = closeEvent(appendIndexed(b, "content_block_stop", i))
			blocks[i].open = false
		}
	}
	return b
}

// appendIndexed appends an event of a block, up to its index.
func appendIndexed(b []byte, event string, index int) []byte {
	b = append(openSSE(b, event), `{"type":`...)
	b = appendQuoted(b, []byte(event))
	return appendIntMember(b, "index", int64(index))
}

func (t *messagesCodec) appendEnd(b []byte, end End) []byte {
	b = closeBlocks(b, slices.Clone(t.blocks))

	if !t.finished {
		reason := t.stopReason(end)
		b = openSSE(b, "message_delta")
		b = append(b, `{"type":"message_delta","delta":{"stop_reason":`...)
		b = appendQuoted(b, []byte(reason))
		if reason == "stop_sequence" && len(end.stop) > 0 {
			b = appendStringMember(b, "stop_sequence", end.stop)
		} else if t.translated {
			b = append(b, `,"stop_sequence":null`...)
		}

		// Without a count of the prompt here, the client keeps the one from message_start. Anthropic's SDKs require output_tokens, so 0
		// stands for a missing count.
		b = append(b, `},"usage":{`...)
		if end.Prompt > 0 {
			b = appendInputTokens(b, end.Usage)
		}
		b = appendIntMember(b, "output_tokens", int64(end.Output))
		b = closeSSE(append(b, "}}"...))

		if t.translated && end.Prefill+end.Eval > 0 {
			b = addTimings(b, end.Usage)
		}
	}

	b = openSSE(b, "message_stop")
	return closeSSE(append(b, `{"type":"message_stop"}`...))
}

// stopReason maps Ollama's finish reason to Anthropic's.
func (t *messagesCodec) stopReason(end End) string {
	stopped := end.Reason == "stop" || end.Reason == ""
	switch {
	case t.calledTool && (stopped || !t.translated):
		return "tool_use"
	case stopped && len(end.stop) == 0:
		return "end_turn"
	case end.Reason == "length":
		return "max_tokens"
	case end.Reason == reasonFiltered:
		return "refusal"
	}
	return "stop_sequence"
}

func (*messagesCodec) appendError(b []byte, status int, message string) []byte {
	return closeSSE(AnthropicDialect.AppendError(openSSE(b, "error"), status, message, ""))
}

// classify returns what an event of a regenerated response would be in the client's response.
func (t *messagesCodec) classify(r *Replay, data []byte, _ Event) recordRole {
	e, _ := parseMessages(data)
	switch string(e.kind) {
	case "message_start":
		return sentOr(t.begun, opening)
	case "message_delta":
		return sentOr(t.finished, closing)
	case "content_block_start", "content_block_delta", "content_block_stop":
		return t.classifyBlockEvent(r, &e)
	}
	return ordinary
}

// classifyBlockEvent compares the event's block in the regenerated response with the client's block of the same index.
func (t *messagesCodec) classifyBlockEvent(r *Replay, e *messageEvent) recordRole {
	clientBlock := t.block(e.index)
	otherBlock := r.other.codec.(*messagesCodec).block(e.index)
	switch {
	case otherBlock == nil || (clientBlock != nil && clientBlock.kind != otherBlock.kind):
		return impossible
	case string(e.kind) == "content_block_start":
		// A new block can only come directly after all that the client has.
		if clientBlock == nil && (!r.CaughtUp() || e.index != len(t.blocks)) {
			return impossible
		}
		return sentOr(clientBlock != nil, opening)
	case clientBlock == nil:
		return impossible
	case string(e.kind) == "content_block_delta":
		return sentOr(!clientBlock.open, ordinary)
	}

	// The event closes the block. Some engines close the thinking before the text, and others at the end, so an early end is skipped.
	closesEarly := !r.CaughtUp() && clientBlock.kind == thinkingBlock && r.thinking.caughtUp()
	return sentOr(!clientBlock.open || closesEarly, closing)
}

// rewrite appends an event of a regenerated response with ev's text. It changes no id: only message_start has one, and the client has
// that event already.
func (t *messagesCodec) rewrite(b, data []byte, ev Event, _ *Tracker) []byte {
	replaceText := func(b, key, v []byte) []byte {
		switch string(key) {
		case "text":
			return appendQuoted(b, ev.Text)
		case "thinking":
			return appendQuoted(b, ev.Thinking)
		}
		return append(b, v...)
	}

	return rewriteObject(b, data, func(b, key, v []byte) []byte {
		if k := string(key); (k == "delta" || k == "content_block") && v[0] == '{' {
			return rewriteObject(b, v, replaceText)
		}
		return append(b, v...)
	})
}
