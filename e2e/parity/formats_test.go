package parity

import (
	"bytes"
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"
)

const (
	chatRoute            = "/api/chat"
	generateRoute        = "/api/generate"
	chatCompletionsRoute = "/v1/chat/completions"
	completionsRoute     = "/v1/completions"
	messagesRoute        = "/v1/messages"
	responsesRoute       = "/v1/responses"
)

var (
	chatRoutes = []string{chatRoute, chatCompletionsRoute, messagesRoute, responsesRoute}
	allRoutes  = slices.Clip(append(chatRoutes, generateRoute, completionsRoute))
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

// encode leaves < and > as they are, as most clients do.
func encode(value any) string {
	var text bytes.Buffer
	encoder := json.NewEncoder(&text)
	encoder.SetEscapeHTML(false)
	if err := encoder.Encode(value); err != nil {
		panic(err)
	}
	return strings.TrimSpace(text.String())
}

// client is a program with one conversation. A nil field is not sent.
type client struct {
	name, route, model string
	system, thinks     bool
	limitsCompletion   bool // it sends its limit as max_completion_tokens, on the route that has that field

	stream, limit, temperature, seed, stop any
	numCtx, truncate, format, keepAlive    any
	truncation, tool                       any // tool is the schema of the only one
	numGPU, think, context                 any
}

func (c *client) String() string {
	unusual := given(object{
		"num_ctx": c.numCtx, "truncate": c.truncate, "truncation": c.truncation, "keep_alive": c.keepAlive, "limit": c.limit, "stream": c.stream,
		"num_gpu": c.numGPU, "think": c.think, "context": c.context, "format": when(c.format != nil, true),
		"tools": when(c.tool != nil, true), "max_completion_tokens": when(c.limitsCompletion && c.route == chatCompletionsRoute, c.limit),
	})
	return fmt.Sprintf("%s (%s, %s, %s)", c.name, c.model, c.route, encode(unusual))
}

const systemPrompt = "You are QXzzzzz."

func (c *client) request(history ...message) request {
	r := request{
		method: http.MethodPost, route: c.route, model: c.model, body: c.body(history),
		numCtx: c.numCtx, keepAlive: c.keepAlive,
	}
	if formats[c.route] != nil { // the other routes get only the texts
		r.imageRoom = imageRoom(history)
	}
	return r
}

// body returns the request for a conversation.
func (c *client) body(history []message) string {
	var messages []object
	var texts []string
	if c.system && (c.route == chatRoute || c.route == chatCompletionsRoute) {
		messages = append(messages, object{"role": "system", "content": systemPrompt})
	}
	for i, m := range history {
		id := fmt.Sprint("call_", i)
		if m.role == tool {
			id = fmt.Sprint("call_", i-1)
		}
		if format := formats[c.route]; format != nil {
			messages = append(messages, format(m, id)...)
		}
		texts = append(texts, m.text)
	}
	system, prompt := when(c.system, systemPrompt), strings.Join(texts, "\n")
	functions := when(c.tool != nil, []object{{"type": "function", "function": object{"name": "write", "parameters": c.tool}}})

	body := object{"model": c.model, "stream": c.stream, "keep_alive": c.keepAlive, "truncate": c.truncate, "format": c.format}
	options := given(object{"temperature": c.temperature, "seed": c.seed, "stop": c.stop, "num_predict": c.limit, "num_ctx": c.numCtx})
	maps.Copy(options, given(object{"num_gpu": c.numGPU}))
	maps.Copy(body, map[string]object{
		chatRoute:     {"messages": messages, "tools": functions, "options": options, "think": c.think},
		generateRoute: {"prompt": prompt, "system": system, "options": options, "think": c.think, "context": c.context},
		chatCompletionsRoute: {
			"messages": messages, "tools": functions, "temperature": c.temperature, "seed": c.seed, "stop": c.stop,
			"max_tokens": when(!c.limitsCompletion, c.limit), "max_completion_tokens": when(c.limitsCompletion, c.limit),
			"stream_options": when(c.stream == true && c.system, object{"include_usage": true}),
		},
		completionsRoute: {"prompt": prompt, "max_tokens": c.limit, "temperature": c.temperature, "seed": c.seed, "stop": c.stop},
		messagesRoute: {
			"messages": messages, "system": system, "max_tokens": c.limit, "temperature": c.temperature, "stop_sequences": c.stop,
			"tools":    when(c.tool != nil, []object{{"name": "write", "input_schema": c.tool}}),
			"thinking": when(c.thinks, object{"type": "enabled", "budget_tokens": 1024}),
		},
		responsesRoute: {
			"input": messages, "instructions": system, "max_output_tokens": c.limit, "truncation": c.truncation, "temperature": c.temperature,
			"tools": when(c.tool != nil, []object{{"type": "function", "name": "write", "parameters": c.tool}}),
		},
	}[c.route])
	if c.route == messagesRoute && c.limit == nil {
		body["max_tokens"] = 8192
	}
	return encode(given(body))
}

// formats write a message for each route that takes conversations. The id is that of its tool call.
var formats = map[string]func(m message, id string) []object{
	chatRoute: ollamaMessage, chatCompletionsRoute: openAIMessage, messagesRoute: anthropicMessage, responsesRoute: responsesItems,
}

func (m message) arguments() object { return object{"path": "a.txt", "text": m.text} }

const dataURL = "data:image/png;base64,"

func ollamaMessage(m message, _ string) []object {
	said := object{"role": "assistant", "content": m.text, "thinking": when(m.thought != "", m.thought)}
	switch m.role {
	case user:
		said = object{"role": "user", "content": m.text, "images": when(m.images != nil, m.images)}
	case caller:
		said["content"] = ""
		said["tool_calls"] = []object{{"function": object{"name": "write", "arguments": m.arguments()}}}
	case tool:
		said = object{"role": "tool", "tool_name": "write", "content": m.text}
	}
	return []object{given(said)}
}

func openAIMessage(m message, id string) []object {
	said := object{"role": "assistant", "content": m.text, "reasoning": when(m.thought != "", m.thought)}
	switch {
	case m.images != nil:
		parts := []object{{"type": "text", "text": m.text}}
		for _, image := range m.images {
			parts = append(parts, object{"type": "image_url", "image_url": object{"url": dataURL + image}})
		}
		said = object{"role": "user", "content": parts}
	case m.role == user:
		said["role"] = "user"
	case m.role == caller:
		said["content"] = nil
		said["tool_calls"] = []object{{"id": id, "type": "function", "function": object{"name": "write", "arguments": encode(m.arguments())}}}
	case m.role == tool:
		said = object{"role": "tool", "tool_call_id": id, "content": m.text}
	}
	return []object{given(said)}
}

func anthropicMessage(m message, id string) []object {
	var blocks []object
	if m.thought != "" {
		blocks = append(blocks, object{"type": "thinking", "thinking": m.thought, "signature": ""})
	}
	switch m.role {
	case caller:
		blocks = append(blocks, object{"type": "tool_use", "id": id, "name": "write", "input": m.arguments()})
	case tool:
		blocks = append(blocks, object{"type": "tool_result", "tool_use_id": id, "content": m.text})
	default:
		blocks = append(blocks, object{"type": "text", "text": m.text})
	}
	for _, image := range m.images {
		blocks = append(blocks, object{"type": "image", "source": object{"type": "base64", "media_type": "image/png", "data": image}})
	}
	if m.role == user || m.role == tool {
		return []object{{"role": "user", "content": blocks}}
	}
	return []object{{"role": "assistant", "content": blocks}}
}

func responsesItems(m message, id string) (items []object) {
	if m.thought != "" {
		summary := []object{{"type": "summary_text", "text": m.thought}}
		items = append(items, object{"type": "reasoning", "summary": summary, "encrypted_content": m.thought})
	}
	switch m.role {
	case assistant:
		return append(items, object{"role": "assistant", "content": []object{{"type": "output_text", "text": m.text}}})
	case caller:
		return append(items, object{"type": "function_call", "call_id": id, "name": "write", "arguments": encode(m.arguments())})
	case tool:
		return append(items, object{"type": "function_call_output", "call_id": id, "output": m.text})
	}
	parts := []object{{"type": "input_text", "text": m.text}}
	for _, image := range m.images {
		parts = append(parts, object{"type": "input_image", "image_url": dataURL + image})
	}
	return append(items, object{"role": "user", "content": parts})
}
