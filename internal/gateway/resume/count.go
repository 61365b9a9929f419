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

// ToCount returns a Response for which RawBody, ProbedBody and PrefillBody give a request that processes the prompt and generates
// one token. The engine keeps the prompt in its KV cache, so the continuation does not repeat the prefill.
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
	return rawjson.With(r.Object, resp.withModel(r.countFields(facts)...)...), nil
}

// countFields returns the fields with which the client's request only counts its prompt.
func (r *request) countFields(facts Facts) []rawjson.Field {
	fields := r.limitFields(1, facts)
	if len(fields) == 0 {
		fields = append(fields, numberField(r.ollamaLimitName(), 1))
	}
	fields = append(fields, field("stream", "false"))
	if facts.isOllama() {
		fields = append(fields, field("keep_alive", renderKeepAlive))
	}

	// Some engines refuse options for a stream in a request without one.
	if !r.Get("stream_options").IsNull() {
		fields = append(fields, field("stream_options", "null"))
	}
	return fields
}

// NeedsContext reports whether the client has sent a "context" to /api/generate. It will then send the response's context with its next
// prompt, and without one the model would silently forget the conversation.
func NeedsContext(resp Response) bool {
	r, err := readFields(resp.Path, resp.Body, Facts{})
	return err == nil && r.hasContext()
}

// ToContext is like ToCount, but the request is made for the "context" of /api/generate: the token IDs of the prompt, the text and the
// one generated token. ok is false if the client's own request returns no context.
func ToContext(resp Response, facts Facts) (_ Response, ok bool) {
	resp.onlyContext = true
	r, err := readFields(resp.Path, resp.Body, facts)
	return resp, err == nil && r.returnsContext()
}

// ReadCount reads the response to a request of ToCount or CountBody on a route.
func ReadCount(path string, response []byte) (Counted, error) {
	form, _ := dialect.FormOf(path)
	used := form.Usage(response)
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
