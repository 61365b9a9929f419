package resume

import (
	"bytes"
	"slices"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/dialect"
	"github.com/ollamamax/ollamamax/internal/lib/rawjson"
)

// NeedsSeed reports whether a request should get a seed before it is first sent. That is so if a broken response might have to be
// regenerated from its beginning, and would then come out different, because the engine samples and the request has no seed.
// It is false for routes that take no seed. Every prompt passes here, so it decodes nothing.
func NeedsSeed(path string, body []byte, facts Facts) bool {
	path = canonicalRoute(path)
	if path == dialect.MessagesRoute || path == dialect.ResponsesRoute {
		return false
	}

	// An Ollama can continue plain text without regenerating it. This case is recognized without parsing the body.
	isPlainModel := facts.Continues == cluster.ByRendering && !facts.Thinks && facts.Parser == ""
	if isPlainModel && isSurelyPlainRequest(body) {
		return false
	}

	r, err := readFields(path, body, Facts{})
	if err != nil {
		return false
	}
	isRepeatable := !r.setting("seed").IsNull() || isZero(r.setting("temperature"))
	if isRepeatable {
		return false
	}

	if facts.isOllama() {
		return r.ollamaMayReplay(facts)
	}
	return r.otherEngineMayReplay(facts)
}

// isSurelyPlainRequest reports whether a search of its bytes shows that a request has no tools, format, images or audio.
func isSurelyPlainRequest(body []byte) bool {
	inBody := func(key string) bool { return bytes.Contains(body, []byte(key)) }
	return !slices.ContainsFunc([]string{`"tools"`, `format"`, `"image`, `"input_audio"`}, inBody)
}

// ollamaMayReplay reports whether an Ollama might have to regenerate the response in order to resume it.
func (r *request) ollamaMayReplay(facts Facts) bool {
	// The engine will refuse a request whose messages are not a list.
	if messages := r.Get("messages"); !messages.IsNull() && !messages.IsArray() {
		return false
	}

	if facts.Parser != "" || (facts.Thinks && !r.forbidsThinking()) {
		return true
	}
	r.readOllamasProperties()
	return r.tools || r.format || r.hasImages()
}

// otherEngineMayReplay is ollamaMayReplay for the other kinds of engines. The model of any chat may think there, and after thinking,
// the whole response must be regenerated.
func (r *request) otherEngineMayReplay(facts Facts) bool {
	// A request of Ollama's API is translated to a chat, unless it is raw.
	if dialect.DialectOf(r.path) == dialect.OllamaDialect {
		return !r.Get("raw").IsTrue()
	}

	r.readProperties(facts)
	mayThink := r.path == dialect.ChatCompletionsRoute || facts.Thinks
	isStructured := r.tools || r.format
	return mayThink || isStructured || !r.appendable
}

// setting returns an option of the sampler. On Ollama's own routes it is inside "options", and elsewhere at the top level.
func (r *request) setting(name string) (value rawjson.Value) {
	if !r.isOnAPI() {
		return r.Get(name)
	}

	// If a body has "options" more than once, Ollama merges them, and a null clears the earlier ones.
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

// forbidsThinking reports whether the request turns an Ollama's thinking off.
func (r *request) forbidsThinking() bool {
	if r.isOnAPI() || (r.path == dialect.ResponsesRoute && !r.Get("think").IsNull()) {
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

// hasImages reports whether the prompt has images or audio.
func (r *request) hasImages() bool {
	for range r.images {
		return true
	}
	return false
}

// isZero reports whether a value is the number 0.
func isZero(v rawjson.Value) bool {
	n, ok := v.Number()
	return ok && n == 0
}

// WithSeed adds a seed to a body if its route takes one, and leaves every other byte as it was. It may edit body in place, so only the
// result is valid afterwards.
func WithSeed(path string, body []byte, seed int) []byte {
	object, err := firstObject(body)
	if err != nil {
		// The engine will report the error to the client.
		return body
	}

	switch canonicalRoute(path) {
	case dialect.ChatCompletionsRoute, dialect.CompletionsRoute:
		return rawjson.Set(body, numberField("seed", seed))
	case dialect.ChatRoute, dialect.GenerateRoute:
		if options, ok := withOption(object, numberField("seed", seed)); ok {
			return rawjson.Set(body, options)
		}
	}
	return body
}

// withOption returns the "options" field of a request of Ollama's own API, with option set in it. It returns false if the request's
// options are not an object.
func withOption(request rawjson.Value, option rawjson.Field) (rawjson.Field, bool) {
	// Ollama ignores the case of keys, so the field keeps the client's spelling.
	name := "options"
	var options rawjson.Value
	for key, value := range request.Members {
		if key.Matches("options") {
			name = key.String()
			options = value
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
