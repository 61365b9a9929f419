package translate

import (
	"bytes"
	"slices"
	"strconv"
	"strings"

	"github.com/ollamamax/ollamamax/internal/lib/rawjson"
)

// setting is an option of the sampler, or a limit.
type setting struct {
	name  string // as chat completions call it
	field string // as the client has called it
	value rawjson.Value
}

// samplers are the settings whose number is passed on as the client wrote it.
var samplers = nameSet(
	"temperature top_p min_p typical_p frequency_penalty presence_penalty repeat_penalty mirostat mirostat_tau mirostat_eta")

// set records a setting. It replaces one that the client has given under another name.
func (r *reading) set(name string, value rawjson.Value) {
	if r.err != nil {
		return
	}
	r.settings = slices.DeleteFunc(r.settings, func(s setting) bool { return s.name == name })
	r.settings = append(r.settings, setting{name, r.field(), value})
}

// setting reads a member that may be a setting in any form, and handles all others as unknown.
func (r *reading) setting(name string, v rawjson.Value) {
	switch name {
	case "max_tokens", "max_completion_tokens", "max_output_tokens", "num_predict":
		if limit := r.number(v); limit >= 1 { // Ollama's clients write 0, -1 or -2 for no limit
			r.set("max_tokens", strconv.AppendInt(nil, int64(min(limit, 1<<30)), 10))
		}
	case "seed":
		if r.number(v) != -1 { // Ollama's and llama-server's word for a random seed
			r.set(name, r.integer(v))
		}
	case "top_k", "repeat_last_n":
		r.set(name, r.integer(v))
	case "stop", "stop_sequences":
		r.stop(v)
	case "repetition_penalty":
		r.number(v)
		r.set("repeat_penalty", v)
	default:
		if !samplers[name] {
			r.other(name, v)
			return
		}
		r.number(v)
		r.set(name, v)
	}
}

// integer reads a number without its fraction, as Ollama does in its options. Other engines refuse even 40.0.
func (r *reading) integer(v rawjson.Value) rawjson.Value {
	n := r.number(v)
	if !bytes.ContainsAny(v, ".eE") {
		return v
	}
	return strconv.AppendInt(nil, int64(max(-1<<62, min(n, 1<<62))), 10)
}

// stop reads a text or a list of texts at which the response ends. Like Ollama, it skips other elements.
func (r *reading) stop(v rawjson.Value) {
	switch {
	case v.IsEmpty():
	case v.IsString():
		r.reserveMemory(len(v))
		r.set("stop", slices.Concat([]byte("["), []byte(v), []byte("]")))
	default:
		r.reserveMemory(len(v))
		texts := append(make([]byte, 0, len(v)), '[')
		for text := range r.list(v) {
			if text.IsString() {
				texts = append(append(texts, text...), ',')
			} else {
				r.drop(r.memberName())
			}
		}
		if len(texts) > 1 {
			texts[len(texts)-1] = ']'
			r.set("stop", texts)
		}
	}
}

// logprobs reads the members with which /api and chat completions ask for the probabilities of tokens.
func (r *reading) logprobs(name string, v rawjson.Value) {
	if (name == "logprobs" && r.bool(v)) || (name == "top_logprobs" && r.number(v) > 0) {
		r.set(name, v)
	}
}

// dropLoneTopLogprobs drops top_logprobs without logprobs. Ollama ignores it then, and other engines refuse it.
func (r *reading) dropLoneTopLogprobs() {
	asked := slices.ContainsFunc(r.settings, func(s setting) bool { return s.name == "logprobs" })
	if !asked && r.take("top_logprobs") != nil {
		r.drop("top_logprobs")
	}
}

// effort reads how hard the model is to think, in OpenAI's words.
func (r *reading) effort(v rawjson.Value) {
	switch effort := r.name(v); effort {
	case "":
	case "none":
		r.thinking.field, r.thinking.off = r.field(), true
	default:
		r.thinking.field, r.thinking.effort = r.field(), effort
	}
}

// think reads Ollama's switch for thinking: true, false or an effort.
func (r *reading) think(v rawjson.Value) {
	if v.IsString() {
		r.effort(v)
		return
	}
	r.thinking.field, r.thinking.on, r.thinking.off = r.field(), r.bool(v), v.IsFalse()
}

// reasoning reads OpenAI's object of that name.
func (r *reading) reasoning(v rawjson.Value) {
	for name, v := range r.fields(v) {
		switch name {
		case "effort":
			r.effort(v)
		case "summary", "generate_summary", "context": // the client gets the thinking itself, and sends back what it wants to keep
			r.drop(r.field())
		default:
			r.other(name, v)
		}
	}
}

// streamOptions reads OpenAI's object of that name.
func (r *reading) streamOptions(v rawjson.Value) {
	for name, v := range r.fields(v) {
		if name == "include_usage" {
			r.usage = r.bool(v)
		} else {
			r.other(name, v)
		}
	}
}

// schemaFormat reads the format of a response, as OpenAI and Anthropic describe it.
func (r *reading) schemaFormat(v rawjson.Value) {
	if !v.IsObject() {
		r.refuse("must be an object")
	}
	r.optional(func() { r.formatObject(v) })
}

func (r *reading) formatObject(v rawjson.Value) {
	kind := strings.ToLower(strings.TrimSpace(r.typeOf(v)))
	switch kind {
	case "text":
		return
	case "json_object", "json_schema":
	default:
		r.unknownType(kind)
	}
	r.format.field = r.field()
	for name, v := range r.fields(v) {
		if name != "json_schema" {
			r.formatMember(name, v)
			continue
		}
		r.format.field = r.field()
		for name, v := range r.fields(v) {
			r.formatMember(name, v)
		}
	}
	if kind == "json_schema" && r.format.schema == nil {
		r.refuse(`lacks "schema"`)
	}
}

func (r *reading) formatMember(name string, v rawjson.Value) {
	switch name {
	case "type":
	case "schema":
		r.format.schema = r.schema(v)
	case "name":
		r.optional(func() { r.format.name = r.stringValue(v) })
	case "description":
		r.optional(func() { r.format.description = r.stringValue(v) })
	case "strict":
		r.optional(func() { r.format.strict = strconv.AppendBool(nil, r.bool(v)) })
	default:
		r.other(name, v)
	}
}
