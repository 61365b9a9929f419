package local

import (
	"bytes"

	"github.com/ollamamax/ollamamax/internal/lib/rawjson"
)

// author is who has written a message.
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
