package enginetest

import (
	"encoding/json"
	"fmt"
	"net/http"

	"github.com/ollama/ollama/anthropic"
	"github.com/ollama/ollama/api"
	"github.com/ollama/ollama/openai"
)

// convert returns a request that Ollama's own converters have translated to /api/chat or /api/generate. If they have
// failed, it sends the error.
func (a *response) convert(from any, err error) (*request, bool) {
	var req request
	if err == nil {
		err = json.Unmarshal(marshal(from), &req)
	}
	if err != nil {
		a.fail(http.StatusBadRequest, err.Error())
	}
	return &req, err == nil
}

func (s *Server) v1Chat(a *response) {
	var req struct {
		openai.ChatCompletionRequest
		Continue bool `json:"continue_final_message"`
	}
	if !a.decode(&req) {
		return
	}
	id := fmt.Sprint("chatcmpl-", s.ids.Add(1))
	a.form = chatCompletionsForm(id, s.cfg.Kind, req.StreamOptions)
	if s.cfg.StreamsCalls {
		a.form = streamingCalls(a.form, id)
	}
	if chat, ok := a.convert(openai.FromChatRequest(req.ChatCompletionRequest)); ok {
		chat.closed = s.cfg.Kind == KindOpenAI && !req.Continue
		s.prompt(a, chat)
	}
}

func (s *Server) v1Completions(a *response) {
	var req openai.CompletionRequest
	if !a.decode(&req) {
		return
	}
	a.form = completionsForm(fmt.Sprint("cmpl-", s.ids.Add(1)), req.StreamOptions)
	if generate, ok := a.convert(openai.FromCompleteRequest(req)); ok {
		generate.Raw = s.cfg.Kind != KindOllama
		s.prompt(a, generate)
	}
}

func (s *Server) v1Messages(a *response) {
	var req anthropic.MessagesRequest
	a.form.problem = anthropicProblem
	if !a.decode(&req) {
		return
	}
	a.form = messagesForm(fmt.Sprintf("msg_%024x", s.ids.Add(1)), req)
	if chat, ok := a.convert(anthropic.FromMessagesRequest(req)); ok {
		s.prompt(a, chat)
	}
}

func (s *Server) v1Responses(a *response) {
	var req openai.ResponsesRequest
	if !a.decode(&req) {
		return
	}
	a.form = responsesForm(s.ids.Add(1), req)
	if chat, ok := a.convert(openai.FromResponsesRequest(req)); ok {
		chat.Stream = new(req.Stream != nil && *req.Stream)
		s.prompt(a, chat)
	}
}

func (s *Server) v1Model(a *response) {
	name := a.r.PathValue("model")
	if m, ok := a.model(name); ok {
		a.json(openai.ToModel(api.ShowResponse{ModifiedAt: m.modified}, name))
	}
}
