package enginetest

import (
	"bytes"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"time"

	"github.com/ollama/ollama/api"
)

// infer waits for a slot, loads the model and prefills the text. Then it calls response, which may add to the text that the slot remembers.
func (s *Server) infer(a *response, m Model, req *request, text string, response func(*slot, api.Metrics) error) error {
	began := time.Now()
	sl, err := s.slots.take(a.r.Context(), m.Digest, text)
	if err != nil {
		return err
	}
	defer s.slots.give(sl)
	if err := a.gate(); err != nil {
		return err
	}
	loading := time.Now()
	l, err := s.load(a, m, req)
	if err != nil {
		return err
	}
	defer s.memory.release(l, s.keepAlive(req))
	reading := time.Now()
	if s.cfg.Kept > 0 {
		sl.recall(m.Digest, text, s.cfg.Kept)
	}
	prompt, fresh := tokens(text), sl.read(m.Digest, text)
	if l.cache != nil {
		var id int
		id, fresh = l.cache.begin(text)
		defer func() { l.cache.set(id, sl.text) }()
	}
	sl.cached = prompt - fresh
	s.count.promptTokens.Add(int64(prompt))
	s.count.prefilledTokens.Add(int64(fresh))
	if s.cfg.Prefill > 0 {
		if err := a.sleep(time.Duration(float64(fresh) / s.cfg.Prefill * float64(time.Second))); err != nil {
			// Like llama-server, the slot keeps only the part that it has processed.
			unprocessed := max(fresh-int(time.Since(reading).Seconds()*s.cfg.Prefill), 0)
			sl.text = sl.text[:max(len(text)-len(text)*unprocessed/max(prompt, 1), 0)]
			return err
		}
	}
	return response(sl, api.Metrics{
		PromptEvalCount:    prompt,
		LoadDuration:       reading.Sub(loading),
		PromptEvalDuration: time.Since(reading),
		TotalDuration:      time.Since(began),
	})
}

// load brings the model into memory, with the context that the request asks for, unless it is there.
func (s *Server) load(a *response, m Model, req *request) (*loaded, error) {
	return s.memory.use(a.r.Context(), m, s.context(m, req), func(replaces int) error {
		s.count.loads.Add(1)
		if s.hasFault(FaultRepeatUntilLoad) {
			s.SetFault(Fault{})
		}
		s.memory.note(Load{time.Now(), m.Name, s.context(m, req), replaces, a.r.Header.Get("X-Request-Id"), req.DebugRenderOnly})
		if s.cfg.Loads > 0 && s.context(m, req) > s.cfg.Loads {
			return errNoMemory
		}
		return a.sleep(s.cfg.LoadTime)
	})
}

var errNoMemory = errors.New("llama-server process has terminated: out of memory")

// finish handles the error that a response ended with.
func (s *Server) finish(a *response, err error) {
	switch {
	case err == nil, errors.Is(err, errSpoilt):
	case errors.Is(err, errNoMemory):
		a.fail(http.StatusInternalServerError, err.Error())
	case errors.Is(err, errQueueFull):
		a.fail(http.StatusServiceUnavailable, err.Error())
	default: // the client has left
		s.count.cancelled.Add(1)
	}
}

// withCached adds the count of cached tokens to the last record of Ollama's routes.
func (s *Server) withCached(record []byte, sl *slot) []byte {
	const count = `"prompt_eval_count":`
	if s.cfg.Kept == 0 {
		return record
	}
	return bytes.Replace(record, []byte(count), fmt.Appendf(nil, `"prompt_eval_cached_count":%d,%s`, sl.cached, count), 1)
}

// generate answers with what the model says after the text.
func (s *Server) generate(a *response, m Model, req *request, text string) error {
	return s.infer(a, m, req, text, func(sl *slot, took api.Metrics) error {
		began := time.Now()
		streams := req.Stream == nil || *req.Stream
		sp := s.newSpeech(m, req, text)
		message, err := a.speak(sp, sl, req, streams)
		if err != nil {
			return err
		}
		took.EvalCount, took.EvalDuration = sp.spoken, time.Since(began)
		took.TotalDuration += took.EvalDuration
		resp := api.ChatResponse{
			Model:      req.Model,
			CreatedAt:  time.Now().UTC(),
			Message:    message,
			Done:       true,
			DoneReason: sp.reason,
			Metrics:    took,
		}
		if sp.same != "" && sp.spoken == mostEqual { // an Ollama gives up: it tells neither a reason nor counts
			if streams {
				return nil
			}
			resp.Done, resp.DoneReason, resp.Metrics = false, "", api.Metrics{}
		}
		body := a.form.body(resp)
		var last []byte
		if generated, isGenerate := body.(api.GenerateResponse); isGenerate && s.cfg.ReturnsContext && !req.Raw {
			generated.Context = contextOf(string(sl.text))
			body = generated
			last = append(marshal(generated), '\n')
		}
		if !streams {
			return a.whole(body)
		}
		if last == nil {
			last = a.form.record(resp)
		}
		last = s.withCached(last, sl)
		if err := a.record(last); err != nil {
			return err
		}
		if f := a.fault(); f != nil && f.Kind == FaultTwice {
			s.count.faulted.Add(1)
			return a.write(last)
		}
		return nil
	})
}

// contextOf stands in for a tokenizer.
func contextOf(text string) (context []int) {
	for word := range strings.FieldsSeq(text) {
		context = append(context, len(word))
	}
	return context
}

// speak generates the tokens of a response. If the response is streamed, speak sends them, else it returns the whole message.
func (a *response) speak(sp *speech, sl *slot, req *request, streams bool) (api.Message, error) {
	var content, thinking strings.Builder
	whole := api.Message{Role: "assistant"}
	held := "" // text that waits for the next record
	for wait := a.s.cfg.FirstToken; sp.spoken < sp.limit; wait = a.s.cfg.TokenGap {
		if f := a.fault(); f != nil && f.Kind == FaultSlow {
			wait += f.Delay
		}
		if err := a.sleep(wait); err != nil {
			return whole, err
		}
		said, text := sp.next()
		sl.text = append(sl.text, text...)
		if stop(&said.Content, req.Options.Stop) {
			sp.limit, sp.reason = sp.spoken, "stop"
		}
		said.Content, held = held+said.Content, ""
		if sp.spoken%max(a.s.cfg.PerRecord, 1) != 0 && sp.spoken < sp.limit {
			said.Content, held = "", said.Content
		}
		if !streams {
			content.WriteString(said.Content)
			thinking.WriteString(said.Thinking)
			whole.ToolCalls = append(whole.ToolCalls, said.ToolCalls...)
		} else if said.Content+said.Thinking != "" || said.ToolCalls != nil {
			if err := a.say(api.ChatResponse{Model: req.Model, CreatedAt: time.Now().UTC(), Message: said}); err != nil {
				return whole, err
			}
		}
	}
	whole.Content, whole.Thinking = content.String(), thinking.String()
	return whole, nil
}

// say sends one token of a stream. The pieces of a streamed tool call take the time of a token each.
func (a *response) say(r api.ChatResponse) error {
	if r.Message.ToolCalls == nil || a.form.pieces == nil {
		return a.record(a.form.record(r))
	}
	for _, piece := range a.form.pieces(r) {
		if err := a.record(piece); err != nil {
			return err
		}
		if err := a.sleep(a.s.cfg.TokenGap); err != nil {
			return err
		}
	}
	return nil
}

// stop cuts a token before the first stop sequence in it. It misses a stop sequence that spans two tokens.
func stop(text *string, sequences []string) (stopped bool) {
	for _, seq := range sequences {
		if before, _, ok := strings.Cut(*text, seq); ok && seq != "" {
			*text, stopped = before, true
		}
	}
	return stopped
}
