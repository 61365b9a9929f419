package resume

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"

	"github.com/ollama/ollama/anthropic"
	"github.com/ollama/ollama/api"
	"github.com/ollama/ollama/openai"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/dialect"
	ollamaapi "github.com/ollamamax/ollamamax/internal/dialect/native"
	"github.com/ollamamax/ollamamax/internal/lib/rawjson"
)

// request is what Decide needs of a client's request.
type request struct {
	dialect.Request
	path       string
	native     *native
	tools      bool   // the model may call tools
	format     bool   // the response follows a grammar
	schema     []byte // of that grammar; nil if it is no JSON schema
	choices    int    // how many responses the client wants at once
	appendable bool   // PrefillBody can add text at the end of the prompt
}

// read reads a request for an engine. For an Ollama it uses Ollama's own types, so that the request means the same. native
// is nil if they cannot read it.
func read(path string, body []byte, f Facts) (*request, error) {
	r, err := readFields(path, body, f)
	if err != nil {
		return nil, err
	}
	r.readOther(f)
	if !f.renders() {
		return r, nil
	}
	r.choices, r.format = 1, r.format || bound(r.Get("format"))
	r.appendable = r.appendable && r.path != dialect.CompletionsRoute && r.path != dialect.GenerateRoute
	n, err := convert(r.path, r.Object, f)
	if errors.Is(err, errTooDetailed) {
		r.appendable = false
	}
	if err == nil {
		r.native = n
		r.tools, r.format, r.schema = len(n.tools) > 0, bound(n.format), n.format
		if string(n.format) == `"json"` {
			r.schema = []byte(anyObject)
		}
	}
	return r, nil
}

// readFields reads a request on a route that generates text.
func readFields(path string, body []byte, f Facts) (*request, error) {
	path = canonical(path)
	switch path {
	case dialect.ChatRoute, dialect.GenerateRoute:
		if !f.renders() {
			return nil, fmt.Errorf("the engine does not support %s", path)
		}
	case dialect.ChatCompletionsRoute, dialect.CompletionsRoute, dialect.MessagesRoute, dialect.ResponsesRoute:
	default:
		return nil, fmt.Errorf("%s generates no text", path)
	}
	fields, err := dialect.ReadRequest(path, body)
	if err != nil {
		return nil, fmt.Errorf("read body: %w", err)
	}
	if !fields.Object.IsObject() {
		return nil, errNoObject
	}
	return &request{Request: fields, path: path, choices: 1}, nil
}

// readOther reads the request as other engines do.
func (r *request) readOther(f Facts) {
	r.tools = r.Get("tools").HasElements() || r.Get("functions").HasElements()
	for _, format := range []rawjson.Value{r.Get("response_format"), r.Get("text").Get("format"), r.Get("output_config").Get("format")} {
		if kind := format.Get("type"); kind != nil && !kind.Inside().Is("text") {
			r.format, r.schema = true, schemaIn(format)
		}
	}
	for _, name := range []string{
		"json_schema", "grammar", "structured_outputs", "guided_json", "guided_regex", "guided_choice", "guided_grammar",
	} {
		if bound(r.Get(name)) {
			r.format, r.schema = true, nil
		}
	}
	if r.tools && r.forcesCall() {
		r.format, r.schema = true, nil
	}
	r.choices = int(r.Choices())
	switch r.path {
	case dialect.CompletionsRoute:
		r.appendable = r.firstPrompt().IsString() && !r.Get("echo").IsTrue() && r.Get("suffix").IsEmpty()
	case dialect.ResponsesRoute:
		input := r.Get("input")
		r.appendable = input.IsString() || (input.IsArray() && !fromAssistant(input))
	default:
		messages := r.Get("messages")
		r.appendable = messages.IsArray() &&
			(!fromAssistant(messages) || !r.continued(f) || isPlainText(lastOf(messages)))
	}
}

func isPlainText(message rawjson.Value) bool {
	return message.Get("content").IsString() && !message.Get("tool_calls").HasElements()
}

// forcesCall tells whether the model must call a tool. Engines other than Ollama see to that with a grammar.
func (r *request) forcesCall() bool {
	choice := r.Get("tool_choice")
	if choice.IsObject() {
		choice = choice.Get("type")
	}
	return choice.IsString() && !choice.Inside().Is("auto") && !choice.Inside().Is("none")
}

// firstPrompt returns the prompt of a completion, or the first of a list.
func (r *request) firstPrompt() rawjson.Value {
	for first := range r.Get("prompt").Elements {
		return first
	}
	return r.Get("prompt")
}

// continued tells whether the engine takes a last message of the assistant for the beginning of its response.
func (r *request) continued(f Facts) bool {
	return f.Continues == cluster.ByPrefill || f.renders() || r.Get("continue_final_message").IsTrue()
}

func lastOf(list rawjson.Value) (last rawjson.Value) {
	for element := range list.Elements {
		last = element
	}
	return last
}

func fromAssistant(list rawjson.Value) bool { return lastOf(list).Get("role").Inside().Is("assistant") }

// limit returns how many tokens the response may have, -1 for no limit. Ollama ignores a limit of 0.
func (r *request) limit(f Facts) int {
	if f.renders() {
		limit, given := r.numPredict()
		if !given {
			limit = f.NumPredict
		}
		if limit <= 0 {
			return -1
		}
		return limit
	}
	for _, name := range r.limits() {
		if value := r.Get(name); isNumber(value) {
			return count(value)
		}
	}
	return -1
}

// numPredict returns the limit of tokens that an Ollama reads in the request.
func (r *request) numPredict() (limit int, given bool) {
	if r.native != nil {
		return integer(r.native.options["num_predict"])
	}
	value := r.setting(r.ollamaLimit())
	return count(value), isNumber(value)
}

// ollamaLimit returns the name of the setting by which an Ollama limits a response.
func (r *request) ollamaLimit() string {
	switch r.path {
	case dialect.ChatRoute, dialect.GenerateRoute:
		return "num_predict"
	case dialect.ResponsesRoute:
		return "max_output_tokens"
	}
	return "max_tokens"
}

// limits returns the names of the fields that limit a response. The first one that is set counts.
func (r *request) limits() []string {
	if r.path == dialect.ResponsesRoute {
		return []string{"n_predict", "max_output_tokens"}
	}
	return []string{"n_predict", "max_completion_tokens", "max_tokens"}
}

// integer reads a number as Ollama reads an option.
func integer(v any) (int, bool) {
	switch n := v.(type) {
	case float64:
		return int(n), true
	case int:
		return n, true
	}
	return 0, false
}

// native is a request as Ollama's own handlers get it: chat or generate, with the fields that both have. Its long texts are
// marks of the outline.
type native struct {
	*outline
	chat     *api.ChatRequest
	generate *api.GenerateRequest

	options map[string]any
	tools   api.Tools
	format  json.RawMessage
	think   *api.ThinkValue
}

func nativeChat(r *api.ChatRequest, err error) (*native, error) {
	if err != nil {
		return nil, fmt.Errorf("convert request: %w", err)
	}
	return &native{chat: r, options: r.Options, tools: r.Tools, format: r.Format, think: r.Think}, nil
}

func nativeGenerate(r api.GenerateRequest, err error) (*native, error) {
	if err != nil {
		return nil, fmt.Errorf("convert request: %w", err)
	}
	return &native{generate: &r, options: r.Options, format: r.Format, think: r.Think}, nil
}

// convert turns a client's request into what Ollama's middleware would make of it.
func convert(path string, body rawjson.Value, f Facts) (*native, error) {
	// "context" has a number for each token, and only its presence matters here.
	if path == dialect.GenerateRoute && body.Get("context").HasElements() {
		body = rawjson.With(body, field("context", "[0]")).Bytes()
	}
	o, short, err := newOutline(body)
	if err != nil {
		return nil, err
	}
	if ollamaapi.CheckCost(bytes.TrimSpace(short)) != nil {
		return nil, errTooDetailed
	}
	n, err := decode(path, short, f)
	if err != nil {
		return nil, err
	}
	n.outline = o
	return n, nil
}

// decode reads a request with Ollama's types and converters.
func decode(path string, body []byte, f Facts) (*native, error) {
	levels := ollamaapi.Model{Thinking: f.Thinking}.Levels()
	switch path {
	case dialect.ChatRoute:
		return decoded(body, func(r api.ChatRequest) (*native, error) { return nativeChat(&r, nil) })
	case dialect.GenerateRoute:
		return decoded(body, func(r api.GenerateRequest) (*native, error) { return nativeGenerate(r, nil) })
	case dialect.ChatCompletionsRoute:
		return decoded(body, func(r openai.ChatCompletionRequest) (*native, error) {
			return nativeChat(openai.FromChatRequest(r, levels))
		})
	case dialect.CompletionsRoute:
		return decoded(body, func(r openai.CompletionRequest) (*native, error) {
			return nativeGenerate(openai.FromCompleteRequest(r))
		})
	case dialect.ResponsesRoute:
		return decoded(body, func(r openai.ResponsesRequest) (*native, error) {
			return nativeChat(openai.FromResponsesRequest(r, levels))
		})
	}
	return decoded(body, func(r anthropic.MessagesRequest) (*native, error) {
		chat, err := anthropic.FromMessagesRequest(r, levels)
		if err == nil && !f.Thinks && chat.Think.Bool() {
			chat.Think = nil // only on this route Ollama accepts thinking for a model that cannot think
		}
		return nativeChat(chat, err)
	})
}

func decoded[T any](body []byte, next func(T) (*native, error)) (*native, error) {
	var r T
	if err := json.Unmarshal(body, &r); err != nil {
		return nil, fmt.Errorf("read request: %w", err)
	}
	return next(r)
}

// bound tells whether a format is set. Ollama ignores null and "".
func bound(format []byte) bool {
	return len(format) > 0 && string(format) != "null" && string(format) != `""`
}

// thinks tells whether a model that can think does so for this request.
func (n *native) thinks() bool { return n.think == nil || n.think.Bool() }

// chatLike tells whether Ollama makes the prompt from messages.
func (n *native) chatLike() bool {
	g := n.generate
	return n.chat != nil || (!g.Raw && g.Suffix == "" && g.Template == "")
}

// hasContext tells whether the request goes on from the context of an earlier response of /api/generate.
func (n *native) hasContext() bool { return n.generate != nil && len(n.generate.Context) > 0 }

// images returns the request's images, in the order in which Ollama numbers them.
func (n *native) images() []api.ImageData {
	if n.generate != nil {
		return n.generate.Images
	}
	var all []api.ImageData
	for _, m := range n.chat.Messages {
		all = append(all, m.Images...)
	}
	return all
}
