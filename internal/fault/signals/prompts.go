package signals

import (
	"fmt"
	"time"
)

// truncatedLately is how long a prompt that was truncated stays a symptom.
const truncatedLately = time.Hour

// NoteTruncation records that a prompt of this node's client is truncated, because no node has a context window for it. The model is a
// CanonicalModel. tokens is the prompt's approximate length, and context is the largest window that any node has; each is 0 if unknown.
// NoteTruncation never blocks for long.
func (w *Watch) NoteTruncation(model string, tokens, context int) {
	text := "a prompt was longer than the context window of every node"
	if tokens > context && context > 0 {
		text = fmt.Sprintf("a prompt had about %d tokens, but the largest context window holds %d", tokens, context)
	}
	w.models.mu.Lock()
	defer w.models.mu.Unlock()
	w.models.get(model, time.Now()).truncated = text
}
