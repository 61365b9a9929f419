package enginetest

import (
	"cmp"
	"fmt"
	"net/http"
	"slices"
	"strings"

	"github.com/ollama/ollama/api"
)

// These are the least windows, in tokens, for which a model spills from the GPU.
const (
	leastContext          = 4096
	leastContextWithTools = 16384
)

// contextLength returns the context length that a request asks for. If isFitted, that is only the
// least, and a load takes the largest window that fits.
func (s *Server) contextLength(m Model, req *request) (tokens int, isFitted bool) {
	tokens = cmp.Or(max(int(req.Options.NumCtx), 0), s.ownersContext(m))
	if tokens == 0 {
		tokens = leastContext
		isFitted = s.cfg.GPU != nil && s.isCurrentOllama()
	}
	if isFitted && len(req.Tools) > 0 {
		tokens = leastContextWithTools
	}
	return min(tokens, m.ContextLength), isFitted
}

// ownersContext returns the context length that the Modelfile or the environment names, or 0.
func (s *Server) ownersContext(m Model) int {
	return cmp.Or(m.NumCtx, int(s.newContext.Load()), s.cfg.Context)
}

// SetContext replaces Config.Context, as a new OLLAMA_CONTEXT_LENGTH does.
func (s *Server) SetContext(tokens int) { s.newContext.Store(int64(tokens)) }

// tooLongError refuses a prompt that must not be truncated.
type tooLongError struct {
	tokens, context int
	keepsContext    bool // the request forbids a context shift, so Ollama refuses it before llama.cpp can
}

func (e tooLongError) Error() string {
	if e.keepsContext {
		return "the prompt is longer than the context length currently available to the model; shorten the prompt, " +
			"adjust the context length in settings, or use a model with a longer context length"
	}
	return fmt.Sprintf("request (%d tokens) exceeds the available context size (%d tokens), try increasing it", e.tokens, e.context)
}

// refuse responds with the error in the wording of the request's route.
func (ex *exchange) refuse(e tooLongError) {
	if ex.format.tooLongBody != nil && ex.server.isCurrentOllama() {
		ex.send(http.StatusBadRequest, ex.format.tooLongBody(e))
		return
	}
	ex.fail(http.StatusBadRequest, e.Error())
}

// fitPrompt returns the part of a prompt that fits into a window of so many tokens.
func (s *Server) fitPrompt(m Model, req *request, text string, context int) (string, error) {
	if !s.cfg.Truncates || countTokens(text) < context {
		return text, nil
	}
	if s.cfg.Kind != KindOllama || isOff(req.Truncate) {
		return "", tooLongError{tokens: countTokens(text), context: context, keepsContext: isOff(req.Shift)}
	}

	// Ollama first drops the oldest messages. If the rest is still too long, it keeps only the end, which fills half of the context.
	s.count.truncated.Add(1)
	text = s.dropMessages(m, req, text, context)
	if n := countTokens(text); n >= context {
		for range n - context/2 {
			text = text[strings.IndexAny(text, " \n")+1:]
		}
	}
	return text, nil
}

// isOff reports whether a request's optional field is set to false.
func isOff(field *bool) bool { return field != nil && !*field }

// dropMessages returns the prompt without the oldest messages that do not fit. The system messages
// and the last one stay.
func (s *Server) dropMessages(m Model, req *request, text string, context int) string {
	for countTokens(text) >= context {
		i := slices.IndexFunc(req.Messages, func(msg api.Message) bool { return msg.Role != "system" })
		if i < 0 || i == len(req.Messages)-1 {
			break
		}
		req.Messages = slices.Delete(req.Messages, i, i+1)
		text = s.render(m, req)
	}
	return text
}

// checkEmbedding returns an error if a text is too long and must not be truncated, or if the model does not embed.
func (s *Server) checkEmbedding(m Model, req *api.EmbedRequest, texts []any, context int) error {
	if !s.cfg.Truncates || req.Input == nil {
		return nil
	}

	tooLong := slices.ContainsFunc(texts, func(text any) bool { return countTokens(fmt.Sprint(text)) > context })
	if tooLong && isOff(req.Truncate) {
		return api.StatusError{StatusCode: http.StatusBadRequest, ErrorMessage: "the input length exceeds the context length"}
	}
	if !m.Embedding {
		const message = "This server does not support embeddings. Start it with `--embeddings`"
		return api.StatusError{StatusCode: http.StatusNotImplemented, ErrorMessage: message}
	}

	if tooLong {
		s.count.truncated.Add(1)
	}
	return nil
}
