package local

import (
	"bytes"

	"github.com/ollamamax/ollamamax/internal/dialect"
	"github.com/ollamamax/ollamamax/internal/lib/rawjson"
)

const bytesPerImage = tokensPerImage * dialect.BytesPerToken

// conversation is a request's list of messages, in any API format. Its methods choose the oldest messages to drop from a prompt that is
// too long. They identify a message by its byte offset in the list.
type conversation struct {
	body          []byte
	field         string // the name of the list in body
	list          rawjson.Value
	tokens        int // the length of the whole prompt
	bytesPerToken float64
}

// readConversation reads a body that is known to be valid. tokens is the length of its prompt.
func readConversation(route string, body []byte, tokens int) conversation {
	fields, _ := dialect.ReadRequest(route, body)
	c := conversation{body: body, field: messagesField(route), tokens: tokens}
	c.list = fields.Get(c.field)

	// The list's raw size is replaced by the sizes of its messages, in which an image weighs only as much as its tokens.
	size := fields.Prompt.Bytes + fields.Prompt.ImageBytes - len(c.list)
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

// blockToDrop returns the block that must be dropped for the rest to fit a context window. helps is false if no block is enough.
func (c conversation) blockToDrop(windowTokens int) (b block, helps bool) {
	// The size is rounded up to steps of roughly a quarter of the window, so that the next turns drop the same block and can reuse the KV
	// cache. A token usually has about four bytes, but in dense text it has nearer to one.
	stepBytes := windowTokens
	if isDense := c.bytesPerToken < 2; isDense {
		stepBytes = max(windowTokens/4, 1)
	}

	// A sixteenth of the window is left free for the response.
	excessTokens := c.tokens - windowTokens
	responseTokens := windowTokens / 16
	excessBytes := int(float64(excessTokens+responseTokens) * c.bytesPerToken)
	minBytes := (excessBytes/stepBytes + 1) * stepBytes
	b, blockBytes, smallerBytes := c.firstBlock(minBytes)

	// A long message at the block's end is kept if the prompt fits with it.
	endsInLongMessage := blockBytes > minBytes+stepBytes
	smallerBlockIsEnough := int(float64(smallerBytes)/c.bytesPerToken) > excessTokens
	if endsInLongMessage && smallerBlockIsEnough {
		b, _, _ = c.firstBlock(smallerBytes)
	}
	return b, c.tokensWithout(b) < windowTokens
}

// firstBlock returns the smallest block that drops at least minBytes and ends before a user's message or an agent's step. If there is
// none, it returns the largest block. blockBytes is its size, and smallerBytes is that of the next smaller block.
func (c conversation) firstBlock(minBytes int) (b block, blockBytes, smallerBytes int) {
	bytesSoFar := 0
	task := noTask
	taskSize := 0
	previous := fromUser

	for message := range c.list.Elements {
		if blockBytes >= minBytes {
			break
		}

		from := authorOf(message)
		at := rawjson.Offset(c.list, message)
		switch {
		case from == fromSystem:
			continue
		case from == fromUser:
			// The user sets a new task, so everything before it can go.
			b = block{end: at, task: noTask}
			smallerBytes = blockBytes
			blockBytes = bytesSoFar
			task = at
			taskSize = sizeOf(message)
		case from == fromModel && previous == fromTool:
			// An agent takes its next step, so everything before it can go, except for its task.
			b = block{end: at, task: task}
			smallerBytes = blockBytes
			blockBytes = bytesSoFar - taskSize
		}

		bytesSoFar += sizeOf(message)
		previous = from
	}
	return b, blockBytes, smallerBytes
}

// lastBefore returns the offset of the last message before the offset end, or -1 if there is none. It ignores system messages.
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
			kept = append(kept, message...)
			kept = append(kept, ',')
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
	case role.Matches("system") || role.Matches("developer") || kind.Is("compaction"):
		return fromSystem
	case kind.Is("agent_message"):
		return fromUser
	case role.Matches("tool") || bytes.HasSuffix(kind, []byte("_output")):
		return fromTool
	case !role.Matches("user"):
		return fromModel
	}

	// Anthropic's API puts the result of a tool into a user's message.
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
