package resume

import (
	"bytes"
	"fmt"

	"github.com/ollamamax/ollamamax/internal/dialect"
	"github.com/ollamamax/ollamamax/internal/dialect/native"
	"github.com/ollamamax/ollamamax/internal/lib/rawjson"
)

// source is a client's request on a route on which an Ollama can render it. The raw request that
// continues the response takes its images and settings from there.
type source struct {
	*request
	outline *outline // has the long texts of a converted request; nil for any other
}

// sourceOf returns the source of a response. Three routes render the client's own body.
// /v1/completions has only a prompt to pass on. The other two cannot render, and are converted.
func sourceOf(resp Response, facts Facts) (source, error) {
	r, err := parseRequest(resp.Path, resp.Body, facts)
	if err != nil {
		return source{}, err
	}
	if r.path != dialect.MessagesRoute && r.path != dialect.ResponsesRoute {
		return source{request: r}, nil
	}

	o, short, err := newOutline(r.Object)
	if err != nil {
		return source{}, err
	}
	call, err := native.Convert(r.path, short, native.Model{Thinks: facts.Thinks, Thinking: facts.Thinking})
	if err != nil {
		return source{}, fmt.Errorf("convert request: %w", err)
	}

	// Ollama 0.40 sets neither field on these routes, and would reload the model for "shift".
	if facts.TruncatesAlways {
		rawjson.Blank(call.Body, func(key rawjson.Escaped) bool { return key.Is("truncate") || key.Is("shift") })
	}
	r, err = parseRequest(call.Route, call.Body, facts)
	return source{request: r, outline: o}, err
}

// write returns a body that was made from the source, with these fields.
func (s source) write(object []byte, fields ...rawjson.Field) (rawjson.Pieces, error) {
	body := rawjson.With(object, fields...)
	if s.outline == nil {
		return body, nil
	}
	return s.outline.fill(body)
}

// fields returns those of the named members that the request has.
func (r *request) fields(names ...string) (fields []rawjson.Field) {
	for _, name := range names {
		if value := r.Get(name); !value.IsNull() {
			fields = append(fields, rawjson.Field{Name: name, Value: rawjson.Pieces{value}})
		}
	}
	return fields
}

// newBody begins a request of Ollama's own API. It has the members, apart from the options, that
// decide which runner serves it, and what happens to a prompt that exceeds the context window.
func (r *request) newBody() []byte {
	names := []string{"model"}
	if r.isOnAPI() {
		names = append(names, "runner", "truncate", "shift")
	}
	return rawjson.With([]byte("{}"), r.fields(names...)...).Bytes()
}

// responseFields returns the members of /api/generate for the client's keep-alive and log
// probabilities.
func (r *request) responseFields() []rawjson.Field {
	if r.path != dialect.CompletionsRoute {
		return r.fields("keep_alive", "logprobs", "top_logprobs")
	}
	if top := readInt(r.Get("logprobs")); top > 0 {
		return []rawjson.Field{field("logprobs", "true"), numberField("top_logprobs", top)}
	}
	return nil
}

// options returns the member "options" of /api/generate. It has what the client has set, followed
// by more. The model's own defaults then apply to the rest, as they did on the first engine.
func (r *request) options(more ...rawjson.Field) rawjson.Field {
	if r.isOnAPI() {
		return rawjson.Field{Name: "options", Value: rawjson.With(r.ownOptions(), more...)}
	}

	fields := r.fields("seed", "temperature", "top_p", "frequency_penalty", "presence_penalty")
	if limit := r.Get(r.ollamaLimitName()); isNumber(limit) {
		fields = append(fields, numberField("num_predict", readInt(limit)))
	}
	if stop := r.Get("stop"); stop.IsString() {
		fields = append(fields, field("stop", "["+string(stop)+"]"))
	} else {
		fields = append(fields, r.fields("stop")...)
	}
	options := rawjson.With([]byte("{}"), fields...).Bytes()
	return rawjson.Field{Name: "options", Value: rawjson.With(options, more...)}
}

// ownOptions returns the options of a request on /api as one object; see setting.
func (r *request) ownOptions() []byte {
	var members [][]byte
	for key, options := range r.Object.Members {
		if !key.Matches("options") {
			continue
		}
		if !options.IsObject() {
			members = nil
		} else if !options.IsEmpty() {
			members = append(members, options[1:len(options)-1])
		}
	}
	return fmt.Appendf(nil, "{%s}", bytes.Join(members, []byte(",")))
}

// images yields the request's images and audio in base64, in the order in which Ollama numbers them.
func (r *request) images(yield func(rawjson.Escaped) bool) {
	if r.path == dialect.GenerateRoute {
		r.Get("images").Elements(func(image rawjson.Value) bool { return yield(image.Inside()) })
	}
	if r.hasPrompt() {
		return
	}

	for message := range r.Get("messages").Elements {
		parts := message.Get("content")
		if r.isOnAPI() {
			parts = message.Get("images")
		}
		for part := range parts.Elements {
			if data := mediaIn(part); data != nil && !yield(data) {
				return
			}
		}
	}
}

// mediaIn returns the base64 in an image of /api/chat, or in a part of a chat completion's message.
// It returns nil for a text.
func mediaIn(part rawjson.Value) rawjson.Escaped {
	switch kind := part.Get("type").Inside(); {
	case kind.Is("input_audio"):
		return part.Get("input_audio").Get("data").Inside()
	case kind.Is("image_url"):
		url := part.Get("image_url")
		if url.IsObject() {
			url = url.Get("url")
		}
		// Ollama takes only data URLs, in which the base64 follows the first comma.
		_, data, _ := bytes.Cut(url.Inside(), []byte(","))
		return data
	}
	return part.Inside()
}

// imagesField returns the member "images" of Ollama's own API.
func imagesField(images []rawjson.Escaped) rawjson.Field {
	list := rawjson.Literal("[")
	for i, image := range images {
		if i > 0 {
			list = append(list, []byte(","))
		}
		list = append(list, []byte(`"`), image, []byte(`"`))
	}
	return rawjson.Field{Name: "images", Value: append(list, []byte("]"))}
}
