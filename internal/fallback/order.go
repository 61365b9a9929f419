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
	// limitFields are the JSON fields that can limit the output, the usual one first. It is nil if the request generates no text.
	limitFields []string
	limit       int64 // the client's output limit for each choice; 0 means none
	choices     int64 // number of alternative responses that the client asks for
	images      int64 // number of images to generate
}

// readOrder reads a request. It replaces a JSON body with a copy, which may outlive the client's request.
func readOrder(r *http.Request, e *cluster.Engine) (*order, error) {
	o := &order{path: r.URL.Path}

	// A request such as /api/show runs no model, and costs nothing.
	request := cluster.RequestOf(r.Context())
	if request == nil {
		return o, nil
	}

	// These values hold unless a JSON body gives better ones.
	o.model = request.Key()
	o.prompt = max(1, int64(request.PromptBytes))
	if strings.HasPrefix(o.path, "/v1/images/") {
		o.images = 1
	}
	if r.Body == nil || (dialect.RouteAt(o.path).Has(dialect.Multipart) && isForm(r)) {
		return o, nil
	}

	// The read needs no bound, because the gateway already has the body in memory.
	var text bytes.Buffer
	text.Grow(int(max(r.ContentLength, 0)) + bytes.MinRead)
	if _, err := text.ReadFrom(r.Body); err != nil {
		return nil, fmt.Errorf("read request: %w", err)
	}
	_ = r.Body.Close()
	setBody(r, rawjson.Pieces{text.Bytes()})

	// A body that is not a JSON object is left for the provider to refuse.
	parsed, _ := dialect.ReadRequest(o.path, text.Bytes())
	object := parsed.Object
	if !object.IsObject() {
		return o, nil
	}

	o.body = object
	o.model = cluster.CanonicalModel(object.Get("model").Inside().String())
	o.prompt = maxPromptTokens(object)
	o.images *= max(1, dialect.LargestCount(object, "n"))

	// A request that only loads the model has no output to limit.
	if !request.Loads {
		o.limitFields = limitFields(o.path, e)
		o.limit = dialect.LargestCount(o.limits(), o.limitFields...)
		o.choices = 1
		if dialect.DialectOf(o.path) == dialect.OpenAIDialect {
			o.choices = parsed.Choices()
		}
	}
	return o, nil
}

func isForm(r *http.Request) bool {
	return !strings.HasPrefix(r.Header.Get("Content-Type"), "application/json")
}

func setBody(r *http.Request, body rawjson.Pieces) {
	r.GetBody = func() (io.ReadCloser, error) { return io.NopCloser(body.Reader()), nil }
	r.Body = io.NopCloser(body.Reader())
	r.ContentLength = int64(body.Len())
}

// limitFields returns the fields with which a route of a provider limits the output.
func limitFields(path string, e *cluster.Engine) []string {
	switch path {
	case dialect.ChatRoute, dialect.GenerateRoute:
		return []string{numPredict}
	case dialect.ResponsesRoute:
		return []string{maxOutputTokens}
	case dialect.CompletionsRoute, dialect.MessagesRoute:
		return []string{maxTokens}
	case dialect.ChatCompletionsRoute:
		// A provider that stores models runs Ollama, which ignores max_completion_tokens.
		if e.Can().Stores {
			return []string{maxTokens}
		}
		return []string{maxTokens, maxCompletionTokens}
	}

	if dialect.RouteAt(path).Has(dialect.Completes) {
		return []string{nPredict}
	}
	return nil
}

// limits returns the object that has the request's limits.
func (o *order) limits() rawjson.Value {
	if slices.Contains(o.limitFields, numPredict) {
		return o.body.Get("options")
	}
	return o.body
}

// worstCase returns the most tokens that the request can cost if each choice is limited to output tokens.
func (o *order) worstCase(output int64) int64 {
	if o.limitFields == nil {
		return o.prompt + o.images*maxTokensPerNewImage
	}
	return o.prompt + o.choices*output
}

// streams reports whether the request asks for a stream. That is the default on Ollama's own routes, which are those with num_predict.
func (o *order) streams() bool {
	stream := o.body.Get("stream")
	return stream.IsTrue() || (stream.IsNull() && slices.Contains(o.limitFields, numPredict))
}

// lacksUsage reports whether the response will have no token counts unless the request is changed.
func (o *order) lacksUsage() bool {
	usageIsOptional := o.path == dialect.ChatCompletionsRoute || o.path == dialect.CompletionsRoute
	return usageIsOptional && o.streams() && !o.body.Get("stream_options").Get("include_usage").IsTrue()
}

// overrides are the changes to a request that make its cost known and bounded.
type overrides struct {
	outputLimit  int64  // the limit for each choice; 0 leaves the client's limit, or the lack of one
	limitField   string // where that limit goes if the client has set none
	includeUsage bool   // ask for token counts that the client has not asked for
}

// bodyWith returns the request's body with the overrides applied. All other bytes stay as they are.
func (o *order) bodyWith(set overrides) rawjson.Pieces {
	var changes []rawjson.Field
	if set.outputLimit > 0 {
		changes = o.limitTo(set.outputLimit, set.limitField)
	}
	if set.includeUsage {
		changes = append(changes, o.setNested("stream_options", rawjson.Field{Name: "include_usage", Value: rawjson.Literal("true")}))
	}
	return rawjson.With(o.body, changes...)
}

// limitTo returns the changes to the body that limit each choice to output tokens.
func (o *order) limitTo(output int64, field string) (changes []rawjson.Field) {
	if field == numPredict {
		return []rawjson.Field{o.setNested("options", number(numPredict, output))}
	}

	// Each limit that the client has set is replaced. If it has set none, the given field is added.
	for _, name := range o.limitFields {
		if !o.body.Get(name).IsNull() {
			changes = append(changes, number(name, output))
		}
	}
	if changes == nil {
		changes = append(changes, number(field, output))
	}

	// Anthropic's API needs a thinking budget between minBudget and the limit.
	const minBudget = 1024
	if dialect.LargestCount(o.body.Get("thinking"), "budget_tokens") >= output {
		lowered := number("budget_tokens", max(output/2, minBudget))
		changes = append(changes, o.setNested("thinking", lowered))
	}
	return changes
}

// setNested returns the change that sets f in the named object of the body. The object is created if it is missing.
func (o *order) setNested(name string, f rawjson.Field) rawjson.Field {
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
