package enginetest

import (
	"encoding/json"
	"fmt"
	"net/http"

	"github.com/ollama/ollama/anthropic"
	"github.com/ollama/ollama/api"
	"github.com/ollama/ollama/openai"
)

// convert takes the results of one of Ollama's converters, which translate a request of /v1 to /api/chat or /api/generate, and
// returns them as a request. If the converter has failed, it sends the error and returns false.
func (ex *exchange) convert(from any, err error) (*request, bool) {
	var req request
	if err == nil {
		err = json.Unmarshal(marshal(from), &req)
	}
	if err != nil {
		ex.fail(http.StatusBadRequest, err.Error())
	}
	return &req, err == nil
}

func (s *Server) v1Chat(ex *exchange) {
	var req struct {
		openai.ChatCompletionRequest
		Continue bool `json:"continue_final_message"`
	}
	if !ex.decode(&req) {
		return
	}

	id := fmt.Sprint("chatcmpl-", s.ids.Add(1))
	ex.format = chatCompletionsFormat(id, s.cfg.Kind, req.StreamOptions)
	if s.cfg.StreamsCalls {
		ex.format = streamingCalls(ex.format, id)
	}

	if chat, ok := ex.convert(openai.FromChatRequest(req.ChatCompletionRequest)); ok {
		// Like vLLM, KindOpenAI continues a last message of the assistant only if it is asked to.
		chat.closed = s.cfg.Kind == KindOpenAI && !req.Continue
		s.servePrompt(ex, chat)
	}
}

func (s *Server) v1Completions(ex *exchange) {
	var req openai.CompletionRequest
	if !ex.decode(&req) {
		return
	}

	ex.format = completionsFormat(fmt.Sprint("cmpl-", s.ids.Add(1)), req.StreamOptions)
	if generate, ok := ex.convert(openai.FromCompleteRequest(req)); ok {
		// Only Ollama puts the prompt of this route into the chat template.
		generate.Raw = s.cfg.Kind != KindOllama
		s.servePrompt(ex, generate)
	}
}

func (s *Server) v1Messages(ex *exchange) {
	var req anthropic.MessagesRequest
	ex.format.errorBody = anthropicError
	if !ex.decode(&req) {
		return
	}

	ex.format = messagesFormat(fmt.Sprintf("msg_%024x", s.ids.Add(1)), req)
	if chat, ok := ex.convert(anthropic.FromMessagesRequest(req)); ok {
		s.serveAgent(ex, chat)
	}
}

func (s *Server) v1Responses(ex *exchange) {
	var req openai.ResponsesRequest
	if !ex.decode(&req) {
		return
	}

	ex.format = responsesFormat(s.ids.Add(1), req)
	if chat, ok := ex.convert(openai.FromResponsesRequest(req)); ok {
		// Unlike /api/chat, this route does not stream by default.
		streams := req.Stream != nil && *req.Stream
		chat.Stream = &streams
		s.serveAgent(ex, chat)
	}
}

// serveAgent answers a request of /v1/messages or /v1/responses, which forbid truncation from Ollama 0.41 on.
func (s *Server) serveAgent(ex *exchange, chat *request) {
	if !s.isCurrentOllama() {
		chat.Truncate = nil
		chat.Shift = nil
	}
	s.servePrompt(ex, chat)
}

func (s *Server) v1Model(ex *exchange) {
	name := ex.r.PathValue("model")
	if m, ok := ex.findModel(name); ok {
		ex.sendJSON(openai.ToModel(api.ShowResponse{ModifiedAt: m.modified}, name))
	}
}
