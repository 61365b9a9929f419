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
func PrefillBody(resp Response, facts Facts) (rawjson.Pieces, error) {
	r, err := parseRequest(resp.Path, resp.Body, facts)
	if err != nil {
		return nil, err
	}
	if !r.appendable {
		return nil, errors.New("extend the prompt: it does not end in a single string")
	}

	var fields []rawjson.Field
	switch r.path {
	case dialect.CompletionsRoute:
		fields = append(fields, rawjson.Field{Name: "prompt", Value: extendedString(r.firstPrompt().Inside(), resp.Text)})
	case dialect.ResponsesRoute:
		fields = append(fields, rawjson.Field{Name: "input", Value: extendedInput(r.Get("input"), resp)})
	default:
		fields = append(fields, rawjson.Field{Name: "messages", Value: r.extendedMessages(resp, facts)})
	}
	if r.path != dialect.CompletionsRoute && !facts.isOllama() {
		fields = append(fields, field("continue_final_message", "true"), field("add_generation_prompt", "false"))
	}

	if resp.onlyCount {
		return rawjson.With(r.Object, resp.withModel(append(fields, r.countFields(facts)...)...)...), nil
	}
	if limit := r.limit(facts); limit >= 0 {
		rest := limit - resp.Pieces
		if rest <= 0 {
			return nil, errors.New("extend the prompt: the output limit is already reached")
		}
		fields = append(fields, r.limitFields(rest, facts)...)
	}

	fields = append(fields, field("stream", "true"))
	return rawjson.With(r.Object, resp.withModel(fields...)...), nil
}

// limitFields returns the fields that limit the response to the given number of tokens.
func (r *request) limitFields(tokens int, facts Facts) (fields []rawjson.Field) {
	if !facts.isOllama() {
		for _, name := range r.limitNames() {
			if isNumber(r.Get(name)) {
				fields = append(fields, numberField(name, tokens))
			}
		}
		return fields
	}

	limit := numberField(r.ollamaLimitName(), tokens)
	if limit.Name == "max_completion_tokens" {
		// Ollama 0.40 reads only the older name.
		return append(fields, limit, numberField("max_tokens", tokens))
	}
	if !r.isOnAPI() {
		return append(fields, limit)
	}
	if options, ok := withOption(r.Object, limit); ok {
		fields = append(fields, options)
	}
	return fields
}

// assistantMessage returns an assistant message in the API format of a route.
func assistantMessage(path, text, thinking string) string {
	const head = `{"role":"assistant","content":`
	content := string(rawjson.Quote(text))
	if thinking == "" {
		return head + content + `}`
	}

	thought := string(rawjson.Quote(thinking))
	switch path {
	case dialect.ChatRoute:
		return head + content + `,"thinking":` + thought + `}`
	case dialect.MessagesRoute:
		return head + `[{"type":"thinking","thinking":` + thought + `,"signature":""},{"type":"text","text":` + content + `}]}`
	default:
		// Engines read the thinking of chat completions under two names.
		return head + content + `,"reasoning":` + thought + `,"reasoning_content":` + thought + `}`
	}
}

// extendedMessages returns the messages with the text in a new last message. If the client's own last message begins
// the response, the text comes at its end.
func (r *request) extendedMessages(resp Response, facts Facts) rawjson.Pieces {
	list := r.Get("messages")
	if !endsWithAssistant(list) || !r.continuesLastMessage(facts) {
		return withElement(list, assistantMessage(r.path, resp.Text, resp.Thinking))
	}

	last := lastOf(list)
	beforeLast := list[:rawjson.Offset(list, last)]
	content := extendedString(last.Get("content").Inside(), resp.Text)
	extendedLast := rawjson.With(last, rawjson.Field{Name: "content", Value: content})
	return slices.Concat(rawjson.Pieces{beforeLast}, extendedLast, rawjson.Literal("]"))
}

// extendedInput is extendedMessages for /v1/responses, where a single text may stand for the user's message.
func extendedInput(input rawjson.Value, resp Response) rawjson.Pieces {
	text := string(rawjson.Quote(resp.Text))
	items := `{"type":"message","role":"assistant","content":[{"type":"output_text","text":` + text + `}]}`
	if resp.Thinking != "" {
		// An Ollama reads the thinking from encrypted_content, and a llama-server reads it from content.
		thought := string(rawjson.Quote(resp.Thinking))
		items = `{"type":"reasoning","summary":[],"content":[{"type":"reasoning_text","text":` + thought + `}],` +
			`"encrypted_content":` + thought + `},` + items
	}

	if input.IsString() {
		return rawjson.Pieces{[]byte(`[{"type":"message","role":"user","content":`), input, []byte("}," + items + "]")}
	}
	return withElement(input, items)
}

// withElement returns an array with one more element at its end.
func withElement(list rawjson.Value, element string) rawjson.Pieces {
	if list.HasElements() {
		element = "," + element
	}
	return rawjson.Pieces{list[:len(list)-1], []byte(element + "]")}
}
