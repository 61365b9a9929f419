package resume

import (
	"errors"
	"time"

	"github.com/ollamamax/ollamamax/internal/dialect"
	"github.com/ollamamax/ollamamax/internal/lib/rawjson"
)

// Counted is what an Ollama reports after it has processed a prompt.
type Counted struct {
	Tokens, Cached int
	Took           time.Duration
}

// ToCount returns a Response for which RawBody and ProbedBody give a request that processes the prompt and generates one token. An Ollama
// has no other way to count tokens. It keeps the prompt in its KV cache, so the continuation does not repeat the prefill.
func ToCount(resp Response) Response {
	resp.onlyCount = true
	return resp
}

// CountBody returns the client's request with a limit of one token, and without streaming. Any engine reports the prompt's tokens for it.
func CountBody(resp Response, facts Facts) (rawjson.Pieces, error) {
	r, err := parseRequest(resp.Path, resp.Body, facts)
	if err != nil {
		return nil, err
	}

	fields := r.limitFields(1, facts)
	if len(fields) == 0 {
		fields = append(fields, numberField(r.ollamaLimitName(), 1))
	}
	fields = append(fields, field("stream", "false"))

	// Some engines refuse options for a stream in a request without one.
	if !r.Get("stream_options").IsNull() {
		fields = append(fields, field("stream_options", "null"))
	}
	return rawjson.With(r.Object, resp.withModel(fields...)...), nil
}

// NeedsContext reports whether the client has sent a "context" to /api/generate. It will then send the response's context with its next
// prompt, and without one the model would silently forget the conversation.
func NeedsContext(resp Response) bool {
	if canonicalRoute(resp.Path) != dialect.GenerateRoute {
		return false
	}
	body, err := firstObject(resp.Body)
	return err == nil && body.Get("context").HasElements()
}

// ToContext is like ToCount, but the request is made for the "context" of /api/generate: the token IDs of the prompt, the text and the
// one generated token. ok is false if the client's own request returns no context.
func ToContext(resp Response, facts Facts) (_ Response, ok bool) {
	resp.onlyContext = true
	n, err := nativeOf(resp, facts)
	return resp, err == nil && n.returnsContext(resp)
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

// Limit returns how many tokens the whole response may have, or -1 if there is no limit.
func Limit(resp Response, facts Facts) int {
	r, err := parseRequest(resp.Path, resp.Body, facts)
	if err != nil {
		return -1
	}
	return r.limit(facts)
}
