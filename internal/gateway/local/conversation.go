package local

import (
	"bytes"

	"github.com/ollamamax/ollamamax/internal/dialect"
	"github.com/ollamamax/ollamamax/internal/lib/rawjson"
)

const bytesPerImage = tokensPerImage * dialect.BytesPerToken

// conversation is a request's list of messages, in any API format.
type conversation struct {
	body          []byte
	field         string
	list          rawjson.Value
	tokens        int
	bytesPerToken float64
}

// readConversation reads the body of a prompt of so many tokens.
func readConversation(route string, body []byte, tokens int) conversation {
	read, _ := dialect.ReadRequest(route, body) // it was read before
	c := conversation{body: body, field: messagesField(route), tokens: tokens}
	c.list = read.Get(c.field)
	size := read.Prompt.Bytes + read.Prompt.ImageBytes - len(c.list)
	for message := range c.list.Elements {
		size += sizeOf(message)
	}
	c.bytesPerToken = float64(max(size, 1)) / float64(tokens)
	return c
}

func messagesField(route string) string {
	if route == dialect.ResponsesRoute {
		return "input"
	}
	return "messages"
}

// block is the beginning of a conversation, which is to be dropped. Its system messages stay. So does the user's message that an
// agent is still working on, because many templates refuse a conversation without it.
type block struct {
	end  int // the offset in the list of the first message after the block
	task int // the offset of the user's message that stays, or noTask
}

const noTask = -1

// drops reports whether a message is dropped with the block.
func (c conversation) drops(b block, message rawjson.Value) bool {
	at := rawjson.Offset(c.list, message)
	return at < b.end && at != b.task && authorOf(message) != fromSystem
}

// blockToDrop returns the block that must be dropped for the rest to fit a window. helps is false if no block is enough.
func (c conversation) blockToDrop(window int) (gap block, helps bool) {
	const responseShare = 16 // of the window
	step := window           // in bytes
	if c.bytesPerToken < 2 {
		step = max(window/4, 1)
	}
	excess := int(float64(c.tokens-window+window/responseShare) * c.bytesPerToken)
	least := (excess/step + 1) * step
	gap, dropped, before := c.firstBlock(least)
	endsInLongMessage := dropped > least+step
	smallerBlockIsEnough := int(float64(before)/c.bytesPerToken) > c.tokens-window
	if endsInLongMessage && smallerBlockIsEnough {
		gap, dropped, _ = c.firstBlock(before)
	}
	return gap, dropped > 0 && c.tokensWithout(gap) < window
}

// firstBlock returns the smallest block that drops at least so many bytes and ends before a user's message or an agent's step. If
// there is none, it returns the largest block. dropped is its size in bytes, and before is that of the next smaller block.
func (c conversation) firstBlock(least int) (b block, dropped, before int) {
	size := 0 // of the messages so far, without system messages
	task := noTask
	taskSize := 0
	previous := fromUser
	for message := range c.list.Elements {
		kind := authorOf(message)
		at := rawjson.Offset(c.list, message)
		switch {
		case dropped >= least:
			return b, dropped, before
		case kind == fromSystem:
			continue
		case kind == fromUser:
			b = block{end: at, task: noTask}
			before = dropped
			dropped = size
			task = at
			taskSize = sizeOf(message)
		case kind == fromModel && previous == fromTool: // an agent's next step
			b = block{end: at, task: task}
			before = dropped
			dropped = size - taskSize
		}
		size += sizeOf(message)
		previous = kind
	}
	return b, dropped, before
}

// lastBefore returns the offset of the last message before another one, apart from system messages; -1 if there is none.
func (c conversation) lastBefore(end int) int {
	last := -1
	for message := range c.list.Elements {
		if c.drops(block{end, noTask}, message) {
			last = rawjson.Offset(c.list, message)
		}
	}
	return last
}

// tokensWithout estimates the prompt's length after a block is dropped.
func (c conversation) tokensWithout(b block) int {
	dropped := 0
	for message := range c.list.Elements {
		if c.drops(b, message) {
			dropped += sizeOf(message)
		}
	}
	return c.tokens - int(float64(dropped)/c.bytesPerToken)
}

// without returns the body without a block.
func (c conversation) without(b block) rawjson.Pieces {
	kept := []byte("[")
	for message := range c.list.Elements {
		if rawjson.Offset(c.list, message) < b.end && !c.drops(b, message) {
			kept = append(append(kept, message...), ',')
		}
	}
	return rawjson.With(c.body, rawjson.Field{Name: c.field, Value: rawjson.Pieces{kept, c.list[b.end:]}})
}

type author uint8

const (
	fromSystem author = iota
	fromUser
	fromModel
	fromTool
)

// authorOf returns who wrote a message, in any of the API formats.
func authorOf(message rawjson.Value) author {
	role := message.Get("role").Inside()
	kind := message.Get("type").Inside()
	switch {
	case role.Matches("system"), role.Matches("developer"), kind.Is("compaction"):
		return fromSystem
	case kind.Is("agent_message"):
		return fromUser
	case role.Matches("tool"), bytes.HasSuffix(kind, []byte("_output")):
		return fromTool
	case !role.Matches("user"):
		return fromModel
	}
	for part := range message.Get("content").Elements {
		if part.Get("type").Inside().Is("tool_result") {
			return fromTool
		}
	}
	return fromUser
}

// sizeOf returns a message's size in bytes. An image counts like a text with the same number of tokens.
func sizeOf(message rawjson.Value) int {
	size := len(message)
	message.Strings(func(key rawjson.Escaped, value rawjson.Value) {
		if len(value) > bytesPerImage && isImage(key, value) {
			size += bytesPerImage - len(value)
		}
	})
	return size
}
