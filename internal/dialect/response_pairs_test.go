package dialect

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/ollama/ollama/anthropic"
	"github.com/ollama/ollama/api"
	"github.com/ollama/ollama/openai"
)

func marshalled(v any) []byte {
	data, err := json.Marshal(v)
	if err != nil {
		panic(err)
	}
	return data
}

// turns returns the records in which an Ollama's runner would give a response.
func (m meaning) turns(stream bool) (all []api.ChatResponse) {
	whole := api.Message{Content: m.Text, Thinking: m.Thinking}
	for i, c := range m.Calls {
		call := api.ToolCall{ID: c.ID, Function: api.ToolCallFunction{Index: i, Name: c.Name}}
		_ = json.Unmarshal(marshalled(c.Arguments), &call.Function.Arguments)
		whole.ToolCalls = append(whole.ToolCalls, call)
	}
	add := func(message api.Message) {
		message.Role = "assistant"
		all = append(all, api.ChatResponse{Model: "engine's", CreatedAt: time.Unix(1, 0), Message: message})
	}
	if stream {
		for word := range strings.SplitAfterSeq(m.Thinking, " ") {
			add(api.Message{Thinking: word})
		}
		for word := range strings.SplitAfterSeq(m.Text, " ") {
			add(api.Message{Content: word})
		}
		for _, call := range whole.ToolCalls {
			add(api.Message{ToolCalls: []api.ToolCall{call}})
		}
		whole = api.Message{}
	}
	if m.Error == "" {
		add(whole)
		last := &all[len(all)-1]
		last.Done, last.DoneReason, last.PromptEvalCount, last.EvalCount = true, m.Reason, m.Prompt, m.Output
	}
	return all
}

// fromOllama writes a response with Ollama's own converters.
func (m meaning) fromOllama(f Form, stream bool) reply {
	r := reply{form: f, stream: stream}
	write := func(event string, v any) {
		switch {
		case !stream || f.isNDJSON():
			r.body = fmt.Appendf(r.body, "%s\n", marshalled(v))
		case event == "":
			r.body = fmt.Appendf(r.body, "data: %s\n\n", marshalled(v))
		default:
			r.body = fmt.Appendf(r.body, "event: %s\ndata: %s\n\n", event, marshalled(v))
		}
	}
	events := anthropic.NewStreamConverter("msg_1", "engine's", 0)
	items := openai.NewResponsesStreamConverter("resp_1", "msg_1", "engine's", openai.ResponsesRequest{})
	for i, c := range m.turns(stream) {
		g := api.GenerateResponse{
			Model: c.Model, Response: c.Message.Content, Thinking: c.Message.Thinking, ToolCalls: c.Message.ToolCalls,
			Done: c.Done, DoneReason: c.DoneReason, Metrics: c.Metrics,
		}
		switch {
		case f == Generate:
			write("", g)
		case f == Chat:
			write("", c)
		case f == Completions && (c.Done || !stream):
			write("", openai.ToCompletion("cmpl-1", g))
		case f == Completions:
			write("", openai.ToCompleteChunk("cmpl-1", g))
		case f == ChatCompletions && !stream:
			write("", openai.ToChatCompletion("chatcmpl-1", c))
		case f == ChatCompletions && c.Done:
			usage := openai.ToUsage(c)
			write("", openai.FinishChunk("chatcmpl-1", c, len(m.Calls) > 0))
			write("", openai.ChatCompletionChunk{Model: c.Model, Choices: []openai.ChunkChoice{}, Usage: &usage})
		case f == ChatCompletions:
			write("", openai.ToStreamChunks("chatcmpl-1", c, i == 0)[0])
		case f == Messages && !stream:
			write("", anthropic.ToMessagesResponse("msg_1", c))
		case f == Messages:
			for _, e := range events.Process(c) {
				write(e.Event, e.Data)
			}
		case !stream:
			write("", openai.ToResponse(c.Model, "resp_1", "msg_1", c, openai.ResponsesRequest{}))
		default:
			for _, e := range items.Process(c) {
				write(e.Event, e.Data)
			}
		}
	}
	switch {
	case m.Error != "" && f.isNDJSON():
		write("", map[string]string{"error": m.Error})
	case m.Error != "" && f == Messages:
		write("error", anthropic.NewError(500, m.Error))
	case m.Error != "":
		write("", openai.NewError(500, m.Error))
	case stream && (f == ChatCompletions || f == Completions):
		r.body = append(r.body, "data: [DONE]\n\n"...)
	}
	if m.Error != "" && !stream {
		r.status = http.StatusInternalServerError
	}
	return r
}

var twoCalls = []meantCall{
	{"call_a", "get_weather", map[string]any{"city": "Köln \"am\" <Rhein>\n", "days": []any{1.0, map[string]any{"}": nil}}}},
	{"call_b", "get_time", map[string]any{}},
}

var kindsOfResponses = map[string]meaning{
	"plain":    {Text: "Grüße, \"world\" 🦙\n<b>", Reason: "stop", Prompt: 7, Output: 5},
	"length":   {Text: "One two", Reason: "length", Prompt: 7, Output: 2},
	"tools":    {Calls: twoCalls, Reason: "stop", Prompt: 70, Output: 20},
	"thinking": {Thinking: "Let me\tthink.", Text: "It is 4.", Reason: "stop", Prompt: 7, Output: 9},
	"schema":   {Text: `{"a": [1, "\\ \" \u00e9"], "b": {}}`, Reason: "stop", Prompt: 7, Output: 12},
	"error":    {Text: "Once upon", Error: `the "card" fell out`},
}

// checkTranslation compares a translated response with the meaning that the engine gave it.
func checkTranslation(t *testing.T, want meaning, got reply, stream bool) {
	t.Helper()
	switch {
	case got.form == Completions && len(want.Calls) > 0:
		if m := got.understood(t); !strings.Contains(m.Error, "tool call, which /v1/completions cannot represent") {
			t.Errorf("a call is not refused by name: %s", got.body)
		}
		return
	case got.form == Completions:
		want.Thinking = "" // as in Ollama
	case got.form == Messages:
		want.Logprobs = nil
	}
	if want.Error != "" && !got.stream {
		want = meaning{Error: want.Error}
	}
	if diff := cmp.Diff(want, got.understood(t)); diff != "" || got.err != nil {
		t.Fatalf("%v (-engine +client): %s\n%s", got.err, diff, got.body)
	}
	if want.Error != "" {
		if got.stream != (got.status == http.StatusOK) {
			t.Errorf("status %d: %s", got.status, got.body)
		}
		return
	}
	if got.status != http.StatusOK || got.stream != stream || !bytes.Contains(got.body, []byte(`"model":"asked"`)) {
		t.Errorf("status %d, stream %v: %s", got.status, got.stream, got.body)
	}
	if stream {
		if _, ids := read(t, got.form, got.body); len(ids) != 1 { // read checks the order of the records
			t.Errorf("the ids %v", ids)
		}
	}
}

func eachClient(t *testing.T, name string, test func(t *testing.T, to Form, stream bool)) {
	for _, to := range everyForm {
		for _, stream := range []bool{true, false} {
			t.Run(fmt.Sprintf("%s to %s stream=%v", name, to.Route(), stream), func(t *testing.T) { test(t, to, stream) })
		}
	}
}

func TestEveryClientUnderstandsEveryEngine(t *testing.T) {
	t.Parallel()
	for kind, want := range kindsOfResponses {
		for _, from := range everyForm {
			if from == Completions && (kind == "tools" || kind == "thinking") || from == Responses && kind == "length" {
				continue // Ollama cannot say that in this form
			}
			for _, streams := range []bool{true, false} {
				engine := want.fromOllama(from, streams)
				eachClient(t, fmt.Sprintf("%s from %s stream=%v", kind, from.Route(), streams), func(t *testing.T, to Form, stream bool) {
					checkTranslation(t, want, engine.as(to, stream), stream)
				})
			}
		}
	}
}

// realReplies returns the recorded streams and bodies of Ollama and llama-server.
func realReplies(t testing.TB) map[string]reply {
	all := map[string]reply{}
	for _, c := range captures(t) {
		all[c.name+".stream"] = reply{form: c.form, stream: true, body: c.stream}
		if body, err := os.ReadFile(filepath.Join("testdata", c.name+".whole")); err == nil {
			all[c.name+".whole"] = reply{form: c.form, body: body}
		}
	}
	return all
}

func TestResponsesOfRealEnginesKeepTheirMeaning(t *testing.T) {
	t.Parallel()
	for name, engine := range realReplies(t) {
		want := engine.understood(t)
		if want.Reason == "" || want.Text+want.Thinking == "" {
			t.Fatalf("%s means %+v", name, want)
		}
		eachClient(t, name, func(t *testing.T, to Form, stream bool) {
			got, want := engine.as(to, stream), want
			if m := got.understood(t); want.Output == 0 { // nobody asked the engine for counts, but it may have sent timings
				want.Prompt, want.Output, want.Cached = m.Prompt, m.Output, m.Cached
			}
			checkTranslation(t, want, got, stream)
		})
	}
}

func randomText(random *rand.Rand) (s string) {
	words := []string{"a", " ", "\n", "\r\n\r\n", `"`, `\`, "}", "{", "ö", "🦙", "<", "\u2028", "\x00", "data: [DONE]", `\u00e9`, "null"}
	for range random.IntN(8) {
		s += words[random.IntN(len(words))]
	}
	return s
}

func randomMeaning(random *rand.Rand) meaning {
	m := meaning{Text: randomText(random), Thinking: randomText(random), Reason: "stop", Prompt: 1 + random.IntN(99), Output: 1 + random.IntN(99)}
	m.Cached = random.IntN(m.Prompt + 1)
	for i := range max(0, random.IntN(6)-2) {
		c := meantCall{fmt.Sprint("call_", i), fmt.Sprint("tool", random.IntN(2)), map[string]any{}}
		for range random.IntN(3) {
			c.Arguments[randomText(random)] = []any{randomText(random), map[string]any{"n": float64(random.IntN(9))}}
		}
		m.Calls = append(m.Calls, c)
	}
	mayBeHalf := len(m.Calls) > 0 && len(m.Calls[len(m.Calls)-1].Arguments) == 0 // so a body of Messages shows a call that was cut
	if random.IntN(4) == 0 && !mayBeHalf {
		m.Reason = "length"
	}
	return m
}

// inRandomChunks writes a response as chunks of any size. The pieces of its calls are mixed.
func (m meaning) inRandomChunks(random *rand.Rand) reply {
	var deltas []string
	pieces := func(s string) [][]rune { return slices.Collect(slices.Chunk([]rune(s), 1+random.IntN(5))) }
	for _, p := range pieces(m.Thinking) {
		deltas = append(deltas, fmt.Sprintf(`{"reasoning_content":%s}`, marshalled(string(p))))
	}
	for _, p := range pieces(m.Text) {
		deltas = append(deltas, fmt.Sprintf(`{"content":%s}`, marshalled(string(p))))
	}
	var rests [][][]rune
	for i, c := range m.Calls {
		text, _ := json.MarshalIndent(c.Arguments, "", " ")
		rests = append(rests, pieces(string(text)))
		deltas = append(deltas, fmt.Sprintf(`{"tool_calls":[{"index":%d,"id":%q,"function":{"name":%q}}]}`, i, c.ID, c.Name))
	}
	for slices.ContainsFunc(rests, func(r [][]rune) bool { return len(r) > 0 }) {
		if i := random.IntN(len(rests)); len(rests[i]) > 0 {
			deltas = append(deltas, fmt.Sprintf(`{"tool_calls":[{"index":%d,"function":{"arguments":%s}}]}`, i, marshalled(string(rests[i][0]))))
			rests[i] = rests[i][1:]
		}
	}
	usage := fmt.Sprintf(`data: {"choices":[],"usage":{"prompt_tokens":%d,"completion_tokens":%d,"prompt_tokens_details":{"cached_tokens":%d}}}`,
		m.Prompt, m.Output, m.Cached)
	return eventsOf(ChatCompletions, append(chunksOf(deltas...), finishChunk(m.Reason), usage, "data: [DONE]")...)
}

// choppy returns few bytes at a time.
type choppy struct {
	io.Reader
	random *rand.Rand
}

func (c choppy) Read(p []byte) (int, error) {
	return c.Reader.Read(p[:min(len(p), 1+c.random.IntN(60))])
}

func TestTranslationThereAndBackKeepsTheMeaning(t *testing.T) {
	t.Parallel()
	forms := []Form{Generate, Chat, ChatCompletions, Responses, Messages}
	for seed := range uint64(150) {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			random := rand.New(rand.NewPCG(seed, 0))
			want := randomMeaning(random)
			r := want.inRandomChunks(random)
			for _, to := range []Form{forms[random.IntN(len(forms))], forms[random.IntN(len(forms))], ChatCompletions} {
				stream := random.IntN(3) > 0
				r = r.through(Asked{Form: to, Model: "asked", Stream: stream, Usage: true}, choppy{bytes.NewReader(r.body), random})
				checkTranslation(t, want, r, stream)
			}
		})
	}
}

// FuzzResponsesOfEngines feeds anything as an engine's response. The client must get whole records of JSON, and at most one end or error.
func FuzzResponsesOfEngines(f *testing.F) {
	for _, from := range everyForm {
		for i, kind := range []string{"tools", "thinking", "error"} {
			for _, stream := range []bool{true, false} {
				f.Add(uint8(from), uint8(i+int(from)), stream, true, kindsOfResponses[kind].fromOllama(from, stream).body)
			}
		}
	}
	for _, row := range oddEngines {
		f.Add(uint8(row.engine.form), uint8(len(row.name)), row.engine.stream, true, row.engine.body)
	}
	f.Fuzz(func(t *testing.T, from, to uint8, streams, stream bool, body []byte) {
		got := reply{form: Form(from % 6), stream: streams, body: body}.as(Form(to%6), stream)
		if !got.stream {
			if got.err == nil && !json.Valid(got.body) {
				t.Fatalf("body %s", got.body)
			}
			return
		}
		valid(t, got.form, got.body)
		client, over := NewTracker(got.form, true), false
		for _, rec := range split(t, got.form, got.body) {
			ev := client.Follow(rec)
			if over || ev.Garbage {
				t.Fatalf("%s in %s", rec, got.body)
			}
			over = ev.Done || ev.Failed
		}
	})
}

func BenchmarkTranslatedStream(b *testing.B) {
	engine := eventsOf(ChatCompletions, append(slices.Repeat(chunksOf(`{"content":" word"}`), 256), finishChunk("stop"), "data: [DONE]")...)
	for _, to := range []Form{Chat, Responses, Messages} {
		b.Run(to.Route(), func(b *testing.B) {
			b.ReportAllocs()
			for b.Loop() {
				engine.as(to, true)
			}
		})
	}
}
