package enginetest

import (
	"bytes"
	"fmt"
	"net/http"
	"time"

	"github.com/ollama/ollama/anthropic"
	"github.com/ollama/ollama/api"
	"github.com/ollama/ollama/openai"
)

// runnerDied is Ollama's error message when its runner process dies during a request.
const runnerDied = "model runner has unexpectedly stopped, this may be due to resource limitations or an internal error, check ollama server logs for details"

// apiFormat encodes the responses of one route. As in Ollama, each response is generated as records of /api/chat, which Ollama's own
// converters translate into the other API formats. A record is one line or one event of a stream.
type apiFormat struct {
	v1            bool                              // the format is OpenAI's or Anthropic's
	record        func(api.ChatResponse) []byte     // encodes one record of a stream
	body          func(api.ChatResponse) any        // returns the body of a response that is not streamed
	errorBody     func(status int, text string) any // returns the body of an error
	splitToolCall func(api.ChatResponse) [][]byte   // splits a tool call into records; nil if one record holds the whole call
	failure       func(text string) []byte          // encodes the error that ends a stream of /v1
	tooLongBody   func(tooLongError) any            // returns the body that refuses a long prompt; nil if it is like any other error
}

func (f apiFormat) streamType() string {
	if f.v1 {
		return "text/event-stream"
	}
	return "application/x-ndjson"
}

// errorRecord returns the record that ends a stream with an error.
func (ex *exchange) errorRecord(text string) []byte {
	f := ex.format
	switch {
	case f.failure == nil:
		return append(marshal(f.errorBody(http.StatusInternalServerError, text)), '\n')
	case ex.server.isCurrentOllama():
		return f.failure(text)
	default:
		// The converters mistake the error for an empty record.
		return f.record(api.ChatResponse{})
	}
}

// openaiFailure ends a stream of completions or chat completions with an error.
func openaiFailure(text string) []byte {
	return append(event(openaiError(http.StatusInternalServerError, text)), "data: [DONE]\n\n"...)
}

func ollamaError(_ int, text string) any { return map[string]string{"error": text} }

func openaiError(status int, text string) any { return openai.NewError(status, text) }

func anthropicError(status int, text string) any { return anthropic.NewError(status, text) }

// The formats of /api/chat and /api/generate.
var (
	chatFormat     = linesFormat(func(r api.ChatResponse) any { return r }, `"message":{"role":"assistant","content":`, `},"done":false}`)
	generateFormat = linesFormat(func(r api.ChatResponse) any { return toGenerateResponse(r) }, `"response":`, `,"done":false}`)
)

// linesFormat returns a format that encodes each record as a line of JSON. before and after are the JSON around the text of a record.
func linesFormat(body func(api.ChatResponse) any, before, after string) apiFormat {
	record := func(r api.ChatResponse) []byte {
		if r.Done || r.Message.Thinking != "" || r.Message.ToolCalls != nil {
			return append(marshal(body(r)), '\n')
		}

		// Most records hold only text. Encoding them by hand takes less than half of the time, which matters in load tests.
		// A model's name needs no escaping.
		b := make([]byte, 0, 256)
		b = append(b, `{"model":"`...)
		b = append(b, r.Model...)
		b = append(b, `","created_at":"`...)
		b = r.CreatedAt.AppendFormat(b, time.RFC3339Nano)
		b = append(b, `",`...)
		b = append(b, before...)
		b = append(b, marshal(r.Message.Content)...)
		b = append(b, after...)
		return append(b, '\n')
	}
	return apiFormat{body: body, errorBody: ollamaError, record: record}
}

func toGenerateResponse(r api.ChatResponse) api.GenerateResponse {
	return api.GenerateResponse{
		Model:      r.Model,
		CreatedAt:  r.CreatedAt,
		Response:   r.Message.Content,
		Thinking:   r.Message.Thinking,
		Done:       r.Done,
		DoneReason: r.DoneReason,
		Metrics:    r.Metrics,
		ToolCalls:  r.Message.ToolCalls,
		DebugInfo:  r.DebugInfo,
	}
}

// event encodes a server-sent event.
func event(data any) []byte { return fmt.Appendf(nil, "data: %s\n\n", marshal(data)) }

// namedEvent encodes a server-sent event that has a type.
func namedEvent(name string, data any) []byte {
	return fmt.Appendf(nil, "event: %s\n%s", name, event(data))
}

// chatCompletionsFormat returns the format for one response of /v1/chat/completions.
func chatCompletionsFormat(id string, kind Kind, options *openai.StreamOptions) apiFormat {
	var begun, calledTool bool
	created := time.Now()
	return apiFormat{
		v1:        true,
		errorBody: openaiError,
		failure:   openaiFailure,
		record: func(r api.ChatResponse) (b []byte) {
			// All chunks carry the same time.
			r.CreatedAt = created

			// The first chunk has the role. A llama-server sends it without any text.
			if !begun && kind == KindLlamaServer {
				begun = true
				first := openai.FinishChunk(id, r, false)
				first.Choices[0] = openai.ChunkChoice{Delta: openai.Delta{Role: "assistant"}}
				b = event(first)
			}

			if !r.Done || !begun {
				for _, chunk := range openai.ToStreamChunks(id, r, !begun) {
					b = append(b, event(chunk)...)
				}
			}
			begun = true
			if len(r.Message.ToolCalls) > 0 {
				calledTool = true
			}

			if r.Done {
				b = append(b, chatStreamEnd(openai.FinishChunk(id, r, calledTool), r, kind, options)...)
			}
			return b
		},
		body: func(r api.ChatResponse) any { return openai.ToChatCompletion(id, r) },
	}
}

// chatStreamEnd returns the events that end a streamed chat completion: the chunk with the finish reason, the usage if the client has
// asked for it, and [DONE].
func chatStreamEnd(finish openai.ChatCompletionChunk, r api.ChatResponse, kind Kind, options *openai.StreamOptions) []byte {
	last := struct {
		openai.ChatCompletionChunk
		Timings map[string]int `json:"timings,omitempty"`
	}{ChatCompletionChunk: finish}
	if kind == KindLlamaServer {
		last.Timings = map[string]int{
			"prompt_n":     r.PromptEvalCount,
			"predicted_n":  r.EvalCount,
			"predicted_ms": int(r.EvalDuration.Milliseconds()),
		}
	}
	b := event(last)

	if options != nil && options.IncludeUsage {
		counts := openai.ToUsage(r)
		last.Usage = &counts
		last.Choices = []openai.ChunkChoice{}
		b = append(b, event(last)...)
	}
	return append(b, "data: [DONE]\n\n"...)
}

// streamingCalls makes a format of chat completions send a tool call's name first, and then its arguments in two halves.
func streamingCalls(f apiFormat, id string) apiFormat {
	created := time.Now()
	f.splitToolCall = func(r api.ChatResponse) [][]byte {
		function := r.Message.ToolCalls[0].Function
		arguments := []rune(function.Arguments.String())
		withoutArguments := bytes.Replace(f.record(r), marshal(string(arguments)), []byte(`""`), 1)

		piece := func(part []rune) []byte {
			call := map[string]any{"index": function.Index, "function": map[string]string{"arguments": string(part)}}
			choice := map[string]any{"index": 0, "delta": map[string]any{"tool_calls": []any{call}}, "finish_reason": nil}
			return event(map[string]any{
				"id":      id,
				"object":  "chat.completion.chunk",
				"created": created.Unix(),
				"model":   r.Model,
				"choices": []any{choice},
			})
		}

		half := len(arguments) / 2
		return [][]byte{withoutArguments, piece(arguments[:half]), piece(arguments[half:])}
	}
	return f
}

// completionsFormat returns the format for one response of /v1/completions.
func completionsFormat(id string, options *openai.StreamOptions) apiFormat {
	includeUsage := options != nil && options.IncludeUsage
	created := time.Now().Unix()
	return apiFormat{
		v1:        true,
		errorBody: openaiError,
		failure:   openaiFailure,
		record: func(r api.ChatResponse) []byte {
			chunk := openai.ToCompleteChunk(id, toGenerateResponse(r))
			chunk.Created = created
			if includeUsage {
				chunk.Usage = &openai.Usage{}
			}
			b := event(chunk)
			if !r.Done {
				return b
			}

			if includeUsage {
				counts := openai.ToUsage(r)
				chunk.Usage = &counts
				chunk.Choices = []openai.CompleteChunkChoice{}
				b = append(b, event(chunk)...)
			}
			return append(b, "data: [DONE]\n\n"...)
		},
		body: func(r api.ChatResponse) any { return openai.ToCompletion(id, toGenerateResponse(r)) },
	}
}

// messagesFormat returns the format for one response of /v1/messages.
func messagesFormat(id string, req anthropic.MessagesRequest) apiFormat {
	stream := anthropic.NewStreamConverter(id, req.Model, anthropic.EstimateInputTokens(req))
	return apiFormat{
		v1:        true,
		errorBody: anthropicError,
		failure: func(text string) []byte {
			failed := anthropic.NewError(http.StatusOK, text)
			return namedEvent("error", anthropic.StreamErrorEvent{Type: failed.Type, Error: failed.Error})
		},
		tooLongBody: func(e tooLongError) any {
			return anthropicError(http.StatusBadRequest, anthropic.PromptTooLongMessage(e.tokens, e.context))
		},
		record: func(r api.ChatResponse) (b []byte) {
			for _, e := range stream.Process(r) {
				b = append(b, namedEvent(e.Event, e.Data)...)
			}
			return b
		},
		body: func(r api.ChatResponse) any { return anthropic.ToMessagesResponse(id, r) },
	}
}

// responsesFormat returns the format for one response of /v1/responses, whose IDs end in the number n.
func responsesFormat(n uint64, req openai.ResponsesRequest) apiFormat {
	id := fmt.Sprint("resp_", n)
	itemID := fmt.Sprint("msg_", n)
	stream := openai.NewResponsesStreamConverter(id, itemID, req.Model, req)

	return apiFormat{
		v1:        true,
		errorBody: openaiError,
		failure: func(text string) (b []byte) {
			for _, e := range stream.ResponseFailed(map[string]any{"error": openai.ResponsesError{Code: "server_error", Message: text}}) {
				b = append(b, namedEvent(e.Event, e.Data)...)
			}
			return b
		},
		tooLongBody: func(e tooLongError) any {
			refusal := openai.NewError(http.StatusBadRequest, e.Error())
			refusal.Error.Code = new(openai.ContextLengthExceededCode)
			return refusal
		},
		record: func(r api.ChatResponse) (b []byte) {
			for _, e := range stream.Process(r) {
				b = append(b, namedEvent(e.Event, e.Data)...)
			}
			return b
		},
		body: func(r api.ChatResponse) any {
			whole := openai.ToResponse(req.Model, id, itemID, r, req)
			now := time.Now().Unix()
			whole.CompletedAt = &now
			return whole
		},
	}
}
