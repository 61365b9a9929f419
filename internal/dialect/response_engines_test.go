package dialect

import (
	"bytes"
	"io"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ollama/ollama/api"
	"github.com/ollama/ollama/openai"
)

func eventsOf(f Form, events ...string) reply {
	return reply{form: f, stream: true, body: []byte(strings.Join(events, "\n\n") + "\n\n")}
}

func chunksOf(deltas ...string) (events []string) {
	for _, delta := range deltas {
		events = append(events, `data: {"id":"1","choices":[{"index":0,"delta":`+delta+`,"logprobs":null,"finish_reason":null}],"usage":null}`)
	}
	return events
}

func finishChunk(reason string) string {
	return `data: {"id":"1","choices":[{"index":0,"delta":{},"finish_reason":"` + reason + `"}]}`
}

const usageChunk = `data: {"id":"1","choices":[],"usage":{"prompt_tokens":9,"completion_tokens":4,"prompt_tokens_details":null}}`

// callsOf returns a stream with these pieces of calls.
func callsOf(reason string, pieces ...string) reply {
	var deltas []string
	for _, p := range pieces {
		deltas = append(deltas, `{"tool_calls":[`+p+`]}`)
	}
	return eventsOf(ChatCompletions, append(chunksOf(deltas...), finishChunk(reason), usageChunk, "data: [DONE]")...)
}

func called(reason string, calls ...meantCall) meaning {
	return meaning{Calls: calls, Reason: reason, Prompt: 9, Output: 4}
}

var (
	callF = meantCall{"a", "f", map[string]any{"x": 1.0}}
	callG = meantCall{"b", "g", map[string]any{}}
)

const (
	wholeF = `{"index":0,"id":"a","function":{"name":"f","arguments":"{\"x\":1}"}}`
	halfF  = `{"index":0,"id":"a","function":{"name":"f","arguments":"{\"x\":"}}`
)

// oddEngines has the ways in which engines differ from Ollama and llama-server.
var oddEngines = []struct {
	name   string
	engine reply
	want   meaning
}{
	{"vLLM: text with the end", eventsOf(ChatCompletions, chunksOf(`{"role":"assistant","content":""}`)[0],
		`data: {"choices":[{"index":0,"delta":{"reasoning":"hm","content":"a"},"finish_reason":"stop","stop_reason":128009,"token_ids":null}]}`,
		usageChunk, "data: [DONE]"), meaning{Text: "a", Thinking: "hm", Reason: "stop", Prompt: 9, Output: 4}},
	{
		"SGLang: null in every member", eventsOf(ChatCompletions,
			chunksOf(`{"role":null,"content":"a","reasoning_content":null,"tool_calls":null}`)[0], finishChunk("length"), usageChunk, "data: [DONE]"),
		meaning{Text: "a", Reason: "length", Prompt: 9, Output: 4},
	},
	{"mlx_lm: comments, spaces and empty members", eventsOf(ChatCompletions, ": keepalive 1/2",
		`data: {"choices": [{"index": 0, "finish_reason": "stop", "delta": {"role": "assistant", "content": "\ud83e\udd99", "reasoning": "", "tool_calls": []}}]}`,
		`data: {"object": "chat.completion", "choices": [], "usage": {"prompt_tokens": 9, "completion_tokens": 4, "prompt_tokens_details": {"cached_tokens": 8}}}`,
		"data: [DONE]"), meaning{Text: "🦙", Reason: "stop", Prompt: 9, Output: 4, Cached: 8}},
	{
		"CRLF, and no [DONE]",
		reply{form: ChatCompletions, stream: true, body: []byte(chunksOf(`{"content":"a"}`)[0] + "\r\n\r\n" + finishChunk("stop") + "\r\n\r\n" + usageChunk)},
		meaning{Text: "a", Reason: "stop", Prompt: 9, Output: 4},
	},
	{
		"no reason and no counts", eventsOf(ChatCompletions, append(chunksOf(`{"content":"a"}`, `{"content":"b"}`), "data: [DONE]")...),
		meaning{Text: "ab", Reason: "stop"},
	},
	{"a stream that is called JSON", reply{form: ChatCompletions, body: callsOf("stop", wholeF).body}, called("stop", callF)},
	{
		"a body that is called a stream, in many lines",
		reply{
			form: ChatCompletions, stream: true,
			body: []byte("{\n\"choices\": [{\"message\": {\"content\": \"a\"},\n\n\"logprobs\": {\"content\": [\n{\"token\": \"a\", \"logprob\": -1, \"bytes\": null}]}}]}\n"),
		},
		meaning{Text: "a", Reason: "stop", Logprobs: []string{"a"}},
	},
	{
		"log probabilities in columns", eventsOf(Completions,
			`data: {"choices":[{"text":"ab","finish_reason":"stop","logprobs":{"tokens":["a","b"],"token_logprobs":[null,-1],"top_logprobs":[null,{"b":-1}]}}]}`),
		meaning{Text: "ab", Reason: "stop", Logprobs: []string{"a", "b"}},
	},
	{"a refusal", eventsOf(ChatCompletions, chunksOf(`{"content":null,"refusal":"No."}`)[0], finishChunk("stop")), meaning{Text: "No.", Reason: "stop"}},
	{"LM Studio: empty names in later pieces", callsOf("tool_calls", halfF, `{"index":0,"id":"","function":{"name":"","arguments":"1}"}}`), called("stop", callF)},
	{"id and name in every piece", callsOf("tool_calls", halfF, `{"index":0,"id":"a","function":{"name":"f","arguments":"1}"}}`), called("stop", callF)},
	{"the whole call once more", callsOf("tool_calls", wholeF, wholeF), called("stop", callF)},
	{
		"calls without an index", callsOf("stop", `{"id":"b","function":{"name":"g"}}`, `{"id":"a","function":{"name":"f","arguments":"{\"x\":1}"}}`),
		called("stop", callG, callF),
	},
	{"empty arguments", callsOf("tool_calls", wholeF, `{"index":1,"id":"b","function":{"name":"g","arguments":""}}`), called("stop", callF, callG)},
	{"null as arguments", callsOf("tool_calls", `{"index":0,"id":"b","function":{"name":"g","arguments":"null"}}`), called("stop", callG)},
	{"an object as arguments", callsOf("tool_calls", `{"index":0,"id":"a","function":{"name":"f","arguments":{"x":1}}}`), called("stop", callF)},
	{"the reason of calls without one", callsOf("tool_calls"), called("stop")},
	{
		"text inside a call", eventsOf(ChatCompletions, append(chunksOf(`{"tool_calls":[`+halfF+`]}`, `{"content":"\n"}`,
			`{"tool_calls":[{"index":0,"function":{"arguments":"1}"}}]}`), finishChunk("tool_calls"), usageChunk)...),
		meaning{Text: "\n", Calls: []meantCall{callF}, Reason: "stop", Prompt: 9, Output: 4},
	},
	{"arguments only in the item's end", eventsOf(Responses, `data: {"type":"response.created","response":{}}`,
		`data: {"type":"response.output_item.added","item":{"id":"1","type":"function_call","call_id":"a","name":"f","arguments":""}}`,
		`data: {"type":"response.output_item.done","item":{"id":"1","type":"function_call","call_id":"a","name":"f","arguments":"{\"x\":1}"}}`,
		`data: {"type":"response.completed","response":{"status":"completed","usage":{"input_tokens":9,"output_tokens":4}}}`), called("stop", callF)},
	{"Anthropic: a ping, and a call without arguments", eventsOf(Messages, `data: {"type":"message_start","message":{"usage":{"input_tokens":9}}}`,
		"event: ping\ndata: {\"type\":\"ping\"}", `data: {"type":"content_block_start","index":0,"content_block":{"type":"tool_use","id":"b","name":"g","input":{}}}`,
		`data: {"type":"content_block_delta","index":0,"delta":{"type":"input_json_delta","partial_json":""}}`, `data: {"type":"content_block_stop","index":0}`,
		`data: {"type":"message_delta","delta":{"stop_reason":"tool_use"},"usage":{"output_tokens":4}}`, `data: {"type":"message_stop"}`), called("stop", callG)},
}

func TestOddEnginesAreUnderstood(t *testing.T) {
	t.Parallel()
	for _, row := range oddEngines {
		eachClient(t, row.name, func(t *testing.T, to Form, stream bool) {
			checkTranslation(t, row.want, row.engine.as(to, stream), stream)
		})
	}
}

func TestEveryCallGetsAnIDOfItsOwn(t *testing.T) {
	t.Parallel()
	const withoutID = `{"function":{"name":"f","arguments":"{}"}}`
	engine := callsOf("stop", withoutID, withoutID, strings.Replace(wholeF, "0", "1", 1), strings.Replace(wholeF, "0", "2", 1))
	eachClient(t, "calls", func(t *testing.T, to Form, stream bool) {
		ids := map[string]bool{}
		for _, c := range engine.as(to, stream).understood(t).Calls {
			ids[c.ID] = true
		}
		if to != Completions && (len(ids) != 4 || ids[""] || !ids["a"]) {
			t.Errorf("the ids %v", ids)
		}
	})
}

func TestTheEndIsToldInTheClientsWords(t *testing.T) {
	t.Parallel()
	for _, row := range []struct {
		end  string
		to   Form
		want string
	}{
		{`"finish_reason":"stop","stop_reason":"E\"ND"`, Messages, `"stop_reason":"stop_sequence","stop_sequence":"E\"ND"`},
		{`"finish_reason":"stop","matched_stop":"END"`, Messages, `"stop_reason":"stop_sequence","stop_sequence":"END"`},
		{`"finish_reason":"stop","matched_stop":2`, Messages, `"stop_reason":"end_turn","stop_sequence":null`},
		{`"finish_reason":"content_filter"`, Messages, `"stop_reason":"refusal"`},
		{`"finish_reason":"content_filter"`, Responses, `"status":"incomplete","incomplete_details":{"reason":"content_filter"}`},
		{`"finish_reason":"length"`, Responses, `"status":"incomplete","incomplete_details":{"reason":"max_output_tokens"}`},
	} {
		for _, stream := range []bool{true, false} {
			got := eventsOf(ChatCompletions, `data: {"choices":[{"delta":{"content":"a"},`+row.end+`}]}`).as(row.to, stream)
			if !bytes.Contains(got.body, []byte(row.want)) {
				t.Errorf("%s lacks %s", got.body, row.want)
			}
		}
	}
}

func TestAResponseHasTheClientsToolsAndSettings(t *testing.T) {
	t.Parallel()
	engine := callsOf("tool_calls", wholeF, `{"index":1,"id":"b","function":{"name":"patch","arguments":"{\"input\":\"*** a"}}`,
		`{"index":1,"function":{"arguments":"\\nb\"}"}}`)
	for _, stream := range []bool{true, false} {
		got := engine.through(Asked{
			Form: Responses, Stream: stream,
			Request: []byte("{\"input\":\"secret\",\"temperature\":0.5,\"tools\":[\n\n{\"type\":\"custom\",\"name\":\"patch\"}]}"),
			Tools:   map[string]ToolName{"f": {Namespace: "files", Name: "find"}, "patch": {Name: "patch", Custom: true}},
		}, bytes.NewReader(engine.body))
		for _, want := range []string{
			`"temperature":0.5`, `"tools":[{"type":"custom","name":"patch"}]`, `"namespace":"files","name":"find"`,
			`"cache_write_tokens":0`,
			`"type":"custom_tool_call","status":"completed","call_id":"b","name":"patch","input":"*** a\nb"}`,
		} {
			if !bytes.Contains(got.body, []byte(want)) || bytes.Contains(got.body, []byte("secret")) {
				t.Errorf("%s lacks %s", got.body, want)
			}
		}
	}
}

func TestItemsOfAResponseEndInTheirOrder(t *testing.T) {
	t.Parallel()
	var ended []string
	for line := range bytes.Lines(realReplies(t)["chatcompletions-llama-tool.stream"].as(Responses, true).body) {
		if data, found := bytes.CutPrefix(line, []byte("data: ")); found && bytes.Contains(data, []byte("output_item.done")) {
			ended = append(ended, decodeAs[struct{ Item openai.ResponsesOutputItem }](t, data).Item.Type)
		}
	}
	if got := strings.Join(ended, " "); got != "reasoning message function_call" {
		t.Error(got)
	}
}

// gatewaysUsage returns the counts and durations that a gateway reads from a stream.
func gatewaysUsage(t *testing.T, r reply) (u Usage) {
	tracker := NewTracker(r.form, false)
	for _, rec := range split(t, r.form, r.body) {
		ev := tracker.Follow(rec)
		if ev.Output > 0 {
			u.Prompt, u.Output, u.Cached = ev.Prompt, ev.Output, ev.Cached
		}
		u.Prefill, u.Eval = max(u.Prefill, ev.Prefill), max(u.Eval, ev.Eval)
	}
	return u
}

func TestTheEnginesCountsAndTimesReachTheGateway(t *testing.T) {
	t.Parallel()
	engine := eventsOf(ChatCompletions, chunksOf(`{"content":"a"}`)[0], finishChunk("stop"),
		`data: {"choices":[],"timings":{"cache_n":5,"prompt_n":4,"prompt_ms":1.5,"predicted_n":3,"predicted_ms":20}}`)
	for _, to := range everyForm {
		got := gatewaysUsage(t, engine.through(Asked{Form: to, Stream: true}, bytes.NewReader(engine.body)))
		if want := (Usage{Prompt: 9, Output: 3, Cached: 5, Prefill: 1500 * time.Microsecond, Eval: 20 * time.Millisecond}); got != want {
			t.Errorf("%s: %+v", to.Route(), got)
		}
	}
}

// slowEngine sends one record a second.
type slowEngine struct{ records []string }

func (e *slowEngine) Read(p []byte) (int, error) {
	if len(e.records) == 0 {
		return 0, io.EOF
	}
	if !strings.HasSuffix(e.records[0], "\n\n") && e.records[0] != "\n" {
		time.Sleep(time.Second)
		e.records[0] += "\n\n"
	}
	n := copy(p, e.records[0])
	if e.records[0] = e.records[0][n:]; e.records[0] == "" {
		e.records = e.records[1:]
	}
	return n, nil
}

func TestOllamasClientsGetDurationsThatTheSchedulerIgnores(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		records := append(chunksOf(`{"role":"assistant"}`, `{"content":"a"}`, `{"content":"b"}`), finishChunk("stop"), usageChunk)
		got := reply{form: ChatCompletions, stream: true}.through(Asked{Form: Chat, Stream: true}, &slowEngine{records})
		lines := split(t, Chat, got.body)
		m := decodeAs[api.ChatResponse](t, lines[len(lines)-1]).Metrics
		if m.PromptEvalDuration != 2*time.Second || m.EvalDuration != 3*time.Second || m.TotalDuration != 5*time.Second {
			t.Errorf("%+v", m)
		}
		if u := gatewaysUsage(t, got); u != (Usage{Prompt: 9, Output: 4}) {
			t.Errorf("the gateway reads %+v", u)
		}
		whole := reply{form: ChatCompletions, body: []byte(`{"choices":[{"message":{"content":"a"}}]}`)}.as(Generate, false)
		if m := decodeAs[api.GenerateResponse](t, whole.body).Metrics; m.PromptEvalDuration <= 0 || m.EvalDuration <= 0 || m.TotalDuration <= 0 {
			t.Errorf("clients divide by %+v", m)
		}
		aggregated := callsOf("stop").as(Chat, false)
		if u := Chat.Usage(aggregated.body); u != (Usage{Prompt: 9, Output: 4}) {
			t.Errorf("the gateway reads %+v in %s", u, aggregated.body)
		}
	})
}

func TestEachRecordLeavesWhenItHasCome(t *testing.T) {
	for _, to := range []Form{Chat, ChatCompletions, Responses, Messages} {
		synctest.Test(t, func(t *testing.T) {
			records := append(chunksOf(`{"reasoning":"at_1"}`, `{"content":"at_2"}`, `{"content":"at_3"}`,
				`{"tool_calls":[{"id":"a","function":{"name":"f","arguments":"{\"at_4\":"}}]}`, `{"tool_calls":[{"function":{"arguments":"\"at_5\","}}]}`,
				`{"tool_calls":[{"function":{"arguments":"\"at_7\":1}"}}]}`), finishChunk("tool_calls"), usageChunk)
			began := time.Now()
			resp := reply{form: ChatCompletions, stream: true}.response(&slowEngine{records})
			if err := (Asked{Form: to, Stream: true}).TranslateResponse(resp, ChatCompletions, began); err != nil {
				t.Fatal(err)
			}
			want := map[string]int{"at_1": 1, "at_2": 2, "at_3": 3, "at_4": 4, "at_5": 5, "at_7": 7}
			if to == Chat { // it takes only whole calls
				want["at_4"], want["at_5"] = 7, 7
			}
			buffer := make([]byte, 1<<16)
			for n, err := resp.Body.Read(buffer); err == nil; n, err = resp.Body.Read(buffer) {
				for word, second := range want {
					if bytes.Contains(buffer[:n], []byte(word)) {
						if delete(want, word); time.Since(began) != time.Duration(second)*time.Second {
							t.Errorf("%s: %s came after %v", to.Route(), word, time.Since(began))
						}
					}
				}
			}
			if len(want) > 0 {
				t.Error(to.Route(), "lacks", want)
			}
		})
	}
}
