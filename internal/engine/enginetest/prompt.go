package enginetest

import (
	"fmt"
	"regexp"
	"strings"
	"time"

	"github.com/ollama/ollama/api"
)

// request is the body of /api/chat and of /api/generate. Requests of other routes are made one of them.
type request struct {
	api.GenerateRequest
	Options  options       `json:"options"`
	Messages []api.Message `json:"messages"`
	Tools    api.Tools     `json:"tools"`

	closed bool // a last message of the assistant is not to be continued
}

// options are those that matter here.
type options struct {
	NumPredict  *float64 `json:"num_predict"`
	NumCtx      float64  `json:"num_ctx"`
	Stop        []string `json:"stop"`
	Temperature float64  `json:"temperature"`
	Seed        *float64 `json:"seed"`
}

func (s *Server) apiChat(a *response) {
	var req request
	if a.decode(&req) {
		s.prompt(a, &req)
	}
}

func (s *Server) apiGenerate(a *response) {
	a.form = generateForm
	s.apiChat(a)
}

// prompt answers a request that generates, or one without a prompt, which loads or unloads the model.
func (s *Server) prompt(a *response, req *request) {
	m, ok := a.model(req.Model)
	if !ok {
		return
	}
	if req.Prompt == "" && len(req.Messages) == 0 {
		s.finish(a, s.loadOnly(a, m.Model, req))
		return
	}
	text := req.Prompt
	if !req.Raw && req.Template != emptyTemplate {
		text = s.render(m.Model, req)
	} else if m.BOS {
		text = beginOfText + text // the tokenizer's
	}
	if req.DebugRenderOnly {
		s.finish(a, s.renderOnly(a, m.Model, req, text))
		return
	}
	if m.Thinking {
		text = wordAfterThinking.ReplaceAllString(text, thinkClose+" $1")
	}
	if text, ok = s.fit(a, m.Model, req, text); ok {
		s.finish(a, s.generate(a, m.Model, req, text))
	}
}

func (s *Server) renderOnly(a *response, m Model, req *request, text string) (err error) {
	l := s.memory.ready(m, s.context(m, req))
	if l == nil && s.cfg.GPU != nil {
		l, err = s.load(a, m, req)
	}
	if err != nil {
		return err
	}
	if l != nil { // as in Ollama, its keep_alive replaces the model's
		s.memory.release(l, s.keepAlive(req))
	}
	if s.cfg.GPU != nil && (req.Truncate == nil || *req.Truncate) {
		text = s.dropMessages(m, req, text)
	}
	info := &api.DebugInfo{RenderedTemplate: text, ImageCount: strings.Count(text, imageMark)}
	a.json(a.form.body(api.ChatResponse{Model: req.Model, CreatedAt: time.Now().UTC(), DebugInfo: info}))
	return nil
}

func (s *Server) loadOnly(a *response, m Model, req *request) error {
	reason := "load"
	if req.KeepAlive != nil && req.KeepAlive.Duration == 0 {
		reason = "unload"
		s.memory.unload(m, s.cfg.UnloadsReplaced)
	} else {
		l, err := s.load(a, m, req)
		if err != nil {
			return err
		}
		s.memory.release(l, s.keepAlive(req))
	}
	return a.whole(a.form.body(api.ChatResponse{
		Model:      req.Model,
		CreatedAt:  time.Now().UTC(),
		Message:    api.Message{Role: "assistant"},
		Done:       true,
		DoneReason: reason,
	}))
}

// The marks of the template. What the model says follows directly on turnAssistant.
const (
	turnAssistant = "<|assistant|>"
	turnEnd       = "<|end|>"
	beginOfText   = "<|begin|>"
	thinkOpen     = "<think>"
	thinkClose    = "</think>"
	imageMark     = "[img-"
)

// wordAfterThinking finds a first word whose space a parser has dropped, as Ollama's do. The model goes on as if the space were there.
var wordAfterThinking = regexp.MustCompile(thinkClose + `([^ {])`)

// emptyTemplate is the only template of a request that the server applies.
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
		if msg.Thinking != "" {
			b.WriteString(thinkOpen + msg.Thinking + thinkClose)
		}
		b.WriteString(msg.Content)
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
