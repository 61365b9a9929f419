package resume

import (
	"github.com/ollamamax/ollamamax/internal/dialect"
	"github.com/ollamamax/ollamamax/internal/lib/rawjson"
)

// AsStream turns a non-streaming request into a streaming one, and leaves every other byte as it was. It may edit body in place, so only
// the result is valid afterwards. It changes nothing and returns false if dialect.Aggregator could not rebuild the non-streaming
// response from the stream, or if the engine must refuse the request. It is not meant for /v1/messages and /v1/responses.
func AsStream(path string, body []byte) ([]byte, bool) {
	path = canonicalRoute(path)
	isV1 := path != dialect.ChatRoute && path != dialect.GenerateRoute
	object, err := firstObject(body)
	if err != nil {
		return nil, false
	}

	var streamed rawjson.Value
	options := rawjson.Value("{}")
	for key, value := range object.Members {
		ok := true
		switch name := key.Name(); {
		case name == "stream":
			streamed = value
		case name == "stream_options" && value.IsObject():
			options = value
		case name == "stream_options" && isV1:
			ok = value.IsNull()
		case isV1:
			ok = canAggregate(path, name, value)
		}
		if !ok {
			return nil, false
		}
	}

	if !streamed.IsFalse() && !streamed.IsNull() {
		return nil, false
	}

	fields := []rawjson.Field{field("stream", "true")}
	// Streams on /v1 have token counts only on request.
	if isV1 {
		withUsage := rawjson.With(options, field("include_usage", "true"))
		fields = append(fields, rawjson.Field{Name: "stream_options", Value: withUsage})
	}
	return rawjson.Set(object, fields...), true
}

// canAggregate reports whether a response can be aggregated although the request has this member. The name is in lower case.
func canAggregate(path, name string, value rawjson.Value) bool {
	switch name {
	case "n", "best_of", "n_cmpl":
		// These can ask for several choices at once.
		return readInt(value) <= 1 && !value.IsString()
	case "prompt":
		// An array can hold several prompts.
		return !value.IsArray()
	case "logprobs":
		// In completions, log probabilities have offsets into the text. Some engines return them even for a value of 0.
		return path != dialect.CompletionsRoute || value.IsNull() || value.IsFalse()
	case "echo", "audio", "store", "functions", "web_search_options",
		"use_beam_search", "n_probs", "prompt_logprobs", "return_progress", "return_tokens", "return_token_ids",
		"return_hidden_states", "return_meta_info", "_debug_render_only":
		// A stream lacks the results of these options, or has them in another form.
		return value.IsNull() || value.IsFalse() || isZero(value)
	}
	return true
}

// WithoutStream returns a copy of a body from AsStream that asks for one response again.
func WithoutStream(body []byte) []byte {
	text := rawjson.With(body, field("stream", "false")).Bytes()
	if object, err := firstObject(text); err == nil {
		// Some engines refuse stream_options in a non-streaming request.
		rawjson.Blank(object, func(key rawjson.Escaped) bool { return key.Is("stream_options") })
	}
	return text
}
