package resume

import (
	"errors"
	"time"

	"github.com/ollamamax/ollamamax/internal/dialect"
)

// Counted is what an Ollama reports after it has processed a prompt.
type Counted struct {
	Tokens, Cached int
	Took           time.Duration
}

// ToCount returns a Response for which RawBody and ProbedBody give a request that processes the prompt and generates one token. An Ollama
// has no other way to count tokens. It keeps the prompt in its KV cache, so the continuation does not repeat the prefill.
func ToCount(a Response) Response {
	a.onlyCount = true
	return a
}

// ToContext is ToCount for a request whose response has the context of the prompt, the text and that one token. ok is false if the client
// gets no context.
func ToContext(a Response, f Facts) (_ Response, ok bool) {
	a.onlyContext = true
	n, err := nativeOf(a, f)
	return a, err == nil && n.returnsContext(a)
}

// ReadCount reads the response to a request of ToCount.
func ReadCount(response []byte) (Counted, error) {
	used := dialect.Generate.Usage(response)
	c := Counted{Tokens: used.Prompt, Cached: used.Cached, Took: used.Prefill}
	if c.Tokens <= 0 {
		return Counted{}, errors.New("count tokens: the engine reports none")
	}
	return c, nil
}

// Limit returns how many tokens the whole response may have, -1 for no limit.
func Limit(a Response, f Facts) int {
	r, err := read(a.Path, a.Body, f)
	if err != nil {
		return -1
	}
	return r.limit(f)
}
