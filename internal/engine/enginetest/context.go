package enginetest

import (
	"cmp"
	"fmt"
	"net/http"
	"slices"
	"strings"

	"github.com/ollama/ollama/api"
)

// contextLength returns the context length that a request gets.
func (s *Server) contextLength(m Model, req *request) int {
	if req.Options.NumCtx >= 1 {
		return min(int(req.Options.NumCtx), m.ContextLength)
	}
	return min(cmp.Or(m.NumCtx, int(s.newContext.Load()), s.cfg.Context), m.ContextLength)
}

// SetContext replaces Config.Context, as a new OLLAMA_CONTEXT_LENGTH does.
func (s *Server) SetContext(tokens int) { s.newContext.Store(int64(tokens)) }

// fitPrompt returns the part of a prompt that fits into the context. If the prompt is too long and must not be truncated, it sends
// an error and returns false.
func (s *Server) fitPrompt(ex *exchange, m Model, req *request, text string) (string, bool) {
	context := s.contextLength(m, req)
	if !s.cfg.Truncates || countTokens(text) < context {
		return text, true
	}

	if s.cfg.Kind != KindOllama || forbidsTruncation(req.Truncate) {
		// A real engine has to load the model before it can count the tokens.
		if l, err := s.load(ex, m, req); err == nil {
			s.memory.release(l)
		}
		ex.fail(http.StatusBadRequest,
			fmt.Sprintf("request (%d tokens) exceeds the available context size (%d tokens)", countTokens(text), context))
		return "", false
	}

	// Ollama first drops the oldest messages. If the rest is still too long, it keeps only the end, which fills half of the context.
	s.count.truncated.Add(1)
	text = s.dropMessages(m, req, text)
	if n := countTokens(text); n >= context {
		for range n - context/2 {
			text = text[strings.IndexAny(text, " \n")+1:]
		}
	}
	return text, true
}

// forbidsTruncation reports whether a request's field "truncate" is set to false.
func forbidsTruncation(truncate *bool) bool { return truncate != nil && !*truncate }

// dropMessages returns the prompt without the oldest messages that do not fit.
func (s *Server) dropMessages(m Model, req *request, text string) string {
	for len(req.Messages) > 1 && countTokens(text) >= s.contextLength(m, req) {
		req.Messages = req.Messages[1:]
		text = s.render(m, req)
	}
	return text
}

// refusesToEmbed sends an error and returns true if a text is too long and must not be truncated, or if the model does not embed.
func (s *Server) refusesToEmbed(ex *exchange, m Model, req *api.EmbedRequest, texts []any) bool {
	if !s.cfg.Truncates || req.Input == nil {
		return false
	}

	context := s.contextLength(m, &request{})
	tooLong := slices.ContainsFunc(texts, func(text any) bool { return countTokens(fmt.Sprint(text)) > context })
	if tooLong && forbidsTruncation(req.Truncate) {
		ex.fail(http.StatusBadRequest, "the input length exceeds the context length")
		return true
	}
	if !m.Embedding {
		ex.fail(http.StatusNotImplemented, "This server does not support embeddings. Start it with `--embeddings`")
		return true
	}

	if tooLong {
		s.count.truncated.Add(1)
	}
	return false
}
