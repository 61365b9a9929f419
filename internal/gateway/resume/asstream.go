package resume

import (
	"github.com/ollamamax/ollamamax/internal/dialect"
	"github.com/ollamamax/ollamamax/internal/lib/rawjson"
)

// AsStream changes a request for a response in one body into a request for a stream, with every other byte as it was. It uses the
// body's memory, as rawjson.Set does. It changes nothing and returns false if dialect.Aggregator could not make the same body of the
// stream, or if the engine must refuse the request.
func AsStream(path string, body []byte) ([]byte, bool) {
	path = canonical(path)
	v1 := path != dialect.ChatRoute && path != dialect.GenerateRoute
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
		case name == "stream_options" && v1:
			ok = value.IsNull()
		case v1:
			ok = streams(path, name, value)
		}
		if !ok {
			return nil, false
		}
	}
	if !streamed.IsFalse() && !streamed.IsNull() {
		return nil, false
	}
	fields := []rawjson.Field{field("stream", "true")}
	// Streams of these routes have token counts only on request.
	if path == dialect.ChatCompletionsRoute || path == dialect.CompletionsRoute {
		counted := rawjson.With(options, field("include_usage", "true"))
		fields = append(fields, rawjson.Field{Name: "stream_options", Value: counted})
	}
	return rawjson.Set(object, fields...), true
}

// streams tells whether a response can be aggregated although the request has this member. The name is in lower case.
func streams(path, name string, value rawjson.Value) bool {
	switch name {
	case "n", "best_of", "n_cmpl": // several choices at once
		return count(value) <= 1 && !value.IsString()
	case "prompt": // several prompts
		return !value.IsArray()
	case "logprobs": // in completions they have offsets into the text; some engines take 0 for a request too
		return path != dialect.CompletionsRoute || value.IsNull() || value.IsFalse()
	case "tools": // the engine runs some tools itself, or lists them differently
		for tool := range value.Elements {
			kind := tool.Get("type").Inside()
			if _, web := kind.CutPrefix("web_"); (path == dialect.ResponsesRoute && !kind.Is("function")) ||
				(path == dialect.MessagesRoute && web) {
				return false
			}
		}
	case "echo", "audio", "store", "background", "conversation", "previous_response_id", "functions", "web_search_options",
		"use_beam_search", "n_probs", "prompt_logprobs", "return_progress", "return_tokens", "return_token_ids",
		"return_hidden_states", "return_meta_info", "_debug_render_only": // a stream lacks their results, or has them in another form
		return value.IsNull() || value.IsFalse() || isZero(value)
	}
	return true
}

// WithoutStream returns a copy of a body from AsStream that asks for one response again.
func WithoutStream(body []byte) []byte {
	text := rawjson.With(body, field("stream", "false")).Bytes()
	if object, err := firstObject(text); err == nil {
		rawjson.Blank(object, func(key rawjson.Escaped) bool { return key.Is("stream_options") }) // some engines refuse it without a stream
	}
	return text
}
