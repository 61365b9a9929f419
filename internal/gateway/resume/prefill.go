package resume

import (
	"errors"
	"slices"

	"github.com/ollamamax/ollamamax/internal/dialect"
	"github.com/ollamamax/ollamamax/internal/rawjson"
)

// PrefillBody returns the client's request as a stream, with the client's text at the end of the prompt. A llama-server goes
// on with a last message of the assistant by itself. Newer ones also read continue_final_message, even if they were started
// with another setting. vLLM and SGLang need that field.
func PrefillBody(a Answer, f Facts) ([]byte, error) {
	r, err := read(a.Path, a.Body, f)
	if err != nil {
		return nil, err
	}
	if !r.appendable {
		return nil, errors.New("lengthen a prompt: it does not end in one text")
	}
	var fields []rawjson.Field
	switch r.path {
	case dialect.CompletionsRoute:
		fields = append(fields, rawjson.Field{Name: "prompt", Value: lengthened(r.firstPrompt().Inside(), a.Text)})
	case dialect.ResponsesRoute:
		fields = append(fields, rawjson.Field{Name: "input", Value: lengthenedInput(r.fields["input"], a.Text)})
	default:
		fields = append(fields, rawjson.Field{Name: "messages", Value: r.lengthenedMessages(a.Text, f)})
	}
	if r.path != dialect.CompletionsRoute {
		fields = append(fields, field("continue_final_message", "true"), field("add_generation_prompt", "false"))
	}
	if limit := r.limit(f); limit >= 0 {
		rest := limit - a.Pieces
		if rest <= 0 {
			return nil, errors.New("lengthen a prompt: nothing is left of the limit of tokens")
		}
		for _, name := range r.limits() {
			if isNumber(r.fields[name]) {
				fields = append(fields, numberField(name, rest))
			}
		}
	}
	return rawjson.With(r.body, a.naming(append(fields, field("stream", "true"))...)...).Bytes(), nil
}

// lengthenedMessages returns the messages with the text in a new last message. If the client's own last message begins the
// answer, the text comes at its end.
func (r *request) lengthenedMessages(text string, f Facts) rawjson.Pieces {
	list := r.fields["messages"]
	if !fromAssistant(list) || !r.continued(f) {
		return withElement(list, `{"role":"assistant","content":`+string(rawjson.Quote(text))+`}`)
	}
	begun := lastOf(list)
	longer := rawjson.With(begun, rawjson.Field{Name: "content", Value: lengthened(begun.Get("content").Inside(), text)})
	return slices.Concat(rawjson.Pieces{list[:rawjson.Offset(list, begun)]}, longer, rawjson.Literal("]"))
}

// lengthenedInput is lengthenedMessages for /v1/responses, where a single text may stand for the user's message.
func lengthenedInput(input rawjson.Value, text string) rawjson.Pieces {
	begun := `{"type":"message","role":"assistant","content":[{"type":"output_text","text":` + string(rawjson.Quote(text)) + `}]}`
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
