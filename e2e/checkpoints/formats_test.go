package checkpoints

import (
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"
	"testing"

	"github.com/tidwall/gjson"
)

const (
	chatRoute            = "/api/chat"
	generateRoute        = "/api/generate"
	chatCompletionsRoute = "/v1/chat/completions"
	messagesRoute        = "/v1/messages"
	responsesRoute       = "/v1/responses"
)

var (
	chatRoutes = []string{chatRoute, chatCompletionsRoute, messagesRoute, responsesRoute}
	allRoutes  = append([]string{generateRoute}, chatRoutes...)
)

type object = map[string]any

// given returns an object without its nil fields.
func given(o object) object {
	maps.DeleteFunc(o, func(_ string, value any) bool { return value == nil })
	return o
}

// when returns the value if a condition holds, and otherwise nil.
func when(holds bool, value any) any {
	if holds {
		return value
	}
	return nil
}

func encode(value any) string {
	text, err := json.Marshal(value)
	if err != nil {
		panic(err)
	}
	return string(text)
}

type role int

const (
	user      role = iota
	assistant      // responds with text
	caller         // calls the first tool, with the text as its argument
	tool           // returns the result of that call
	notice         // is a system message after the first one, as Claude Code sends
)

type message struct {
	role          role
	text, thought string
}

// conversation is a request in no particular format. On generateRoute it has one message and no tools.
type conversation struct {
	route           string
	user            int // 0 sends no API key
	system          string
	tools           []string // their descriptions
	offersSearch    bool     // it also has Ollama's web search as a tool, as Codex does on responsesRoute
	messages        []message
	thinks, streams bool
	limit           int // of the response, in tokens
}

// with returns a copy that has more messages.
func (c conversation) with(messages ...message) conversation {
	c.messages = slices.Concat(c.messages, messages)
	return c
}

func (c conversation) asking(text string) conversation {
	return c.with(message{role: user, text: text})
}

// body returns a greedy request.
func (c conversation) body() object {
	system := when(c.system != "", c.system)
	tools := when(c.tools != nil, c.toolList())
	options := object{"temperature": 0, "num_predict": c.limit}
	effort := map[bool]string{false: "none", true: "medium"}[c.thinks]

	var body object
	switch c.route {
	case generateRoute:
		body = object{"prompt": c.messages[0].text, "system": system, "think": c.thinks, "options": options}
	case chatRoute:
		body = object{"messages": c.messageList(ollamaMessage), "tools": tools, "think": c.thinks, "options": options}
	case chatCompletionsRoute:
		body = object{
			"messages": c.messageList(openAIMessage), "tools": tools, "reasoning_effort": effort, "temperature": 0, "max_tokens": c.limit,
			"stream_options": when(c.streams, object{"include_usage": true}),
		}
	case messagesRoute:
		body = object{
			"messages": c.messageList(anthropicMessage), "system": system, "tools": tools, "temperature": 0, "max_tokens": c.limit,
			"thinking": map[bool]object{false: {"type": "disabled"}, true: {"type": "enabled", "budget_tokens": 1024}}[c.thinks],
		}
	case responsesRoute:
		body = object{
			"input": c.messageList(responsesItems), "instructions": system, "tools": tools, "reasoning": object{"effort": effort},
			"temperature": 0, "max_output_tokens": c.limit,
		}
	}

	body["model"] = modelName
	body["stream"] = c.streams
	return given(body)
}

// toolSchemas have the shapes of coding agents' tools: one with plain parameters, a list of records, and one with alternatives.
var toolSchemas = []string{
	`{"$schema":"https://json-schema.org/draft/2020-12/schema","type":"object","additionalProperties":false,"required":["text"],
	"properties":{"text":{"type":"string","minLength":1},"limit":{"type":"integer","exclusiveMinimum":0,"maximum":9007199254740991}}}`,
	`{"type":"object","additionalProperties":false,"properties":{"steps":{"type":"array","minItems":1,"items":
	{"type":"object","additionalProperties":false,"required":["state"],"properties":{"state":{"type":"string","enum":["open","done"]}}}}}}`,
	`{"type":"object","properties":{"url":{"type":["string","null"],"format":"uri"},"all":{"type":"boolean","default":false},
	"mode":{"anyOf":[{"const":"raw"},{"type":"object","propertyNames":{"type":"string"},"additionalProperties":{}}]}}}`,
}

func (c conversation) toolList() (tools []object) {
	for i, description := range c.tools {
		schema := json.RawMessage(toolSchemas[i%len(toolSchemas)])
		function := object{"name": fmt.Sprint("tool", i), "description": description}
		switch c.route {
		case messagesRoute:
			function["input_schema"] = schema
		case responsesRoute:
			maps.Copy(function, object{"type": "function", "strict": false, "parameters": schema})
		default:
			function["parameters"] = schema
			function = object{"type": "function", "function": function}
		}
		tools = append(tools, function)
	}
	if c.offersSearch && c.route == responsesRoute {
		tools = append(tools, object{"type": "web_search"})
	}
	return tools
}

// messageList writes each message in a format, which also gets the ID of the latest tool call.
func (c conversation) messageList(format func(m message, id string) []object) (list []object) {
	hasSystemMessage := c.route == chatRoute || c.route == chatCompletionsRoute
	if hasSystemMessage && c.system != "" {
		list = append(list, object{"role": "system", "content": c.system})
	}

	var id string
	for i, m := range c.messages {
		if m.role == caller {
			id = fmt.Sprint("call_", i)
		}
		list = append(list, format(m, id)...)
	}
	return list
}

const calledTool = "tool0"

func (m message) arguments() object { return object{"text": m.text} }

func (m message) roleName() string {
	return []string{"user", "assistant", "assistant", "tool", "system"}[m.role]
}

func ollamaMessage(m message, _ string) []object {
	said := object{"role": m.roleName(), "content": m.text, "thinking": when(m.thought != "", m.thought)}
	switch m.role {
	case caller:
		said["content"] = ""
		said["tool_calls"] = []object{{"function": object{"name": calledTool, "arguments": m.arguments()}}}
	case tool:
		said["tool_name"] = calledTool
	}
	return []object{given(said)}
}

func openAIMessage(m message, id string) []object {
	said := object{"role": m.roleName(), "content": m.text, "reasoning": when(m.thought != "", m.thought)}
	switch m.role {
	case caller:
		said["content"] = nil
		said["tool_calls"] = []object{{"id": id, "type": "function", "function": object{"name": calledTool, "arguments": encode(m.arguments())}}}
	case tool:
		said["tool_call_id"] = id
	}
	return []object{given(said)}
}

func anthropicMessage(m message, id string) []object {
	var blocks []object
	if m.thought != "" {
		blocks = append(blocks, object{"type": "thinking", "thinking": m.thought, "signature": ""})
	}

	switch m.role {
	case tool:
		return []object{{"role": "user", "content": []object{{"type": "tool_result", "tool_use_id": id, "content": m.text}}}}
	case caller:
		blocks = append(blocks, object{"type": "tool_use", "id": id, "name": calledTool, "input": m.arguments()})
	default:
		blocks = append(blocks, object{"type": "text", "text": m.text})
	}
	return []object{{"role": m.roleName(), "content": blocks}}
}

func responsesItems(m message, id string) (items []object) {
	if m.thought != "" {
		summary := []object{{"type": "summary_text", "text": m.thought}}
		items = append(items, object{"type": "reasoning", "summary": summary, "encrypted_content": m.thought})
	}

	switch m.role {
	case caller:
		return append(items, object{"type": "function_call", "call_id": id, "name": calledTool, "arguments": encode(m.arguments())})
	case tool:
		return append(items, object{"type": "function_call_output", "call_id": id, "output": m.text})
	default:
		return append(items, object{"role": m.roleName(), "content": m.text})
	}
}

// response is what a client has got. Each letter of the thinking and of the text is a token.
type response struct {
	Thought, Text string
	PromptTokens  int
}

func (r response) generated() string { return r.Thought + r.Text }

// The paths of a response's parts in the bodies and stream records of all routes.
var (
	thoughtPaths = []string{
		"thinking", "message.thinking", "choices.0.message.reasoning", "choices.0.delta.reasoning",
		`content.#(type=="thinking").thinking`, "delta.thinking", `output.#(type=="reasoning").summary.0.text`,
	}
	textPaths = []string{
		"response", "message.content", "choices.0.message.content", "choices.0.delta.content",
		`content.#(type=="text").text`, "delta.text", `output.#(type=="message").content.0.text`,
	}
	promptTokenPaths = []string{"prompt_eval_count", "usage.prompt_tokens", "usage.input_tokens", "usage.cache_read_input_tokens"}
)

func parseResponse(body string) (r response) {
	for line := range strings.Lines(body) {
		line = strings.TrimPrefix(line, "data: ")
		if !strings.HasPrefix(line, "{") {
			continue
		}

		// The last event on responsesRoute repeats the whole response.
		record := gjson.Parse(line)
		if whole := record.Get("response"); whole.IsObject() {
			record = whole
		}

		for _, path := range thoughtPaths {
			r.Thought += record.Get(path).Str
		}
		for _, path := range textPaths {
			r.Text += record.Get(path).Str
		}
		for _, path := range promptTokenPaths {
			r.PromptTokens += int(record.Get(path).Int())
		}
	}
	return r
}

func post(t testing.TB, url, key, body string) response {
	t.Helper()
	text := call(t, http.MethodPost, url, key, body)
	r := parseResponse(text)
	if r.generated() == "" || r.PromptTokens == 0 {
		t.Fatalf("%s: got %s, want a text and the length of the prompt", url, text)
	}
	return r
}
