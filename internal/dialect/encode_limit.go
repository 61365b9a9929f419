package dialect

import (
	"slices"

	"github.com/ollamamax/ollamamax/internal/compat"
)

// The token limits for a client that has set none, if the engine's default would cut the response short and its context window is unknown.
const (
	chatLimit       = 32768 // such an engine accepts any limit
	completionLimit = 2048  // others may refuse a limit that does not fit
)

// writeLimit adds the token limit to a request for completions or chat completions.
func (p *prompt) writeLimit(request tree) {
	limit := p.tokenLimit()
	wantsNewName := p.to.Profile.Adds(compat.CompletionLimit) || slices.Contains(p.to.Refused, "max_tokens")
	switch {
	case limit == 0:
	case p.completes:
		request["max_tokens"] = limit
	case wantsNewName:
		request["max_completion_tokens"] = limit
	default: // every server reads this name or refuses it, while some ignore the newer one
		request["max_tokens"] = limit
		p.negotiable = append(p.negotiable, "max_tokens")
	}
}

// tokenLimit returns the limit that the engine is to get, 0 for none.
func (p *prompt) tokenLimit() int {
	number, _ := p.take("max_tokens").Number()
	given, profile := int(number), p.to.Profile
	switch {
	case given > 0 && !p.to.refusesLimit(given):
		return given
	case profile.Lacks(compat.UnlimitedChat):
		return chatLimit
	case !p.completes, profile.Adds(compat.UnlimitedCompletions):
		return 0
	case given > 0:
		return min(given, p.to.room())
	}
	return p.to.room()
}

// refusesLimit reports whether the engine would probably refuse a limit, because the context window ends before it. A small limit is
// always kept, since the prompt's length is only an estimate.
func (t Target) refusesLimit(limit int) bool {
	return t.Profile.Lacks(compat.LargeLimit) && t.Context > 0 && limit > max(t.Context-t.PromptBytes/3, t.Context/8)
}

// room returns how many tokens fit behind the prompt. A token has at least one byte. For a long prompt that bound leaves too little,
// so it gets a quarter of what an ordinary text would leave.
func (t Target) room() int {
	const specialTokens = 16
	if t.Context == 0 {
		return completionLimit
	}
	certain := t.Context - t.PromptBytes - specialTokens
	likely := (t.Context - t.PromptBytes/4) / 4
	return max(certain, likely, specialTokens)
}
