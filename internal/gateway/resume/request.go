package resume

import (
	"fmt"
	"slices"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/dialect"
	"github.com/ollamamax/ollamamax/internal/lib/rawjson"
)

// request is what Decide needs of a client's request.
type request struct {
	dialect.Request
	path       string
	tools      bool   // the model may call tools
	format     bool   // the response follows a grammar
	schema     []byte // the JSON schema of that grammar, or anyJSON; nil if it has none
	choices    int    // how many responses the client wants at once
	appendable bool   // PrefillBody can add text at the end of the prompt
}

// parseRequest parses a request as the resuming engine would.
func parseRequest(path string, body []byte, facts Facts) (*request, error) {
	r, err := readFields(path, body, facts)
	if err != nil {
		return nil, err
	}

	if facts.isOllama() {
		r.readOllamasProperties()
	} else {
		r.readProperties(facts)
	}
	return r, nil
}

// readOllamasProperties fills in the request's properties as an Ollama understands them. It
// generates only one choice, and continues only a list of messages.
func (r *request) readOllamasProperties() {
	r.tools = !r.hasPrompt() && r.Get("tools").HasElements()
	r.appendable = !r.hasPrompt() && r.canAppend(Facts{})

	switch r.path {
	case dialect.ChatRoute, dialect.GenerateRoute:
		r.schema = r.Get("format")
	case dialect.ChatCompletionsRoute:
		r.schema = schemaIn(r.Get("response_format"))
	case dialect.ResponsesRoute:
		r.schema = schemaIn(r.Get("text").Get("format"))
	}
	r.format = isFormatSet(r.schema)
}

// isOnAPI reports whether the request is on one of Ollama's own routes.
func (r *request) isOnAPI() bool {
	return r.path == dialect.ChatRoute || r.path == dialect.GenerateRoute
}

// hasPrompt reports whether the request's route takes one prompt, and not a list of messages.
func (r *request) hasPrompt() bool {
	return r.path == dialect.GenerateRoute || r.path == dialect.CompletionsRoute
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
		limit := facts.NumPredict
		if own := r.setting(r.ollamaLimitName()); isNumber(own) {
			limit = readInt(own)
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

// ollamaLimitName returns the name of the setting by which an Ollama limits a response.
func (r *request) ollamaLimitName() string {
	switch r.path {
	case dialect.ChatRoute, dialect.GenerateRoute:
		return "num_predict"
	case dialect.ResponsesRoute:
		return "max_output_tokens"
	case dialect.ChatCompletionsRoute:
		if readInt(r.Get("max_completion_tokens")) > 0 {
			return "max_completion_tokens"
		}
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

// isFormatSet reports whether a format is set. Ollama ignores null and "".
func isFormatSet(format []byte) bool {
	return len(format) > 0 && string(format) != "null" && string(format) != `""`
}

// isRaw reports whether the client's prompt goes to the model without a template.
func (r *request) isRaw() bool { return r.path == dialect.GenerateRoute && r.Get("raw").IsTrue() }

// chatLike reports whether Ollama makes the prompt from messages.
func (r *request) chatLike() bool {
	hasOwnTemplate := r.path == dialect.GenerateRoute && !r.Get("template").IsEmpty()
	hasSuffix := r.hasPrompt() && !r.Get("suffix").IsEmpty()
	return !r.isRaw() && !hasOwnTemplate && !hasSuffix
}

// hasContext reports whether the request goes on from the context of an earlier response of /api/generate.
func (r *request) hasContext() bool {
	return r.path == dialect.GenerateRoute && r.Get("context").HasElements()
}

// returnsContext reports whether the client gets the "context" field, which has the tokens of the prompt and the response.
func (r *request) returnsContext() bool { return r.path == dialect.GenerateRoute && !r.isRaw() }
