package local

import (
	"bytes"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/dialect"
	"github.com/ollamamax/ollamamax/internal/lib/rawjson"
	"github.com/ollamamax/ollamamax/internal/window"
)

// Ollama drops as few messages as it must. The beginning of a conversation that is too long thus changes with every turn, and the
// whole prompt is processed again. The node drops blocks of about a quarter of the window instead. Their borders are counted from
// the conversation's start, so every turn and every node finds the same ones.

// trim drops the oldest messages of a prompt that is too long for a window. If it cannot, the engine truncates the prompt.
func (v *visit) trim(tokens int) {
	v.e.mu.Lock()
	growthIsOff := v.e.config.MaxFor(v.held) < min(tokens, cluster.UsualContext)
	v.e.mu.Unlock()
	if growthIsOff || v.need.Freedom != window.MayGrow || v.Fields.Has(dialect.NoTruncation) && v.Length.IfTooLong != Truncate {
		return
	}
	body, left := trimmed(v.Request.Path, v.text(), v.tokens, tokens)
	if body == nil {
		return
	}
	v.Body, v.tokens, v.counted, v.trimmed = body, left, false, true
	read, _ := dialect.ReadRequest(v.Request.Path, v.text()) // it was valid before
	shorter := *v.Request
	shorter.Images, shorter.ImageBytes = read.Prompt.Images, read.Prompt.ImageBytes
	v.Request = &shorter
	v.dropConversion()
}

// trimmed returns the body of a prompt of so many tokens without the blocks that do not fit a window, and about how many tokens
// are left. It returns nil if dropping messages does not help.
func trimmed(route string, body []byte, prompt, tokens int) (_ rawjson.Pieces, left int) {
	read, _ := dialect.ReadRequest(route, body)
	name := "messages"
	if route == dialect.ResponsesRoute {
		name = "input"
	}
	list := read.Get(name)
	if !list.HasElements() {
		return nil, 0
	}
	bytesPerToken := float64(read.Prompt.Bytes+read.Prompt.Images*bytesPerImage) / float64(prompt)
	block := tokens
	if bytesPerToken < 2 {
		block = max(tokens/4, 1)
	}
	const responseShare = 16 // of the window
	excess := int(float64(prompt-tokens+tokens/responseShare) * bytesPerToken)
	least := (excess/block + 1) * block
	from, dropped, before := border(list, least)
	if dropped > least+block && int(float64(before)/bytesPerToken) > prompt-tokens { // the block ends in a long message that fits
		from, dropped, _ = border(list, before)
	}
	left = prompt - int(float64(dropped)/bytesPerToken)
	if dropped == 0 || left >= tokens {
		return nil, 0
	}
	return rawjson.With(body, rawjson.Field{Name: name, Value: keptFrom(list, from)}), left
}

const bytesPerImage = tokensPerImage * dialect.BytesPerToken

// border returns the offset of the first message that may follow a gap of at least so many bytes, or else that of the last such
// message. It also returns the size of the gap, without the user's last message, and that size at the border before.
func border(list rawjson.Value, least int) (offset, dropped, before int) {
	size, asks, previous := 0, 0, fromUser
	for message := range list.Elements {
		kind := kindOf(message)
		switch {
		case dropped >= least:
			return offset, dropped, before
		case kind == fromSystem:
			continue
		case kind == fromUser:
			offset, before, dropped = rawjson.Offset(list, message), dropped, size
			asks = sizeOf(message)
		case kind == fromModel && previous == fromTool: // an agent's next step
			offset, before, dropped = rawjson.Offset(list, message), dropped, size-asks
		}
		size, previous = size+sizeOf(message), kind
	}
	return offset, dropped, before
}

// keptFrom returns the list without the messages before an offset. It keeps the system messages, and the user's message on which
// an agent is working there: many templates refuse a conversation without it.
func keptFrom(list rawjson.Value, offset int) rawjson.Pieces {
	kept := []byte("[")
	var asks []byte
	for message := range list.Elements {
		kind, reached := kindOf(message), rawjson.Offset(list, message) == offset
		switch {
		case reached && kind == fromUser:
			return rawjson.Pieces{kept, list[offset:]}
		case reached:
			return rawjson.Pieces{kept, asks, list[offset:]}
		case kind == fromSystem:
			kept = append(append(kept, message...), ',')
		case kind == fromUser:
			asks = append(append(asks[:0], message...), ',')
		}
	}
	return rawjson.Pieces{list}
}

type author uint8

const (
	fromSystem author = iota
	fromUser
	fromModel
	fromTool
)

// kindOf reads a message in any of the API formats.
func kindOf(message rawjson.Value) author {
	role, kind := message.Get("role").Inside(), message.Get("type").Inside()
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

// sizeOf returns the bytes of a message, with each image as a text of as many tokens.
func sizeOf(message rawjson.Value) int {
	size := len(message)
	message.Strings(func(key rawjson.Escaped, value rawjson.Value) {
		if len(value) > bytesPerImage && isImage(key, value) {
			size += bytesPerImage - len(value)
		}
	})
	return size
}
