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
func plausible(o cluster.Outcome, r *cluster.Claim, elapsed time.Duration) cluster.Outcome {
	// A byte makes at most one token. The model's system prompt and the images come on top.
	if o.PromptTokens < 0 || o.PromptTokens > r.PromptBytes+maxTokens {
		o.PromptTokens = 0
		o.CachedTokens = 0
	}
	mostOutput := min(burstTokens+fastestOutput*elapsed.Seconds(), maxTokens)
	if o.OutputTokens < 0 || float64(o.OutputTokens) > mostOutput {
		o.OutputTokens = 0
	}
	negative := min(o.Load, o.Prefill, o.Eval) < 0
	tooLong := max(o.Load, o.Prefill, o.Eval) > elapsed*3/2+maxJitter
	tooShort := o.Eval > 0 && o.Eval.Seconds() < fastestToken*float64(o.OutputTokens-1) // the first token comes with the prefill
	if negative || tooLong || tooShort {
		o.Load = 0
		o.Prefill = 0
		o.Eval = 0
		o.Total = 0
	}
	return o
}

// plausible reports whether a machine can have a speed that a peer or a file states.
func (a speed) plausible() bool { return max(a.gap, a.prefill) <= slowestToken }
