package enginetest

import (
	"cmp"
	"fmt"
	"net/http"
	"slices"
	"strings"

	"github.com/ollama/ollama/api"
)

// context returns the context length that a request gets.
func (s *Server) context(m Model, req *request) int {
	if req.Options.NumCtx >= 1 {
		return min(int(req.Options.NumCtx), m.ContextLength)
	}
	return min(cmp.Or(m.NumCtx, s.cfg.Context), m.ContextLength)
}

// fit returns the part of a prompt that the model reads, or refuses the prompt. An Ollama first drops the oldest messages. If the last one
// is still too long, it keeps half a context of its end.
func (s *Server) fit(a *response, m Model, req *request, text string) (string, bool) {
	context := s.context(m, req)
	if !s.cfg.Truncates || tokens(text) < context {
		return text, true
	}
	if s.cfg.Kind != KindOllama || (req.Truncate != nil && !*req.Truncate) {
		if l, err := s.load(a, m, req); err == nil { // only a loaded model can count
			s.memory.release(l, s.keepAlive(req))
		}
		a.fail(http.StatusBadRequest,
			fmt.Sprintf("request (%d tokens) exceeds the available context size (%d tokens)", tokens(text), context))
		return "", false
	}
	s.count.truncated.Add(1)
	text = s.dropMessages(m, req, text)
	if n := tokens(text); n >= context {
		for range n - context/2 {
			text = text[strings.IndexAny(text, " \n")+1:]
		}
	}
	return text, true
}

// dropMessages returns the prompt without the oldest messages that do not fit.
func (s *Server) dropMessages(m Model, req *request, text string) string {
	for len(req.Messages) > 1 && tokens(text) >= s.context(m, req) {
		req.Messages = req.Messages[1:]
		text = s.render(m, req)
	}
	return text
}

// refusesToEmbed answers with an error if a text is too long and must not be truncated, or else if the model does not embed.
func (s *Server) refusesToEmbed(a *response, m Model, req *api.EmbedRequest, texts []any) bool {
	if !s.cfg.Truncates || req.Input == nil {
		return false
	}
	tooLong := slices.ContainsFunc(texts, func(text any) bool { return tokens(fmt.Sprint(text)) > s.context(m, &request{}) })
	switch {
	case tooLong && req.Truncate != nil && !*req.Truncate:
		a.fail(http.StatusBadRequest, "the input length exceeds the context length")
	case !m.Embedding:
		a.fail(http.StatusNotImplemented, "This server does not support embeddings. Start it with `--embeddings`")
	default:
		if tooLong {
			s.count.truncated.Add(1)
		}
		return false
	}
	return true
}
