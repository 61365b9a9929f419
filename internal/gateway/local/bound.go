package local

import (
	"bytes"
	"cmp"
	"hash/maphash"

	"github.com/ollamamax/ollamamax/internal/dialect"
	"github.com/ollamamax/ollamamax/internal/lib/rawjson"
	"github.com/ollamamax/ollamamax/internal/window"
)

// A prompt need not be counted if it fits even in the worst case: each byte is a token, and the template escapes every byte that it
// can. Counting takes time on /v1. So there the node remembers the engine's count of a conversation's last turn, and assumes the
// worst case only for the new messages. noteCount checks this upper bound against the count in each response.

// maxCounts is the number of earlier prompts that are known for each model.
const maxCounts = 16

// worstCase returns the most tokens that a template makes of a text. Go's templates print <, > and & as \u003c and so on.
func worstCase(text []byte) int {
	const escapeAdds = len(`\u003c`) - 1
	escaped := bytes.Count(text, []byte("<")) + bytes.Count(text, []byte(">")) + bytes.Count(text, []byte("&"))
	return len(text) + escapeAdds*escaped
}

// surelyFits reports whether the prompt fits the plan's window even in the worst case. On /v1 it also resets v.tally.
func (v *visit) surelyFits(plan window.Plan) bool {
	tokens := cmp.Or(plan.Tokens, LeastWindow)
	if v.isKnownToExceed(plan) {
		return false
	}
	bound := v.Request.Tokens(1) + v.ownTokens
	if bound < tokens {
		bound += worstCase(v.text()) - len(v.text())
	}
	if v.isNative() || !v.generates() || v.compacts() {
		return bound < tokens
	}
	v.tally = tally{}
	if bound >= tokens {
		v.tally.outline = outlineOf(v.Request.Path, v.text())
	}
	v.e.mu.Lock()
	defer v.e.mu.Unlock()
	for _, earlier := range v.model.counts.recent {
		if added, continues := v.tally.outline.addsTo(earlier.outline); continues {
			bound = min(bound, earlier.tokens+added+v.Request.Images*tokensPerImage)
			v.tally.least = earlier.tokens
			break
		}
	}
	if bound >= tokens || v.model.counts.exceeded {
		return false
	}
	v.tally.bound = bound
	return true
}

// outline is a prompt's fingerprint. It shows whether one prompt continues another, without keeping their text.
type outline struct {
	// frame is a hash of everything that lets a template render the same messages differently, such as the level of thinking or the
	// role of the last message.
	frame  uint64
	pieces []piece // the tools, the system prompt, and then the messages
}

type piece struct {
	hash  uint64
	worst int // see worstCase
}

// maxPieces bounds the memory of an outline. A prompt with more messages is counted each time.
const maxPieces = 4096

var outlineSeed = maphash.MakeSeed()

// outlineOf returns the zero outline for a prompt that is no conversation.
func outlineOf(route string, body []byte) outline {
	read, _ := dialect.ReadRequest(route, body) // it was read before
	messages := read.Get(messagesField(route))
	if !messages.HasElements() {
		return outline{}
	}
	var o outline
	for _, name := range []string{"tools", "system", "instructions"} {
		o.pieces = append(o.pieces, pieceOf(read.Get(name)))
	}
	last := fromSystem
	for message := range messages.Elements {
		if len(o.pieces) == maxPieces {
			return outline{}
		}
		o.pieces = append(o.pieces, pieceOf(message))
		last = cmp.Or(authorOf(message), last)
	}
	o.frame = maphash.String(outlineSeed, route) + uint64(last)
	for _, name := range []string{"think", "thinking", "reasoning", "reasoning_effort", "output_config", "tool_choice"} {
		o.frame = o.frame*31 + maphash.Bytes(outlineSeed, read.Get(name))
	}
	return o
}

// pieceOf hashes only the texts of a value. Agents move a cache_control from message to message, and some begin their system
// prompt with a line that changes in each request.
func pieceOf(value rawjson.Value) piece {
	p := piece{worst: worstCase(value)}
	value.Strings(func(key rawjson.Escaped, text rawjson.Value) {
		isCacheControl := key.Is("type") || key.Is("ttl")
		isBillingHeader := bytes.HasPrefix(text, []byte(`"x-anthropic-billing-header`))
		if !isCacheControl && !isBillingHeader {
			p.hash = p.hash*31 + maphash.Bytes(outlineSeed, text)
		}
	})
	return p
}

// addsTo returns the most tokens that a prompt adds to an earlier one. continues is false unless the prompt begins with the whole
// earlier one, because a template might otherwise print what it has hidden before, such as reasoning.
func (o outline) addsTo(earlier outline) (tokens int, continues bool) {
	if o.frame != earlier.frame || len(o.pieces) < len(earlier.pieces) {
		return 0, false
	}
	for i, p := range o.pieces {
		switch {
		case i >= len(earlier.pieces):
			tokens += p.worst
		case p.hash == earlier.pieces[i].hash:
			tokens += max(p.worst-earlier.pieces[i].worst, 0)
		default:
			return 0, false
		}
	}
	return tokens, true
}

// counts are the lengths of a model's last prompts on /v1 that the engine has processed without truncation.
type counts struct {
	recent   []count // the newest first
	exceeded bool    // a prompt had more tokens than its bound, so no bound is trusted
}

type count struct {
	outline
	tokens int
}
