package local

import (
	"io"
	"regexp"
	"slices"
	"strings"
	"sync"

	"github.com/ollamamax/ollamamax/internal/dialect"
)

// tallyEnd is the number of bytes at the end of a response in which its count is looked for.
const tallyEnd = 2 << 10

// tally collects what noteCount needs to record a prompt's length: the prompt's outline, and the end of the response, which has the
// engine's count.
type tally struct {
	outline outline
	bound   int  // the upper bound of the prompt's length on which the node has relied, or 0
	least   int  // the count of the earlier turn that the bound is based on, or 0
	isWhole bool // the request has succeeded, and its prompt was not truncated

	mu  sync.Mutex // the body may be closed while it is read
	end []byte     // of the response
}

// watch wraps a response's body so that the tally keeps its last bytes, which have the engine's count.
func (t *tally) watch(body io.ReadCloser) io.ReadCloser {
	if t.bound == 0 && t.outline.pieces == nil {
		return body
	}
	return readCloser{io.TeeReader(body, t), body}
}

// Write keeps the last bytes.
func (t *tally) Write(data []byte) (int, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if len(t.end) > 2*tallyEnd {
		t.end = append(t.end[:0], t.end[len(t.end)-tallyEnd:]...)
	}
	t.end = append(t.end, data[max(len(data)-tallyEnd, 0):]...)
	return len(data), nil
}

func (t *tally) tokens() int {
	t.mu.Lock()
	defer t.mu.Unlock()
	return dialect.FindPromptTokens(t.end)
}

// lacksUsage reports whether the response would not have the count that the next turn needs, unless the node asks for it.
func (v *visit) lacksUsage() bool {
	isChatStream := v.Request.Path == dialect.ChatCompletionsRoute && v.Fields.Stream
	return isChatStream && v.tally.outline.pieces != nil && !v.Fields.Has(dialect.StreamUsage)
}

var usageChunk = regexp.MustCompile(`(?m)^data: \{.*"choices":\[\].*\n\n?`)

// withoutUsage removes the chunk that the client has not asked for.
func withoutUsage(lines string) string {
	if !strings.Contains(lines, `"usage":{`) {
		return lines
	}
	return usageChunk.ReplaceAllString(lines, "")
}

// noteCount records the prompt's length from the response. If that contradicts the bound, the next turn is counted.
func (v *visit) noteCount() {
	tokens := v.tally.tokens()
	if tokens == 0 || !v.tally.isWhole {
		return
	}
	v.e.mu.Lock()
	defer v.e.mu.Unlock()
	c := &v.model.counts
	// A picture that is larger than expected is refused, and a web search adds its results.
	hasOnlyItsText := v.Request.Images == 0 && !v.Fields.Has(dialect.WebSearch)
	exceedsBound := v.tally.bound > 0 && tokens > v.tally.bound
	if exceedsBound && hasOnlyItsText && !c.exceeded {
		c.exceeded = true
		v.e.deps.Log.Info("a model's template adds much to its prompts, so each one on /v1 is counted first", "model", v.held.Name)
	}
	switch {
	case v.tally.bound > 0 && tokens < v.tally.least:
		// The prompt has shrunk. Usually the template has dropped reasoning, but only a count can rule out a truncation.
		c.recent = nil
	case v.tally.outline.pieces != nil:
		c.recent = slices.Insert(c.recent[:min(len(c.recent), maxCounts-1)], 0, count{v.tally.outline, tokens})
	}
}
