package resume

import (
	"errors"
	"slices"

	"github.com/ollamamax/ollamamax/internal/dialect"
	"github.com/ollamamax/ollamamax/internal/lib/rawjson"
)

// PrefillBody returns the client's request as a stream, with the client's thinking and text at the end of the prompt. An Ollama and a
// llama-server continue a final assistant message by default. Newer llama-servers also read continue_final_message, even if they were
// started with another setting. vLLM and SGLang need that field.
func PrefillBody(a Response, f Facts) ([]byte, error) {
	r, err := read(a.Path, a.Body, f)
	if err != nil {
		return nil, err
	}
	if !r.appendable {
		return nil, errors.New("extend the prompt: it does not end in a single string")
	}
	var fields []rawjson.Field
	switch r.path {
	case dialect.CompletionsRoute:
		fields = append(fields, rawjson.Field{Name: "prompt", Value: lengthened(r.firstPrompt().Inside(), a.Text)})
	case dialect.ResponsesRoute:
		fields = append(fields, rawjson.Field{Name: "input", Value: lengthenedInput(r.Get("input"), a)})
	default:
		fields = append(fields, rawjson.Field{Name: "messages", Value: r.lengthenedMessages(a, f)})
	}
	if r.path != dialect.CompletionsRoute && !f.renders() {
		fields = append(fields, field("continue_final_message", "true"), field("add_generation_prompt", "false"))
	}
	if limit := r.limit(f); limit >= 0 {
		rest := limit - a.Pieces
		if rest <= 0 {
			return nil, errors.New("extend the prompt: the output limit is already reached")
		}
		fields = append(fields, r.limitedTo(rest, f)...)
	}
	return rawjson.With(r.Object, a.naming(append(fields, field("stream", "true"))...)...).Bytes(), nil
}

// limitedTo returns the fields that limit the response to so many tokens.
func (r *request) limitedTo(tokens int, f Facts) (fields []rawjson.Field) {
	if !f.renders() {
		for _, name := range r.limits() {
			if isNumber(r.Get(name)) {
				fields = append(fields, numberField(name, tokens))
			}
		}
		return fields
	}
	limit := numberField(r.ollamaLimit(), tokens)
	if r.path != dialect.ChatRoute {
		return append(fields, limit)
	}
	if options, ok := withOption(r.Object, limit); ok {
		fields = append(fields, options)
	}
	return fields
}

// begunMessage returns a message of the assistant for a route. Engines read the thinking of chat completions under two names.
func begunMessage(path, text, thinking string) string {
	said, thought := string(rawjson.Quote(text)), string(rawjson.Quote(thinking))
	switch {
	case thinking == "":
	case path == dialect.ChatRoute:
		said += `,"thinking":` + thought
	case path == dialect.MessagesRoute:
		said = `[{"type":"thinking","thinking":` + thought + `,"signature":""},{"type":"text","text":` + said + `}]`
	default:
		said += `,"reasoning":` + thought + `,"reasoning_content":` + thought
	}
	return `{"role":"assistant","content":` + said + `}`
}

// lengthenedMessages returns the messages with the text in a new last message. If the client's own last message begins
// the response, the text comes at its end.
func (r *request) lengthenedMessages(a Response, f Facts) rawjson.Pieces {
	list := r.Get("messages")
	if !fromAssistant(list) || !r.continued(f) {
		return withElement(list, begunMessage(r.path, a.Text, a.Thinking))
	}
	begun := lastOf(list)
	longer := rawjson.With(begun, rawjson.Field{Name: "content", Value: lengthened(begun.Get("content").Inside(), a.Text)})
	return slices.Concat(rawjson.Pieces{list[:rawjson.Offset(list, begun)]}, longer, rawjson.Literal("]"))
}

// lengthenedInput is lengthenedMessages for /v1/responses, where a single text may stand for the user's message.
func lengthenedInput(input rawjson.Value, a Response) rawjson.Pieces {
	begun := `{"type":"message","role":"assistant","content":[{"type":"output_text","text":` + string(rawjson.Quote(a.Text)) + `}]}`
	if a.Thinking != "" { // an Ollama reads encrypted_content, a llama-server content
		thought := string(rawjson.Quote(a.Thinking))
		begun = `{"type":"reasoning","summary":[],"content":[{"type":"reasoning_text","text":` + thought + `}],` +
			`"encrypted_content":` + thought + `},` + begun
	}
	if input.IsString() {
		return rawjson.Pieces{[]byte(`[{"type":"message","role":"user","content":`), input, []byte("}," + begun + "]")}
	}
	return withElement(input, begun)
}

// withElement returns an array with one more element at its end.
func withElement(list rawjson.Value, element string) rawjson.Pieces {
	if list.HasElements() {
		element = "," + element
	}
	return rawjson.Pieces{list[:len(list)-1], []byte(element + "]")}
}
