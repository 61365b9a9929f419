package translate

import (
	"cmp"
	"slices"

	"github.com/ollamamax/ollamamax/internal/dialect/compat"
)

// The token limits for a client that has set none, if the engine's default would cut the response short and its context window is unknown.
const (
	chatLimit       = 32768
	completionLimit = 2048 // most engines refuse a limit that does not fit
)

// leastLowered is the token limit at or below which a refused limit is not halved again.
const leastLowered = 1024

var limitNames = []string{"max_tokens", "max_completion_tokens"}

// writeLimit adds the token limit to a request for completions or chat completions. If the engine refuses a chat's limit, the limit is
// first renamed to max_completion_tokens and then halved, because many hosted models have a maximum far below their context window.
func (p *prompt) writeLimit(request tree) {
	limit := p.tokenLimit()
	refusals := slices.DeleteFunc(slices.Clone(p.to.Refused), func(field string) bool { return !slices.Contains(limitNames, field) })
	switch {
	case limit == 0:
	case p.completes:
		request["max_tokens"] = limit
	case p.to.Profile.Adds(compat.CompletionLimit):
		p.writeCompletionLimit(request, limit, len(refusals))
	case len(refusals) > 0:
		p.writeCompletionLimit(request, limit, len(refusals)-1)
	default: // every server reads this name or refuses it, while some ignore the newer one
		request["max_tokens"] = limit
		p.negotiable = append(p.negotiable, "max_tokens")
	}
}

func (p *prompt) writeCompletionLimit(request tree, limit, halvings int) {
	for range halvings {
		limit = min(limit/2, chatLimit)
	}
	request["max_completion_tokens"] = limit
	if limit > leastLowered {
		p.negotiable = append(p.negotiable, limitNames...)
	}
}

// tokenLimit returns the limit that the engine is to get, 0 for none.
func (p *prompt) tokenLimit() int {
	number, _ := p.take("max_tokens").Number()
	given, profile := int(number), p.to.Profile
	switch {
	case given > 0 && !p.to.refusesLimit(given):
		return given
	case profile.Lacks(compat.UnlimitedChat) && profile.Lacks(compat.LargeLimit):
		return min(cmp.Or(given, chatLimit), p.to.tokensLeft())
	case profile.Lacks(compat.UnlimitedChat):
		return chatLimit
	case !p.completes, profile.Adds(compat.UnlimitedCompletions):
		return 0
	case given > 0:
		return min(given, p.to.tokensLeft())
	}
	return p.to.tokensLeft()
}

// refusesLimit reports whether the engine would probably refuse a limit, because the context window ends before it. A small limit is
// always kept, since the prompt's length is only an estimate.
func (t Target) refusesLimit(limit int) bool {
	return t.Profile.Lacks(compat.LargeLimit) && t.Context > 0 && limit > max(t.Context-t.PromptBytes/3, t.Context/8)
}

// tokensLeft returns how many tokens fit into the context window after the prompt. A token has at least one byte, which gives a safe bound.
// For a long prompt that bound leaves too little, so the result is at least a quarter of what would be left at four bytes a token.
func (t Target) tokensLeft() int {
	const specialTokens = 16
	if t.Context == 0 {
		return completionLimit
	}
	certain := t.Context - t.PromptBytes - specialTokens
	likely := (t.Context - t.PromptBytes/4) / 4
	return max(certain, likely, specialTokens)
}
