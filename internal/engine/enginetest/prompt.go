package enginetest

import (
	"fmt"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/ollama/ollama/api"
)

// request is the body of /api/chat and of /api/generate. The requests of other routes are converted to it.
type request struct {
	api.GenerateRequest
	Options   options       `json:"options"`
	Messages  []api.Message `json:"messages"`
	Tools     api.Tools     `json:"tools"`
	CountOnly bool          `json:"_count_only"`

	closed bool // a last message of the assistant is not to be continued
}

// options are those of Ollama's options that the fake engine honours.
type options struct {
	NumPredict  *float64 `json:"num_predict"`
	NumCtx      float64  `json:"num_ctx"`
	NumBatch    float64  `json:"num_batch"` // another value reloads the model
	Stop        []string `json:"stop"`
	Temperature *float64 `json:"temperature"`
	Seed        *float64 `json:"seed"`
}

func (s *Server) apiChat(ex *exchange) {
	var req request
	if !ex.decode(&req) {
		return
	}

	if req.CountOnly && s.isCurrentOllama() {
		s.countOnly(ex, &req)
		return
	}
	s.servePrompt(ex, &req)
}

func (s *Server) apiGenerate(ex *exchange) {
	ex.format = generateFormat
	var req request
	if ex.decode(&req) {
		s.servePrompt(ex, &req)
	}
}

func (req *request) countImages() int {
	n := len(req.Images)
	for _, msg := range req.Messages {
		n += len(msg.Images)
	}
	return n
}

// countOnly responds with the prompt's tokens and the loaded window. It loads the model, but takes no
// slot. A prompt with images is not counted.
func (s *Server) countOnly(ex *exchange, req *request) {
	if !strings.HasSuffix(strings.ToLower(req.Model), ":local") || len(req.Messages) == 0 {
		ex.fail(http.StatusBadRequest, "token counts require messages and an explicit local model")
		return
	}
	m, ok := ex.findModel(req.Model)
	if !ok {
		return
	}

	s.count.counts.Add(1)
	req.DebugRenderOnly = true
	l, err := s.load(ex, m.Model, req)
	if err != nil {
		s.finish(ex, err)
		return
	}
	s.memory.release(l)

	info := &api.DebugInfo{ImageCount: req.countImages()}
	if info.ImageCount == 0 {
		info.PromptLimit = &api.PromptLimit{PromptTokens: countTokens(s.render(m.Model, req)), ContextLength: l.window}
	}
	ex.sendJSON(api.ChatResponse{DebugInfo: info})
}

// servePrompt answers a request that generates, or one without a prompt, which loads or unloads the model.
func (s *Server) servePrompt(ex *exchange, req *request) {
	m, ok := ex.findModel(req.Model)
	if !ok {
		return
	}
	if req.Prompt == "" && len(req.Messages) == 0 {
		s.finish(ex, s.loadOnly(ex, m.Model, req))
		return
	}

	text := req.Prompt
	if !req.Raw && req.Template != emptyTemplate {
		text = s.render(m.Model, req)
	} else if m.BOS {
		// The tokenizer adds this token even without a template.
		text = beginOfText + text
	}
	if req.DebugRenderOnly {
		s.finish(ex, s.renderOnly(ex, m.Model, req, text))
		return
	}

	if m.Thinking {
		text = wordAfterThinking.ReplaceAllString(text, thinkClose+" $1")
	}
	s.finish(ex, s.generate(ex, m.Model, req, text))
}

// renderOnly responds with the rendered prompt instead of generating. With a GPU it behaves like Ollama, which loads the model
// for this and drops the messages that do not fit.
func (s *Server) renderOnly(ex *exchange, m Model, req *request, text string) error {
	// As in Ollama, the request's keep_alive replaces the model's.
	context, _ := s.contextLength(m, req)
	if s.cfg.GPU != nil || s.memory.isLoaded(m, context) {
		l, err := s.load(ex, m, req)
		if err != nil {
			return err
		}
		s.memory.release(l)
		context = l.window
	}

	if s.cfg.GPU != nil && !isOff(req.Truncate) {
		text = s.dropMessages(m, req, text, context)
	}
	info := &api.DebugInfo{RenderedTemplate: text, ImageCount: strings.Count(text, imageMark)}
	ex.sendJSON(ex.format.body(api.ChatResponse{Model: req.Model, CreatedAt: time.Now().UTC(), DebugInfo: info}))
	return nil
}

// loadOnly loads the model, or unloads it if the request's keep_alive is 0.
func (s *Server) loadOnly(ex *exchange, m Model, req *request) error {
	reason := "load"
	if req.KeepAlive != nil && req.KeepAlive.Duration == 0 {
		reason = "unload"
		s.memory.unload(m)
	} else {
		// An Ollama at capacity refuses a request before it loads the model.
		if s.hasFault(FaultBusy) {
			if err := ex.applyFault(); err != nil {
				return err
			}
		}

		l, err := s.load(ex, m, req)
		if err != nil {
			return err
		}
		s.memory.release(l)
	}

	return ex.sendWhole(ex.format.body(api.ChatResponse{
		Model:      req.Model,
		CreatedAt:  time.Now().UTC(),
		Message:    api.Message{Role: "assistant"},
		Done:       true,
		DoneReason: reason,
	}))
}

// The special tokens of the chat template. The model's output follows directly after turnAssistant.
const (
	turnAssistant = "<|assistant|>"
	turnEnd       = "<|end|>"
	beginOfText   = "<|begin|>"
	thinkOpen     = "<think>"
	thinkClose    = "</think>"
	imageMark     = "[img-"
)

// wordAfterThinking matches the end of the thinking if a word follows without a space. Ollama's parsers drop that space from a
// response, so it is put back into a prompt, and the model continues from the text that it has really generated.
var wordAfterThinking = regexp.MustCompile(thinkClose + `([^ {])`)

// emptyTemplate passes the prompt through unchanged. The server ignores any other template in a request.
const emptyTemplate = "{{ .Prompt }}"

// render makes a prompt with the model's template. An earlier response appears exactly as it was generated, so a longer conversation
// begins with the text of the shorter one.
func (s *Server) render(m Model, req *request) string {
	messages := req.Messages
	if req.Prompt != "" {
		if req.System != "" {
			messages = append(messages, api.Message{Role: "system", Content: req.System})
		}
		messages = append(messages, api.Message{Role: "user", Content: req.Prompt + req.Suffix, Images: req.Images})
	}

	var b strings.Builder
	if m.BOS {
		b.WriteString(beginOfText)
	}
	if len(req.Tools) > 0 {
		b.WriteString(req.Tools.String() + "\n")
	}

	images := 0
	for i, msg := range messages {
		if s.cfg.MarksImages {
			for range msg.Images {
				fmt.Fprintf(&b, "%s%d]", imageMark, images)
				images++
			}
		}
		if msg.Role != "assistant" {
			b.WriteString("<|" + msg.Role + "|>\n" + msg.Content + "\n")
			continue
		}

		b.WriteString(turnAssistant)
		isEarlier := slices.ContainsFunc(messages[i:], func(later api.Message) bool { return later.Role == "user" })
		if msg.Thinking != "" && (!m.DropsThinking || !isEarlier) {
			b.WriteString(thinkOpen + msg.Thinking + thinkClose)
		}
		b.WriteString(msg.Content)

		// If the last message is the assistant's, it normally stays open, so that the model continues it.
		if i == len(messages)-1 && !s.cfg.ClosesAssistant && !req.closed {
			return b.String()
		}
		if s.cfg.ClosesAssistant {
			b.WriteString(turnEnd)
		}
		b.WriteString("\n")
	}

	b.WriteString(turnAssistant)
	return b.String()
}
