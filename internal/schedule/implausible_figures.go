package schedule

import (
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// This file keeps impossible figures from engines and peers out of the estimates. Such a figure counts as unreported.

const (
	// An engine may generate burstTokens at once, and fastestOutput more tokens in each second.
	burstTokens   = 8192
	fastestOutput = 10_000
	// The least and the most seconds that one token can take.
	fastestToken = 1e-6
	slowestToken = 60
)

// plausible returns an outcome without the figures that contradict the request's size or the time that has elapsed.
func plausible(outcome cluster.Outcome, r *cluster.Claim, elapsed time.Duration) cluster.Outcome {
	// A byte makes at most one token. The model's system prompt and the images come on top.
	if outcome.PromptTokens < 0 || outcome.PromptTokens > r.PromptBytes+maxTokens {
		outcome.PromptTokens = 0
		outcome.CachedTokens = 0
	}

	mostOutput := min(burstTokens+fastestOutput*elapsed.Seconds(), maxTokens)
	if outcome.OutputTokens < 0 || float64(outcome.OutputTokens) > mostOutput {
		outcome.OutputTokens = 0
	}

	// The first token comes with the prefill, so it takes no generation time.
	negative := min(outcome.Load, outcome.Prefill, outcome.Eval) < 0
	tooLong := max(outcome.Load, outcome.Prefill, outcome.Eval) > elapsed*3/2+maxJitter
	tooShort := outcome.Eval > 0 && outcome.Eval.Seconds() < fastestToken*float64(outcome.OutputTokens-1)
	if negative || tooLong || tooShort {
		outcome.Load = 0
		outcome.Prefill = 0
		outcome.Eval = 0
		outcome.Total = 0
	}
	return outcome
}

// plausible reports whether a machine can have a speed that a peer or a file states.
func (a speed) plausible() bool { return max(a.tokenGap, a.prefill) <= slowestToken }
