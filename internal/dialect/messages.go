package dialect

import (
	"encoding/json"
	"slices"

	"github.com/ollamamax/ollamamax/internal/lib/rawjson"
)

// messagesCodec is the codec of Anthropic's Messages API. This file reads its events, and remembers which content blocks are open.
type messagesCodec struct {
	Tracker
	blocks  []block  // by their index
	storage [8]block // backing storage for the first blocks
}

// block is a content block.
type block struct {
	kind      blockKind
	open      bool
	arguments argumentScanner // of a tool call
}

func (b block) isOpenCall() bool { return b.kind == toolBlock && b.open }

// isUnfinished reports whether the block's arguments have begun but are not closed.
func (b block) isUnfinished() bool { return b.arguments.depth > 0 }

type blockKind uint8

const (
	unknownBlock blockKind = iota
	textBlock
	thinkingBlock
	toolBlock
)

func kindOf(contentType []byte) blockKind {
	switch string(contentType) {
	case "text":
		return textBlock
	case "thinking":
		return thinkingBlock
	case "tool_use":
		return toolBlock
	}
	return unknownBlock
}

// maxBlocks limits the memory that an absurdly large index can take.
const maxBlocks = 1 << 12

// messageEvent is one event of Anthropic's Messages API, with raw values.
type messageEvent struct {
	kind, delta, block, message, usage, timings, fault []byte
	index                                              int
}

func parseMessages(data []byte) (e messageEvent, ok bool) {
	for key, v := range validMembers(data) {
		switch string(key) {
		case "type":
			e.kind = escapedText(v)
		case "delta":
			e.delta = v
		case "content_block":
			e.block = v
		case "message":
			e.message = v
		case "usage":
			e.usage = v
		case "timings":
			e.timings = v
		case "error":
			e.fault = v
		case "index":
			e.index = intValue(v)
		}
	}
	return e, e.kind != nil || e.fault != nil
}

func (t *messagesCodec) follow(data []byte) (ev Event) {
	e, ok := parseMessages(data)
	if !ok {
		return Event{Garbage: true}
	}

	switch string(e.kind) {
	case "message_start":
		t.begun = true
		if u := member(e.message, "usage"); u != nil {
			readUsage(u, &ev)
		}
	case "content_block_start":
		t.startBlock(e.index, e.block, &ev)
	case "content_block_delta":
		t.followDelta(e.index, e.delta, &ev)
	case "content_block_stop":
		if b := t.block(e.index); b != nil {
			ev.ToolDone = b.kind == toolBlock && !b.isUnfinished()
			if ev.ToolDone {
				t.addCall(&ev, Call{Index: e.index, Last: true})
			}
			b.open = false
		}
	case "message_delta":
		readStop(e.delta, &ev)
		t.finished = t.finished || ev.Reason != ""
		if e.usage != nil {
			readUsage(e.usage, &ev)
		}
		readTimings(e.timings, &ev)
	case "message_stop":
		ev.Done = true
	case "ping":
	default:
		if e.fault != nil {
			ev.Failed = true
			ev.Message = errorMessage(e.fault)
		} else if escapedText(e.message) != nil && member(data, "code") != nil {
			// llama-server sends its error without Anthropic's envelope.
			ev.Failed = true
			ev.Message = errorMessage(data)
		}
	}
	return ev
}

// readStop reads why a message has ended.
func readStop(object []byte, ev *Event) {
	ev.Reason = reasonOf(escapedText(member(object, "stop_reason")))
	ev.Stop = escapedText(member(object, "stop_sequence"))
}

// followBody reads a response that is not streamed. It yields an Event for each block, and then one for the end.
func (t *messagesCodec) followBody(body []byte, yield func(Event)) {
	if e, _ := parseMessages(body); string(e.kind) != "message" || !json.Valid(body) {
		return
	}

	t.begun = true
	index := 0
	for content := range elements(member(body, "content")) {
		var ev Event
		t.startBlock(min(index, maxBlocks-1), content, &ev)
		yield(ev)
		index++
	}

	end := Event{Done: true, Usage: Messages.Usage(body)}
	readStop(body, &end)
	yield(end)
}

func (*messagesCodec) forget(_, _ int) {}

func (*messagesCodec) complete() bool { return true }

func (t *messagesCodec) halfCall() bool {
	return slices.ContainsFunc(t.blocks, block.isOpenCall) || slices.ContainsFunc(t.blocks, block.isUnfinished)
}

func (t *messagesCodec) startBlock(index int, content []byte, ev *Event) {
	if index >= maxBlocks {
		return
	}

	kind := unknownBlock
	call := Call{Index: index}
	for key, v := range members(content) {
		switch string(key) {
		case "type":
			kind = kindOf(escapedText(v))

			// Other formats cannot represent an unknown block. Redacted thinking can be dropped, because no client can read it.
			if kind == unknownBlock && string(v) != `"redacted_thinking"` {
				ev.Foreign = escapedText(v)
			}
		case "text":
			ev.Text = escapedText(v)
		case "thinking":
			ev.Thinking = escapedText(v)
		case "id":
			call.ID = escapedText(v)
		case "name":
			call.Name = escapedText(v)
		case "input":
			// A stream has {} here, and sends the arguments later in pieces.
			if !rawjson.Value(v).IsEmpty() {
				call.Object = v
			}
		}
	}

	if kind == toolBlock {
		t.addCall(ev, call)
	}
	ev.Other = kind == unknownBlock

	for len(t.blocks) <= index {
		t.blocks = append(t.blocks, block{})
	}
	t.blocks[index] = block{kind: kind, open: true}
	t.parts = len(t.blocks)
}

func (t *messagesCodec) followDelta(index int, delta []byte, ev *Event) {
	for key, v := range members(delta) {
		switch string(key) {
		case "text":
			ev.Text = escapedText(v)
		case "thinking":
			ev.Thinking = escapedText(v)
		case "partial_json":
			if b := t.block(index); b != nil {
				b.arguments.scan(escapedText(v))
			}
			t.addCall(ev, Call{Index: index, Arguments: escapedText(v)})
		case "type":
		default:
			ev.Other = true
		}
	}
}

// block returns the block with an index, nil if there is none.
func (t *messagesCodec) block(index int) *block {
	if index >= len(t.blocks) {
		return nil
	}
	return &t.blocks[index]
}
