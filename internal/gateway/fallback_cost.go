package gateway

import (
	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/dialect"
)

// plausibleCost bounds the cost of a prompt that went to a fallback provider, before it counts against the API key's
// limits. A provider may report any number.
func (x *exchange) plausibleCost(s cluster.Spent) cluster.Spent {
	s.SentToFallback = x.progress.usedFallback() != ""
	if !s.SentToFallback {
		return s
	}

	// A text has no more tokens than bytes. unseen allows for tokens without bytes, such as a file behind a URL, or hidden reasoning.
	const unseen = 1 << 20
	if bytes := x.spent.bytes.Load(); s.PromptTokens > bytes+unseen {
		s.PromptTokens = bytes / dialect.BytesPerToken
	}
	if s.OutputTokens > x.bytes+unseen {
		s.OutputTokens = x.progress.tokens.Load()
	}
	return s
}
