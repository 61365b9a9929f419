package signals

import (
	"fmt"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// truncatedLately is how long a prompt that was truncated stays a symptom.
const truncatedLately = time.Hour

// NoteTruncation records that a prompt of this node's client is truncated. The model is a CanonicalModel. tokens is the prompt's
// approximate length, context is the window that it got, and numCtx is the request's own; each may be 0. NoteTruncation never blocks
// for long.
func (w *Watch) NoteTruncation(model string, tokens, context, numCtx int) {
	why := whyTruncated(tokens, context, numCtx)
	w.models.mu.Lock()
	defer w.models.mu.Unlock()
	w.models.get(model, time.Now()).truncated = why
}

func whyTruncated(tokens, context, numCtx int) cluster.Reason {
	// A window below num_ctx is the model's own limit, which a larger num_ctx does not raise.
	if numCtx > 0 && numCtx <= context {
		text := fmt.Sprintf("a client sets num_ctx to %d, which is too small for its prompts", numCtx)
		return cluster.Reason{Cause: cluster.CauseClientsNumCtx, Text: text}
	}
	if tokens > context && context > 0 {
		return cluster.Because(fmt.Sprintf("a prompt had about %d tokens, but the largest context window holds %d", tokens, context))
	}
	return cluster.Because("a prompt was longer than the context window of every node")
}
