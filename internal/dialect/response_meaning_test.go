package dialect

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/ollama/ollama/anthropic"
	"github.com/ollama/ollama/api"
	"github.com/ollama/ollama/openai"
)

// meaning is what a client understands of a response. Ollama's types decode it, so no code of this package takes part.
type meaning struct {
	Text, Thinking string
	Calls          []meantCall // only those that the client may run
	Reason         string      // stop or length; "" if the response has no end
	Prompt, Output int
	Cached         int
	Logprobs       []string // the tokens
	Error          string
}

type meantCall struct {
	ID, Name  string
	Arguments map[string]any
}

// reply is a response as an engine sends it, or as a client gets it.
type reply struct {
	form   Form
	status int
	stream bool
	body   []byte
	err    error // behind the body
}

var everyForm = []Form{Generate, Chat, ChatCompletions, Completions, Responses, Messages}

func (r reply) response(body io.Reader) *http.Response {
	kind := "application/json"
	if r.stream {
		if kind = "text/event-stream"; r.form.isNDJSON() {
			kind = "application/x-ndjson"
		}
	}
	if r.err != nil {
		body = io.MultiReader(body, failedReader{r.err})
	}
	return &http.Response{StatusCode: cmp.Or(r.status, 200), Header: http.Header{"Content-Type": {kind}}, Body: io.NopCloser(body)}
}

// as translates a reply. Without a status, the result is one of a body that broke off before its first record.
func (r reply) as(to Form, stream bool) reply {
	return r.through(Asked{Form: to, Model: "asked", Stream: stream, Usage: true}, bytes.NewReader(r.body))
}

func (r reply) through(asked Asked, body io.Reader) reply {
	resp := r.response(body)
	if err := asked.TranslateResponse(resp, r.form, time.Now()); err != nil {
		return reply{form: asked.Form, err: err}
	}
	got, err := io.ReadAll(resp.Body)
	return reply{asked.Form, resp.StatusCode, !strings.HasPrefix(resp.Header.Get("Content-Type"), "application/json"), got, err}
}

func decodeAs[T any](t testing.TB, data []byte) (v T) {
	t.Helper()
	if err := json.Unmarshal(data, &v); err != nil {
		t.Fatalf("%s is no %T: %v", data, v, err)
	}
	return v
}

// understanding reads the records of one response.
type understanding struct {
	meaning
	t     testing.TB
	open  map[int]*openai.ToolCall // calls that come in pieces
	order []int
}

func (r reply) understood(t testing.TB) meaning {
	t.Helper()
	u := &understanding{t: t, open: map[int]*openai.ToolCall{}}
	if !r.stream {
		if len(r.body) > 0 {
			u.record(r.form, r.body)
		}
		return u.meaning
	}
	for line := range bytes.Lines(r.body) {
		data, isData := bytes.CutPrefix(line, []byte("data: "))
		if (isData || r.form.isNDJSON()) && !bytes.HasPrefix(data, []byte("[DONE]")) {
			u.record(r.form, data)
		}
	}
	return u.meaning
}

func (u *understanding) record(f Form, data []byte) {
	if u.Error != "" {
		u.t.Fatalf("a record behind an error: %s", data)
	}
	switch f {
	case Generate, Chat:
		u.line(f, data)
	case ChatCompletions, Completions:
		u.chunk(f, data)
	case Messages:
		u.message(data)
	case Responses:
		u.response(data)
	}
}

func (u *understanding) call(id, name, arguments string) {
	u.Calls = append(u.Calls, meantCall{id, name, decodeAs[map[string]any](u.t, []byte(arguments))})
}

func (u *understanding) logprobs(list []api.Logprob) {
	for _, l := range list {
		u.Logprobs = append(u.Logprobs, l.Token)
	}
}

// newer has the members that Ollama 0.33 lacks.
type newer struct {
	Cached int `json:"prompt_eval_cached_count"`
	Usage  struct {
		Read   int `json:"cache_read_input_tokens"`
		Prompt struct {
			Cached int `json:"cached_tokens"`
		} `json:"prompt_tokens_details"`
	}
	Message struct{ Usage json.RawMessage }
}

func (u *understanding) line(f Form, data []byte) {
	if u.Error = decodeAs[struct{ Error string }](u.t, data).Error; u.Error != "" {
		return
	}
	r := decodeAs[api.ChatResponse](u.t, data)
	if f == Generate {
		g := decodeAs[api.GenerateResponse](u.t, data)
		r.Message = api.Message{Content: g.Response, Thinking: g.Thinking, ToolCalls: g.ToolCalls}
	}
	u.Text, u.Thinking = u.Text+r.Message.Content, u.Thinking+r.Message.Thinking
	u.logprobs(r.Logprobs)
	for _, c := range r.Message.ToolCalls {
		u.call(c.ID, c.Function.Name, c.Function.Arguments.String())
	}
	if r.Done {
		u.Reason, u.Prompt, u.Output, u.Cached = r.DoneReason, r.PromptEvalCount, r.EvalCount, decodeAs[newer](u.t, data).Cached
	}
}

func (u *understanding) chunk(f Form, data []byte) {
	if u.Error = decodeAs[struct{ Error struct{ Message string } }](u.t, data).Error.Message; u.Error != "" {
		return
	}
	c := decodeAs[openai.ChatCompletionChunk](u.t, data)
	if c.Usage != nil && c.Usage.TotalTokens > 0 {
		u.Prompt, u.Output, u.Cached = c.Usage.PromptTokens, c.Usage.CompletionTokens, decodeAs[newer](u.t, data).Usage.Prompt.Cached
	}
	if len(c.Choices) == 0 {
		return
	}
	choice := c.Choices[0]
	switch {
	case f == Completions:
		choice.Delta.Content = decodeAs[openai.CompletionChunk](u.t, data).Choices[0].Text
	case c.Object == "chat.completion":
		m := decodeAs[openai.ChatCompletion](u.t, data).Choices[0].Message
		choice.Delta = openai.Delta{Content: m.Content, Reasoning: m.Reasoning, ToolCalls: m.ToolCalls}
		for i := range m.ToolCalls {
			m.ToolCalls[i].Index = i
		}
	}
	type thinking struct {
		Content string `json:"reasoning_content"`
	}
	llama := decodeAs[struct {
		Choices []struct{ Delta, Message thinking }
	}](u.t, data).Choices[0]
	u.Text += str(choice.Delta.Content)
	u.Thinking += choice.Delta.Reasoning + llama.Delta.Content + llama.Message.Content
	if choice.Logprobs != nil {
		u.logprobs(choice.Logprobs.Content)
	}
	// Ollama's type reads empty arguments as "{}", which is wrong for a piece of a call.
	type calls struct {
		ToolCalls []struct{ Function struct{ Arguments string } } `json:"tool_calls"`
	}
	written := decodeAs[struct{ Choices []struct{ Delta calls } }](u.t, data).Choices[0].Delta.ToolCalls
	for i, piece := range written {
		choice.Delta.ToolCalls[i].Function.Arguments = piece.Function.Arguments
	}
	for _, piece := range choice.Delta.ToolCalls {
		if open := u.open[piece.Index]; open != nil {
			open.Function.Arguments += piece.Function.Arguments
		} else {
			u.open[piece.Index], u.order = &piece, append(u.order, piece.Index)
		}
	}
	if choice.FinishReason != nil {
		u.finishChunks(*choice.FinishReason)
	}
}

func (u *understanding) finishChunks(reason string) {
	for _, i := range u.order {
		if c := u.open[i]; reason != "length" || json.Valid([]byte(c.Function.Arguments)) {
			u.call(c.ID, c.Function.Name, c.Function.Arguments)
		}
	}
	u.end(reason, "tool_calls", map[string]string{"tool_calls": "stop"})
}

// end checks that the reason for calls comes with calls, and only with them.
func (u *understanding) end(reason, forCalls string, words map[string]string) {
	u.Reason = cmp.Or(words[reason], reason)
	if u.Reason == "stop" && (reason == forCalls) != (len(u.Calls) > 0) {
		u.t.Errorf("an answer with %d calls ends with %s", len(u.Calls), reason)
	}
}

var anthropicReasons = map[string]string{"end_turn": "stop", "stop_sequence": "stop", "tool_use": "stop", "max_tokens": "length"}

func (u *understanding) message(data []byte) {
	count := func(input, output int, raw []byte) {
		if u.Output = output; input > 0 || decodeAs[newer](u.t, raw).Usage.Read > 0 {
			u.Cached = decodeAs[newer](u.t, raw).Usage.Read
			u.Prompt = input + u.Cached
		}
	}
	switch decodeAs[struct{ Type string }](u.t, data).Type {
	case "error":
		u.Error = decodeAs[anthropic.ErrorResponse](u.t, data).Error.Message
	case "message":
		m := decodeAs[anthropic.MessagesResponse](u.t, data)
		for _, b := range m.Content {
			switch b.Type {
			case "text":
				u.Text += *b.Text
			case "thinking":
				u.Thinking += *b.Thinking
			case "tool_use":
				u.call(b.ID, b.Name, b.Input.String())
			}
		}
		count(m.Usage.InputTokens, m.Usage.OutputTokens, data)
		u.end(m.StopReason, "tool_use", anthropicReasons)
	case "message_start":
		m := decodeAs[anthropic.MessageStartEvent](u.t, data).Message
		count(m.Usage.InputTokens, 0, decodeAs[struct{ Message json.RawMessage }](u.t, data).Message)
	case "content_block_start":
		if e := decodeAs[anthropic.ContentBlockStartEvent](u.t, data); e.ContentBlock.Type == "tool_use" {
			u.open[e.Index] = &openai.ToolCall{ID: e.ContentBlock.ID}
			u.open[e.Index].Function.Name = e.ContentBlock.Name
		}
	case "content_block_delta":
		e := decodeAs[anthropic.ContentBlockDeltaEvent](u.t, data)
		u.Text, u.Thinking = u.Text+e.Delta.Text, u.Thinking+e.Delta.Thinking
		if e.Delta.Type == "input_json_delta" {
			u.open[e.Index].Function.Arguments += e.Delta.PartialJSON
		}
	case "content_block_stop":
		if c := u.open[decodeAs[anthropic.ContentBlockStopEvent](u.t, data).Index]; c != nil {
			u.call(c.ID, c.Function.Name, c.Function.Arguments)
		}
	case "message_delta":
		e := decodeAs[anthropic.MessageDeltaEvent](u.t, data)
		count(e.Usage.InputTokens, e.Usage.OutputTokens, data)
		u.end(e.Delta.StopReason, "tool_use", anthropicReasons)
	}
}

func (u *understanding) response(data []byte) {
	e := decodeAs[struct {
		Type, Object, Delta, Message string
		Error                        struct{ Message string }
		Logprobs                     []api.Logprob
		Item                         openai.ResponsesOutputItem
		Response                     openai.ResponsesResponse
	}](u.t, data)
	switch u.Error = cmp.Or(e.Message, e.Error.Message); {
	case e.Object == "response":
		e.Response = decodeAs[openai.ResponsesResponse](u.t, data)
		for _, it := range e.Response.Output {
			u.item(it)
		}
	case e.Type == "response.failed":
		u.Error = e.Response.Error.Message
	case e.Type == "response.output_text.delta":
		u.Text += e.Delta
		u.logprobs(e.Logprobs)
	case e.Type == "response.reasoning_summary_text.delta", e.Type == "response.reasoning_text.delta":
		u.Thinking += e.Delta
	case e.Type == "response.output_item.done" && e.Item.Type == "function_call":
		u.item(e.Item)
	}
	if r := e.Response; r.Usage != nil {
		u.Prompt, u.Output, u.Cached = r.Usage.InputTokens, r.Usage.OutputTokens, r.Usage.InputTokensDetails.CachedTokens
	}
	if r := e.Response; r.Status == "completed" || r.Status == "incomplete" {
		if u.Reason = "stop"; r.Status == "incomplete" {
			u.Reason = strings.Replace(r.IncompleteDetails.Reason, "max_output_tokens", "length", 1)
		}
	}
}

func (u *understanding) item(it openai.ResponsesOutputItem) {
	if it.Type == "function_call" {
		u.call(it.CallID, it.Name, fmt.Sprint(it.Arguments))
	}
	for _, s := range it.Summary {
		u.Thinking += s.Text
	}
	for _, c := range it.Content {
		if it.Type == "reasoning" {
			u.Thinking += c.Text
			continue
		}
		u.Text += c.Text
		for _, l := range c.Logprobs {
			u.Logprobs = append(u.Logprobs, str(obj(l)["token"]))
		}
	}
}
