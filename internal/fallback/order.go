package fallback

import (
	"bytes"
	"cmp"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strconv"
	"strings"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/dialect"
	"github.com/ollamamax/ollamamax/internal/lib/rawjson"
)

// The fields that limit a response's tokens.
const (
	maxTokens           = "max_tokens"
	maxCompletionTokens = "max_completion_tokens"
	maxOutputTokens     = "max_output_tokens"
	numPredict          = "num_predict" // in "options"
	nPredict            = "n_predict"
)

// order is what a request asks of a provider, as far as it decides the cost.
type order struct {
	path   string
	model  string        // the CanonicalModel of the provider's name for it
	body   rawjson.Value // nil if the request is not a JSON object
	prompt int64         // the most tokens that the prompt may have
	// fields can limit the output, and the first one is the usual one. A request without them generates no text.
	fields  []string
	limit   int64 // the client's limit for each choice; 0 means none
	choices int64
	images  int64 // how many it generates
}

// readOrder reads a request. It replaces a JSON body with a copy, which may outlive the client's request.
func readOrder(r *http.Request, e *cluster.Engine) (*order, error) {
	o := &order{path: r.URL.Path}
	asked := cluster.RequestOf(r.Context())
	if asked == nil { // such as /api/show
		return o, nil
	}
	o.model, o.prompt = asked.Key(), max(1, int64(asked.PromptBytes))
	if strings.HasPrefix(o.path, "/v1/images/") {
		o.images = 1
	}
	if r.Body == nil || (cluster.ModelRouteAt(o.path).Multipart && isForm(r)) {
		return o, nil
	}
	var text bytes.Buffer
	text.Grow(int(max(r.ContentLength, 0)) + bytes.MinRead)
	if _, err := text.ReadFrom(r.Body); err != nil { // the gateway has it in memory
		return nil, fmt.Errorf("read request: %w", err)
	}
	_ = r.Body.Close() // only read from
	setBody(r, rawjson.Pieces{text.Bytes()})
	fields, _ := dialect.ReadRequest(o.path, text.Bytes())
	object := fields.Object
	if !object.IsObject() { // the provider will refuse it
		return o, nil
	}
	o.body, o.model = object, cluster.CanonicalModel(object.Get("model").Inside().String())
	o.prompt = mostTokens(object)
	o.images *= max(1, dialect.LargestCount(object, "n"))
	if !asked.Loads {
		o.fields = limitFields(o.path, e)
		o.limit, o.choices = dialect.LargestCount(o.limits(), o.fields...), 1
		if dialect.DialectOf(o.path) == dialect.OpenAIDialect {
			o.choices = fields.Choices()
		}
	}
	return o, nil
}

func isForm(r *http.Request) bool {
	return !strings.HasPrefix(r.Header.Get("Content-Type"), "application/json")
}

func setBody(r *http.Request, body rawjson.Pieces) {
	r.GetBody = func() (io.ReadCloser, error) { return io.NopCloser(body.Reader()), nil }
	r.Body, r.ContentLength = io.NopCloser(body.Reader()), int64(body.Len())
}

// limitFields returns the fields with which a route of a provider limits the output.
func limitFields(path string, e *cluster.Engine) []string {
	switch {
	case path == dialect.ChatRoute, path == dialect.GenerateRoute:
		return []string{numPredict}
	case path == dialect.ResponsesRoute:
		return []string{maxOutputTokens}
	case path == dialect.ChatCompletionsRoute && !e.Can().Stores: // an Ollama ignores max_completion_tokens
		return []string{maxTokens, maxCompletionTokens}
	case path == dialect.ChatCompletionsRoute, path == dialect.CompletionsRoute, path == dialect.MessagesRoute:
		return []string{maxTokens}
	case cluster.ModelRouteAt(path).Completes:
		return []string{nPredict}
	}
	return nil
}

// limits returns the object that has the request's limits.
func (o *order) limits() rawjson.Value {
	if slices.Contains(o.fields, numPredict) {
		return o.body.Get("options")
	}
	return o.body
}

// worst returns the most tokens that the request can cost if each choice has at most so many.
func (o *order) worst(output int64) int64 {
	if o.fields == nil {
		return o.prompt + o.images*mostTokensPerNewImage
	}
	return o.prompt + o.choices*output
}

// streams reports whether the request asks for a stream.
func (o *order) streams() bool {
	stream := o.body.Get("stream")
	return stream.IsTrue() || (stream.IsNull() && slices.Contains(o.fields, numPredict))
}

// lacksUsage reports whether the response will have no token counts unless the request is changed.
func (o *order) lacksUsage() bool {
	chunks := o.path == dialect.ChatCompletionsRoute || o.path == dialect.CompletionsRoute
	return chunks && o.streams() && !o.body.Get("stream_options").Get("include_usage").IsTrue()
}

// terms are the changes to a request that make its cost known and bounded.
type terms struct {
	output int64  // the limit for each choice; 0 leaves the client's limit, or the lack of one
	field  string // where that limit goes if the client has set none
	usage  bool   // ask for token counts that the client has not asked for
}

// with returns the request's body on these terms. All other bytes stay as they are.
func (o *order) with(t terms) rawjson.Pieces {
	var changes []rawjson.Field
	if t.output > 0 {
		changes = o.limitTo(t.output, t.field)
	}
	if t.usage {
		changes = append(changes, o.inside("stream_options", rawjson.Field{Name: "include_usage", Value: rawjson.Literal("true")}))
	}
	return rawjson.With(o.body, changes...)
}

// limitTo returns the members that limit each choice to so many tokens.
func (o *order) limitTo(output int64, field string) (changes []rawjson.Field) {
	if field == numPredict {
		return []rawjson.Field{o.inside("options", number(numPredict, output))}
	}
	for _, name := range o.fields {
		if !o.body.Get(name).IsNull() {
			changes = append(changes, number(name, output))
		}
	}
	if changes == nil {
		changes = append(changes, number(field, output))
	}
	const leastBudget = 1024 // Anthropic's API needs a thinking budget between this and the limit
	if dialect.LargestCount(o.body.Get("thinking"), "budget_tokens") >= output {
		changes = append(changes, o.inside("thinking", number("budget_tokens", max(output/2, leastBudget))))
	}
	return changes
}

// inside returns a member of the body that is an object, with one field set.
func (o *order) inside(name string, f rawjson.Field) rawjson.Field {
	object := o.body.Get(name)
	if !object.IsObject() {
		object = rawjson.Value("{}")
	}
	return rawjson.Field{Name: name, Value: rawjson.With(object, f)}
}

func number(name string, n int64) rawjson.Field {
	return rawjson.Field{Name: name, Value: rawjson.Literal(strconv.FormatInt(n, 10))}
}

// desiredOutput returns the limit for each choice that the request gets if the quota allows it.
func (o *order) desiredOutput() int64 { return cmp.Or(o.limit, defaultOutput) }
