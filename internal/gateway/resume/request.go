package resume

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"slices"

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
	native     *native // nil unless the engine is an Ollama, and its types can read the request
	tools      bool    // the model may call tools
	format     bool    // the response follows a grammar
	schema     []byte  // the JSON schema of that grammar; nil if it has none
	choices    int     // how many responses the client wants at once
	appendable bool    // PrefillBody can add text at the end of the prompt
}

// parseRequest parses a request as the resuming engine would. For an Ollama it uses Ollama's own types, so that the request means the same.
func parseRequest(path string, body []byte, facts Facts) (*request, error) {
	r, err := readFields(path, body, facts)
	if err != nil {
		return nil, err
	}
	r.readProperties(facts)
	if !facts.isOllama() {
		return r, nil
	}

	// An Ollama generates only one choice, and can continue only a list of messages.
	r.choices = 1
	r.format = r.format || isFormatSet(r.Get("format"))
	if r.path == dialect.CompletionsRoute || r.path == dialect.GenerateRoute {
		r.appendable = false
	}

	// A failed conversion is not an error, because the response can still be resumed by a method that needs none.
	n, err := convert(r.path, r.Object, facts)
	if errors.Is(err, errTooDetailed) {
		r.appendable = false
	}
	if err == nil {
		r.native = n
		r.tools = len(n.tools) > 0
		r.format = isFormatSet(n.format)
		r.schema = n.format
		if string(n.format) == `"json"` {
			r.schema = []byte(anyObject)
		}
	}
	return r, nil
}

// readFields reads a request on a route that generates text.
func readFields(path string, body []byte, facts Facts) (*request, error) {
	path = canonicalRoute(path)
	switch path {
	case dialect.ChatRoute, dialect.GenerateRoute:
		if !facts.isOllama() {
			return nil, fmt.Errorf("the engine does not support %s", path)
		}
	case dialect.ChatCompletionsRoute, dialect.CompletionsRoute, dialect.MessagesRoute, dialect.ResponsesRoute:
		// These routes are not specific to Ollama.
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

// readProperties fills in the request's properties as engines other than Ollama understand them.
func (r *request) readProperties(facts Facts) {
	r.tools = r.Get("tools").HasElements() || r.Get("functions").HasElements()
	r.choices = int(r.Choices())
	r.appendable = r.canAppend(facts)

	// Each API format has its own field for structured output.
	formats := []rawjson.Value{r.Get("response_format"), r.Get("text").Get("format"), r.Get("output_config").Get("format")}
	for _, format := range formats {
		if kind := format.Get("type"); kind != nil && !kind.Inside().Is("text") {
			r.format = true
			r.schema = schemaIn(format)
		}
	}

	if r.hasEngineGrammar() || (r.tools && r.forcesCall()) {
		r.format = true
		r.schema = nil
	}
}

// hasEngineGrammar reports whether the request sets a grammar by a field that only some engines know.
func (r *request) hasEngineGrammar() bool {
	names := []string{"json_schema", "grammar", "structured_outputs", "guided_json", "guided_regex", "guided_choice", "guided_grammar"}
	return slices.ContainsFunc(names, func(name string) bool { return isFormatSet(r.Get(name)) })
}

// canAppend reports whether the partial response can be added at the end of the prompt.
func (r *request) canAppend(facts Facts) bool {
	switch r.path {
	case dialect.CompletionsRoute:
		return r.firstPrompt().IsString() && !r.Get("echo").IsTrue() && r.Get("suffix").IsEmpty()
	case dialect.ResponsesRoute:
		input := r.Get("input")
		return input.IsString() || (input.IsArray() && !endsWithAssistant(input))
	}

	messages := r.Get("messages")
	if !messages.IsArray() {
		return false
	}

	// If the client's own last message begins the response, the text has to go into that message.
	if endsWithAssistant(messages) && r.continuesLastMessage(facts) {
		return isPlainText(lastOf(messages))
	}
	return true
}

func isPlainText(message rawjson.Value) bool {
	return message.Get("content").IsString() && !message.Get("tool_calls").HasElements()
}

// forcesCall reports whether the model must call a tool. Engines other than Ollama see to that with a grammar.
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

// continuesLastMessage reports whether the engine takes a last message of the assistant for the beginning of its response.
func (r *request) continuesLastMessage(facts Facts) bool {
	return facts.Continues == cluster.ByPrefill || facts.isOllama() || r.Get("continue_final_message").IsTrue()
}

func lastOf(list rawjson.Value) (last rawjson.Value) {
	for element := range list.Elements {
		last = element
	}
	return last
}

func endsWithAssistant(list rawjson.Value) bool {
	return lastOf(list).Get("role").Inside().Is("assistant")
}

// limit returns how many tokens the response may have, or -1 if there is no limit. Ollama ignores a limit of 0.
func (r *request) limit(facts Facts) int {
	if facts.isOllama() {
		limit, given := r.numPredict()
		if !given {
			limit = facts.NumPredict
		}
		if limit <= 0 {
			return -1
		}
		return limit
	}

	for _, name := range r.limitNames() {
		if value := r.Get(name); isNumber(value) {
			return readInt(value)
		}
	}
	return -1
}

// numPredict returns the limit of tokens that an Ollama reads in the request.
func (r *request) numPredict() (limit int, given bool) {
	if r.native != nil {
		return integer(r.native.options["num_predict"])
	}
	value := r.setting(r.ollamaLimitName())
	return readInt(value), isNumber(value)
}

// ollamaLimitName returns the name of the setting by which an Ollama limits a response.
func (r *request) ollamaLimitName() string {
	switch r.path {
	case dialect.ChatRoute, dialect.GenerateRoute:
		return "num_predict"
	case dialect.ResponsesRoute:
		return "max_output_tokens"
	}
	return "max_tokens"
}

// limitNames returns the names of the fields that limit a response. The first one that is set counts.
func (r *request) limitNames() []string {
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

// native is a request as Ollama's own handlers get it: either chat or generate, followed by the fields that both have. Its long texts
// are replaced by placeholders, and the outline keeps the originals.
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
func convert(path string, body rawjson.Value, facts Facts) (*native, error) {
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

	n, err := decode(path, short, facts)
	if err != nil {
		return nil, err
	}
	n.outline = o
	return n, nil
}

// decode reads a request with Ollama's types and converters.
func decode(path string, body []byte, facts Facts) (*native, error) {
	levels := ollamaapi.Model{Thinking: facts.Thinking}.Levels()
	switch path {
	case dialect.ChatRoute:
		return decodeAs(body, func(r api.ChatRequest) (*native, error) { return nativeChat(&r, nil) })
	case dialect.GenerateRoute:
		return decodeAs(body, func(r api.GenerateRequest) (*native, error) { return nativeGenerate(r, nil) })
	case dialect.ChatCompletionsRoute:
		return decodeAs(body, func(r openai.ChatCompletionRequest) (*native, error) {
			return nativeChat(openai.FromChatRequest(r, levels))
		})
	case dialect.CompletionsRoute:
		return decodeAs(body, func(r openai.CompletionRequest) (*native, error) {
			return nativeGenerate(openai.FromCompleteRequest(r))
		})
	case dialect.ResponsesRoute:
		return decodeAs(body, func(r openai.ResponsesRequest) (*native, error) {
			return nativeChat(openai.FromResponsesRequest(r, levels))
		})
	}

	return decodeAs(body, func(r anthropic.MessagesRequest) (*native, error) {
		chat, err := anthropic.FromMessagesRequest(r, levels)
		// Only on this route does Ollama accept a request for thinking from a model that cannot think.
		if err == nil && !facts.Thinks && chat.Think.Bool() {
			chat.Think = nil
		}
		return nativeChat(chat, err)
	})
}

// decodeAs unmarshals a body into a T, and passes that to toNative.
func decodeAs[T any](body []byte, toNative func(T) (*native, error)) (*native, error) {
	var r T
	if err := json.Unmarshal(body, &r); err != nil {
		return nil, fmt.Errorf("read request: %w", err)
	}
	return toNative(r)
}

// isFormatSet reports whether a format is set. Ollama ignores null and "".
func isFormatSet(format []byte) bool {
	return len(format) > 0 && string(format) != "null" && string(format) != `""`
}

// thinks reports whether a model that can think does so for this request.
func (n *native) thinks() bool { return n.think == nil || n.think.Bool() }

// chatLike reports whether Ollama makes the prompt from messages.
func (n *native) chatLike() bool {
	if n.chat != nil {
		return true
	}
	return !n.generate.Raw && n.generate.Suffix == "" && n.generate.Template == ""
}

// hasContext reports whether the request goes on from the context of an earlier response of /api/generate.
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
