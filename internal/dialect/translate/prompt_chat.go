package translate

import (
	"github.com/ollamamax/ollamamax/internal/dialect"
	"github.com/ollamamax/ollamamax/internal/lib/rawjson"
)

// This file reads the requests of /v1/chat/completions.

func (r *reading) chatCompletionsRequest(body rawjson.Value) {
	for name, v := range r.request(dialect.ChatCompletionsRoute, body) {
		switch name {
		case "messages":
			for message := range r.list(v) {
				r.openAIMessage(message)
			}
		case "tools":
			r.functions(v)
		case "tool_choice":
			r.openAIChoice(v)
		case "parallel_tool_calls":
			r.parallelCalls(v)
		case "response_format":
			r.schemaFormat(v)
		case "reasoning_effort":
			r.effort(v)
		case "reasoning":
			r.reasoning(v)
		case "chat_template_kwargs":
			r.templateArguments(v)
		case "thinking_budget_tokens":
			r.thinking.budget = r.integer(v)
		case "logprobs", "top_logprobs":
			r.logprobs(name, v)
		case "continue_final_message":
			r.continues = r.bool(v)
		case "add_generation_prompt":
			if r.bool(v) == body.Get("continue_final_message").IsTrue() {
				r.refuse("must be the opposite of continue_final_message")
			}
		default:
			r.openAIMember(name, v)
		}
	}
	r.continues = r.continues && r.endsWithAssistant()
}

func (r *reading) parallelCalls(v rawjson.Value) {
	if !r.bool(v) {
		r.serial = r.field()
	}
}

// templateArguments reads the switch for thinking of llama-server and vLLM. Its name depends on the model.
func (r *reading) templateArguments(v rawjson.Value) {
	for name, v := range r.fields(v) {
		if name == "enable_thinking" || name == "thinking" {
			r.think(v)
		} else {
			r.drop("chat_template_kwargs." + name)
		}
	}
}

func (r *reading) openAIMessage(message rawjson.Value) {
	var t turn
	for name, v := range r.fields(message) {
		switch name {
		case "role":
			t.role = r.role(v)
		case "content":
			if v.IsString() || v.IsArray() || !message.Get("tool_calls").IsArray() {
				t.content = r.openAIContent(v)
			} else {
				r.other(name, v) // beside tool calls, Ollama takes any value
			}
		case "reasoning", "reasoning_content":
			if !v.IsString() {
				r.other(name, v)
			} else if !v.IsEmpty() {
				t.thinking = appendPiece(nil, v.Inside())
			}
		case "tool_calls":
			r.functionCalls(&t, v)
		case "tool_call_id":
			t.callID = r.name(v)
		case "name":
			if t.toolName = r.name(v); !message.Get("role").Inside().Is(toolRole) {
				r.other(name, v)
			}
		case "parsed": // OpenAI's client repeats the content there
		default:
			r.other(name, v)
		}
	}
	r.addTurn(t)
}

func (r *reading) openAIContent(v rawjson.Value) (content []piece) {
	if v.IsString() {
		return appendPiece(nil, v.Inside())
	}
	for part := range r.list(v) {
		switch kind := r.typeOf(part); kind {
		case "text", "refusal":
			content = r.textPart(content, part, kind)
		case "image_url":
			r.only(part, kind, func(picture rawjson.Value) {
				if picture.IsString() {
					content = append(content, r.pictureAt(picture))
					return
				}
				r.only(picture, "url", func(url rawjson.Value) { content = append(content, r.pictureAt(url)) })
			})
		case "input_audio":
			r.only(part, kind, func(audio rawjson.Value) {
				content = append(content, r.audio(audio))
			})
		default:
			r.unknownType(kind)
		}
	}
	return content
}

// audio reads an audio recording. If no format is given, it is detected from the first bytes.
func (r *reading) audio(v rawjson.Value) piece {
	kind := ""
	if format := v.Get("format"); format.IsString() {
		kind = "audio/" + r.name(format)
	}
	return r.embedded(kind, r.string(v.Get("data")))
}
