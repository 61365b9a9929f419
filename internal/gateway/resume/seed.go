package resume

import (
	"bytes"
	"slices"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/dialect"
	"github.com/ollamamax/ollamamax/internal/lib/rawjson"
)

// NeedsSeed tells whether a response may have to be repeated and would come out different, because the engine samples and the
// request has no seed. It is false for routes without a seed. Every prompt passes here, so it decodes nothing.
func NeedsSeed(path string, body []byte, f Facts) bool {
	if path = canonical(path); path == dialect.MessagesRoute || path == dialect.ResponsesRoute {
		return false
	}
	plainModel := f.Continues == cluster.ByRendering && !f.Thinks && f.Parser == ""
	has := func(sign string) bool { return bytes.Contains(body, []byte(sign)) }
	if plainModel && len(body) < 2*maxValues && !slices.ContainsFunc([]string{`"tools"`, `format"`, `"image`, `"input_audio"`}, has) {
		return false
	}
	r, err := readFields(path, body, Facts{})
	if err != nil || !r.setting("seed").IsNull() || isZero(r.setting("temperature")) {
		return false
	}
	if !f.renders() && dialect.DialectOf(path) == dialect.OllamaDialect { // the request is translated, to a chat unless it is raw
		return !r.Get("raw").IsTrue()
	}
	if !f.renders() {
		r.readOther(f)
		// The model of a chat may think. After thinking, the whole response must be repeated.
		return r.path == dialect.ChatCompletionsRoute || r.tools || r.format || f.Thinks || !r.appendable
	}
	if messages := r.Get("messages"); !messages.IsNull() && !messages.IsArray() {
		return false // the engine will refuse the request
	}
	if f.Parser != "" || (f.Thinks && !r.forbidsThinking()) {
		return true
	}
	return r.Get("tools").HasElements() || r.hasFormat() || r.hasImages() || !convertible(r.Object)
}

// setting returns an option of the sampler. On Ollama's own routes it is in the options, which add up if they are repeated.
func (r *request) setting(name string) (value rawjson.Value) {
	if r.path != dialect.ChatRoute && r.path != dialect.GenerateRoute {
		return r.Get(name)
	}
	for key, options := range r.Object.Members {
		if !key.Matches("options") {
			continue
		}
		if options.IsNull() {
			value = nil
		}
		for option, v := range options.Members {
			if option.Is(name) {
				value = v
			}
		}
	}
	return value
}

// forbidsThinking tells whether the request turns an Ollama's thinking off.
func (r *request) forbidsThinking() bool {
	if r.path == dialect.ChatRoute || r.path == dialect.GenerateRoute {
		return r.Get("think").IsFalse()
	}
	if r.path == dialect.MessagesRoute {
		return r.Get("thinking").Get("type").Inside().Is("disabled")
	}
	effort := r.Get("reasoning_effort")
	if reasoning := r.Get("reasoning"); !reasoning.IsNull() {
		effort = reasoning.Get("effort")
	}
	return r.path != dialect.CompletionsRoute && effort.Inside().Is("none")
}

// hasFormat tells whether an Ollama's response follows a grammar.
func (r *request) hasFormat() bool {
	kind := r.Get("response_format").Get("type")
	return bound(r.Get("format")) || (kind.IsString() && !kind.Inside().Is("text"))
}

// hasImages tells whether the prompt has images or recordings.
func (r *request) hasImages() bool {
	for message := range r.Get("messages").Elements {
		if message.Get("images").HasElements() {
			return true
		}
		for part := range message.Get("content").Elements {
			if !part.Get("type").Inside().Is("text") {
				return true
			}
		}
	}
	return r.Get("images").HasElements()
}

// isZero tells whether a value is the number 0.
func isZero(v rawjson.Value) bool {
	n, is := v.Number()
	return is && n == 0
}

// WithSeed adds a seed to a body if its route takes one, and leaves every other byte as it was. It uses the body's memory, as
// rawjson.Set does.
func WithSeed(path string, body []byte, seed int) []byte {
	object, err := firstObject(body)
	if err != nil {
		return body // the engine reports the error
	}
	switch canonical(path) {
	case dialect.ChatCompletionsRoute, dialect.CompletionsRoute:
		return rawjson.Set(body, numberField("seed", seed))
	case dialect.ChatRoute, dialect.GenerateRoute:
		if options, ok := withOption(object, numberField("seed", seed)); ok {
			return rawjson.Set(body, options)
		}
	}
	return body
}

// withOption returns the options of a request for one of Ollama's own routes, with one more. It returns false if they are no object.
func withOption(request rawjson.Value, option rawjson.Field) (rawjson.Field, bool) {
	name, options := "options", rawjson.Value(nil)
	for key, value := range request.Members {
		if key.Matches("options") {
			name, options = key.String(), value
		}
	}
	if options.IsNull() {
		options = rawjson.Value("{}")
	}
	if !options.IsObject() {
		return rawjson.Field{}, false
	}
	return rawjson.Field{Name: name, Value: rawjson.With(options, option)}, true
}
