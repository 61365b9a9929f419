package dialect

import (
	"slices"

	"github.com/ollama/ollama/anthropic"
)

func (*messages) appendStart(b []byte, s start) []byte {
	b = appendString(append(openSSE(b, "message_start"), `{"type":"message_start","message":{"id":`...), anthropic.GenerateMessageID())
	b = appendString(append(b, `,"type":"message","role":"assistant","model":`...), s.Model)
	b = append(b, `,"content":[],"stop_reason":null,"stop_sequence":null,"usage":{`...)
	return closeSSE(append(appendInputTokens(b, s.counts), `,"output_tokens":0}}}`...))
}

// appendInputTokens appends the counts of the prompt. Anthropic's input_tokens leaves out the cached ones.
func appendInputTokens(b []byte, u Usage) []byte {
	b = appendCount(b, "input_tokens", int64(max(u.Prompt-u.Cached, 0)))
	if u.Cached > 0 {
		b = appendCount(b, "cache_read_input_tokens", int64(u.Cached))
	}
	return b
}

func (t *messages) appendText(b []byte, ev Event) []byte {
	blocks := slices.Clone(t.blocks)
	thinking := `,"content_block":{"type":"thinking","thinking":""}`
	if t.author { // some clients require the member
		thinking = `,"content_block":{"type":"thinking","thinking":"","signature":""}`
	}
	say := func(kind blockKind, opening, delta string, text []byte) {
		if len(text) == 0 {
			return
		}
		last := len(blocks) - 1
		if last < 0 || !blocks[last].open || blocks[last].kind != kind {
			b = closeBlocks(b, blocks)
			last++
			blocks = append(blocks, block{kind: kind, open: true})
			b = appendIndexed(b, "content_block_start", last)
			b = closeSSE(append(append(b, opening...), '}'))
		}
		b = append(appendIndexed(b, "content_block_delta", last), delta...)
		b = closeSSE(append(appendRaw(b, text), "}}"...))
	}
	say(thinkingBlock, thinking, `,"delta":{"type":"thinking_delta","thinking":`, ev.Thinking)
	say(textBlock, `,"content_block":{"type":"text","text":""}`, `,"delta":{"type":"text_delta","text":`, ev.Text)
	return b
}

func (t *messages) appendCall(b []byte, c callPiece) []byte {
	index := len(t.blocks)
	if c.begins {
		b = appendIndexed(closeBlocks(b, slices.Clone(t.blocks)), "content_block_start", index)
		b = appendRaw(append(b, `,"content_block":{"type":"tool_use","id":`...), c.id)
		b = closeSSE(append(appendRaw(append(b, `,"name":`...), c.name), `,"input":{}}}`...))
	} else {
		index = slices.IndexFunc(t.blocks, block.isOpenCall)
	}
	b = append(appendIndexed(b, "content_block_delta", index), `,"delta":{"type":"input_json_delta","partial_json":`...)
	b = closeSSE(append(appendRaw(b, c.arguments), "}}"...))
	if c.object != nil {
		b = closeSSE(append(appendIndexed(b, "content_block_stop", index), '}'))
	}
	return b
}

// closeBlocks appends the end of each open block except tool calls, because agents run a call as soon as its block ends.
func closeBlocks(b []byte, blocks []block) []byte {
	for i := range blocks {
		if blocks[i].open && blocks[i].kind != toolBlock {
			b = closeSSE(append(appendIndexed(b, "content_block_stop", i), '}'))
			blocks[i].open = false
		}
	}
	return b
}

// appendIndexed appends an event of a block, up to its index.
func appendIndexed(b []byte, event string, index int) []byte {
	b = append(openSSE(b, event), `{"type":`...)
	b = appendRaw(b, []byte(event))
	return appendCount(b, "index", int64(index))
}

func (t *messages) appendEnd(b []byte, end End) []byte {
	b = closeBlocks(b, slices.Clone(t.blocks))
	if !t.finished {
		reason := t.stopReason(end)
		b = appendRaw(append(openSSE(b, "message_delta"), `{"type":"message_delta","delta":{"stop_reason":`...), []byte(reason))
		if reason == "stop_sequence" && len(end.stop) > 0 {
			b = appendRaw(append(b, `,"stop_sequence":`...), end.stop)
		} else if t.author {
			b = append(b, `,"stop_sequence":null`...)
		}
		b = append(b, `},"usage":{`...)
		if end.Prompt > 0 { // otherwise the count of message_start stands
			b = appendInputTokens(b, end.Usage)
		}
		b = closeSSE(append(appendCount(b, "output_tokens", int64(end.Output)), "}}"...))
		if t.author && end.Prefill+end.Eval > 0 {
			b = addTimings(b, end.Usage)
		}
	}
	return closeSSE(append(openSSE(b, "message_stop"), `{"type":"message_stop"}`...))
}

func (t *messages) stopReason(end End) string {
	stopped := end.Reason == "stop" || end.Reason == ""
	switch {
	case t.calledTool && (stopped || !t.author):
		return "tool_use"
	case stopped && len(end.stop) == 0:
		return "end_turn"
	case end.Reason == "length":
		return "max_tokens"
	case end.Reason == filtered:
		return "refusal"
	}
	return "stop_sequence"
}

func (*messages) appendError(b []byte, status int, message string) []byte {
	return closeSSE(AnthropicDialect.AppendError(openSSE(b, "error"), status, message, ""))
}

func (t *messages) part(r *Replay, data []byte, _ Event) part {
	e, _ := parseMessages(data)
	switch string(e.kind) {
	case "message_start":
		return sentOr(t.begun, opening)
	case "message_delta":
		return sentOr(t.finished, closing)
	case "content_block_start", "content_block_delta", "content_block_stop":
	default:
		return plain
	}
	mine, theirs := t.block(e.index), r.other.codec.(*messages).block(e.index)
	switch {
	case theirs == nil || (mine != nil && mine.kind != theirs.kind):
		return impossible
	case string(e.kind) == "content_block_start":
		if mine == nil && (!r.CaughtUp() || e.index != len(t.blocks)) {
			return impossible
		}
		return sentOr(mine != nil, opening)
	case mine == nil:
		return impossible
	case string(e.kind) == "content_block_delta":
		return sentOr(!mine.open, plain)
	}
	// Some engines close the thinking block before the text, and others at the end.
	early := !r.CaughtUp() && mine.kind == thinkingBlock && r.thinking.all()
	return sentOr(!mine.open || early, closing)
}

// rewrite changes no id. Only message_start has one, and the client has that event already.
func (t *messages) rewrite(b, data []byte, ev Event, _ *Tracker) []byte {
	say := func(b, key, v []byte) []byte {
		switch string(key) {
		case "text":
			return appendRaw(b, ev.Text)
		case "thinking":
			return appendRaw(b, ev.Thinking)
		}
		return append(b, v...)
	}
	return rewrite(b, data, func(b, key, v []byte) []byte {
		if k := string(key); (k == "delta" || k == "content_block") && v[0] == '{' {
			return rewrite(b, v, say)
		}
		return append(b, v...)
	})
}
