package resume

import (
	"testing"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

const hello = `"messages":[{"role":"user","content":"Hello"}]`

const tool = `"tools":[{"type":"function","function":{"name":"f","description":"","parameters":{"type":"object","properties":{}}}}]`

var (
	plain    = Facts{Continues: cluster.ByRendering}
	thinking = Facts{Continues: cluster.ByRendering, Thinks: true}
	llama    = Facts{Continues: cluster.ByPrefill}
	vllm     = Facts{Continues: cluster.ByFlag}
	openAI   = Facts{Continues: cluster.ByRepeating}
)

func TestDecideKnowsEveryCase(t *testing.T) {
	t.Parallel()
	text := Response{Text: "Once", Pieces: 1}
	thought := Response{Thinking: "Hm", Text: "Once", Pieces: 2}
	suspect := Response{Text: "Once", Pieces: 1, Suspect: true}
	closed := Response{Text: "Once", Pieces: 1, Suspect: true, Refused: Prefill.Set()}
	parsed := Facts{Continues: cluster.ByRendering, Parser: "qwen3.5"}
	for _, tc := range []struct {
		name, path, body string
		got              Response
		facts            Facts
		want             Method
	}{
		{"plain text", "/api/chat", hello, text, plain, Raw},
		{"plain text, our other name of the route", "/api/v1/chat", hello, text, plain, Raw},
		{"plain text, sampled", "/api/chat", hello + `,"options":{"temperature":1}`, text, plain, Raw},
		{"plain text, stop sequences", "/api/chat", hello + `,"options":{"stop":["x"]}`, text, plain, Raw},
		{"images", "/api/chat", `"messages":[{"role":"user","content":"Hello","images":["aGk="]}]`, text, plain, Raw},
		{"generate", "/api/generate", `"prompt":"Hello"`, text, plain, Raw},
		{"generate with suffix, system, context", "/api/generate", `"prompt":"Hello","suffix":"x","system":"y","context":[1]`, text, plain, Raw},
		{"generate with a template", "/api/generate", `"prompt":"Hello","template":"{{ .Prompt }}"`, text, plain, Raw},
		{"OpenAI's chat", "/v1/chat/completions", hello, text, plain, Prefill},
		{"OpenAI's completion", "/v1/completions", `"prompt":"Hello"`, text, plain, Raw},
		{"messages", "/v1/messages", hello + `,"max_tokens":9`, text, plain, Prefill},
		{"responses", "/v1/responses", `"input":"Hello"`, text, plain, Prefill},
		{"OpenAI's chat, closed template", "/v1/chat/completions", hello, closed, plain, Raw},
		{"messages, closed template", "/v1/messages", hello + `,"max_tokens":9`, closed, plain, Raw},
		{"responses, closed template", "/v1/responses", `"input":"Hello"`, closed, plain, Raw},
		{"thinking that was skipped, closed template", "/v1/chat/completions", hello, closed, thinking, Probe},
		{"thinking switched off, closed template", "/v1/chat/completions", hello + `,"reasoning_effort":"none"`, closed, thinking, Raw},

		{"thinking, cut in the text", "/api/chat", hello, thought, thinking, Probe},
		{"thinking, cut in the text of generate", "/api/generate", `"prompt":"Hello"`, thought, thinking, Probe},
		{"thinking, cut in the text of a prompt without messages", "/api/generate", `"prompt":"Hello","suffix":"x"`, thought, thinking, Replay},
		{"thinking that was skipped", "/v1/chat/completions", hello, text, thinking, Prefill},
		{"thinking that was skipped, without messages", "/api/generate", `"prompt":"Hello","template":"x"`, text, thinking, Replay},
		{"thinking that was asked for in vain", "/v1/messages", hello + `,"max_tokens":9,"thinking":{"type":"enabled"}`, text, plain, Prefill},
		{"thinking switched off", "/api/chat", hello + `,"think":false`, text, thinking, Raw},
		{"thinking switched off in OpenAI's words", "/v1/chat/completions", hello + `,"reasoning_effort":"none"`, text, thinking, Prefill},
		{"thinking left in the text", "/api/generate", `"prompt":"Hello"`, text, Facts{Continues: cluster.ByRendering, Thinks: true, Jinja: true}, Raw},
		{"thinking left in a raw text", "/api/generate", `"prompt":"Hello","raw":true`, text, thinking, Raw},
		{"an answer that Ollama takes apart", "/api/chat", hello + `,"think":false`, text, Facts{Continues: cluster.ByRendering, Parser: "harmony"}, Probe},
		{"an answer that Ollama takes apart, without messages", "/api/generate", `"prompt":"Hello","suffix":"x"`, text, Facts{Continues: cluster.ByRendering, Parser: "qwen3-coder"}, Raw},
		{"perhaps a malformed call", "/v1/chat/completions", hello, suspect, parsed, Prefill},
		{"perhaps a malformed call, closed template", "/v1/chat/completions", hello, closed, parsed, Probe},
		{"a hidden error without a parser", "/v1/chat/completions", hello, suspect, plain, Prefill},
		{"cut while thinking", "/api/chat", hello, Response{Thinking: "Hm", Pieces: 1}, thinking, Replay},

		{"tools, only text so far", "/api/chat", hello + "," + tool, text, plain, Prefill},
		{"tools, only thinking so far", "/v1/chat/completions", hello + "," + tool, Response{Thinking: "Hm", Pieces: 1}, thinking, Replay},
		{"tools of messages", "/v1/messages", hello + `,"max_tokens":9,"tools":[{"name":"f","input_schema":{"type":"object"}}]`, text, plain, Prefill},
		{"tools of responses", "/v1/responses", `"input":"Hello","tools":[{"type":"function","name":"f","parameters":{"type":"object"}}]`, text, plain, Prefill},
		{"no tools in the list", "/api/chat", hello + `,"tools":[]`, text, plain, Raw},
		{"a tool call after text", "/api/chat", hello + "," + tool, Response{Text: "Once", Pieces: 1, HasToolCall: true}, plain, Prefill},
		{"a tool call without declared tools", "/api/chat", hello, Response{Text: "Once", Pieces: 1, HasToolCall: true}, plain, Prefill},
		{"only a tool call", "/api/chat", hello + "," + tool, Response{HasToolCall: true}, plain, Replay},
		{"a tool call that is not sent yet", "/api/chat", hello + "," + tool, Response{Text: "Once", HasToolCall: true, Unsent: true}, plain, Replay},
		{"half a tool call", "/api/chat", hello + "," + tool, Response{Text: "Once", Pieces: 1, HasHalfCall: true}, plain, None},

		{"format", "/api/chat", hello + `,"format":"json"`, text, plain, Raw},
		{"format of generate", "/api/generate", `"prompt":"Hello","format":{"type":"object"}`, text, plain, Raw},
		{"no format, in Ollama's two spellings", "/api/chat", hello + `,"format":""`, text, plain, Raw},
		{"format of OpenAI's chat", "/v1/chat/completions", hello + `,"response_format":{"type":"json_object"}`, text, plain, Raw},
		{"format text", "/v1/chat/completions", hello + `,"response_format":{"type":"text"}`, text, plain, Prefill},
		{"format of responses", "/v1/responses", `"input":"Hello","text":{"format":{"type":"json_schema","schema":{"type":"object"}}}`, text, plain, Raw},

		{"a format and tools", "/api/chat", hello + `,"format":"json",` + tool, text, plain, Replay},
		{"a format that cannot go on raw", "/api/chat", hello + `,"format":"json"`, Response{Text: "{", Refused: Raw.Set()}, plain, Replay},
		{"the next method", "/api/chat", hello, Response{Text: "Once", Refused: Raw.Set()}, plain, Prefill},
		{"the last method", "/api/chat", hello, Response{Text: "Once", Refused: Raw.Set() | Prefill.Set()}, plain, Replay},
		{"tools, only white space after the thinking", "/api/chat", hello + "," + tool, Response{Thinking: "Hm", Text: "\n"}, thinking, Replay},
		{"the result of a search", "/v1/responses", `"input":"Hello"`, Response{Text: "Once", HasOtherContent: true}, plain, Replay},
		{"a call that a grammar forces", "/v1/chat/completions", hello + `,"tool_choice":"required",` + tool, text, llama, Replay},

		{"nothing left of the limit", "/api/chat", hello + `,"options":{"num_predict":2}`, thought, thinking, Finish},
		{"nothing left of the model's own limit", "/api/chat", hello, text, Facts{Continues: cluster.ByRendering, NumPredict: 1}, Finish},
		{"something left of the limit", "/v1/messages", hello + `,"max_tokens":2`, text, plain, Prefill},
		{"a limit of none", "/api/chat", hello + `,"options":{"num_predict":-1}`, text, plain, Raw},
		{"nothing was sent yet", "/api/chat", hello, Response{}, plain, Replay},

		{"llama-server's chat", "/v1/chat/completions", hello, text, llama, Prefill},
		{"llama-server's messages", "/v1/messages", hello, text, llama, Prefill},
		{"llama-server's responses", "/v1/responses", `"input":"Hello"`, text, llama, Prefill},
		{"llama-server's responses that the client had begun", "/v1/responses", `"input":[{"role":"assistant","content":"x"}]`, text, llama, Replay},
		{"llama-server's completion", "/v1/completions", `"prompt":"Hello"`, text, llama, Prefill},
		{"llama-server's chat with parts that the client had begun", "/v1/chat/completions", `"messages":[{"role":"assistant","content":[{"type":"text","text":"x"}]}]`, text, llama, Replay},
		{"llama-server's thinking", "/v1/chat/completions", hello, thought, llama, Prefill},
		{"llama-server's tools", "/v1/chat/completions", hello + "," + tool, text, llama, Prefill},
		{"llama-server's grammar", "/v1/completions", `"prompt":"Hello","grammar":"root ::= \"a\""`, text, llama, Replay},
		{"llama-server's format", "/v1/chat/completions", hello + `,"response_format":{"type":"json_schema"}`, text, llama, Replay},
		{"llama-server's limit", "/v1/chat/completions", hello + `,"max_completion_tokens":1,"max_tokens":9`, text, llama, Finish},
		{"Ollama's chat at llama-server", "/api/chat", hello, text, llama, None},

		{"vLLM's chat", "/v1/chat/completions", hello, text, vllm, Prefill},
		{"vLLM's messages", "/v1/messages", hello, text, vllm, Replay},
		{"an unknown engine's chat", "/v1/chat/completions", hello, text, openAI, Replay},
		{"an unknown engine's completion", "/v1/completions", `"prompt":"Hello"`, text, openAI, Prefill},
		{"a completion of one text in a list", "/v1/completions", `"prompt":["Hello"]`, text, openAI, Prefill},
		{"a completion of tokens", "/v1/completions", `"prompt":[1,2,3]`, text, openAI, Replay},
		{"a completion of several texts", "/v1/completions", `"prompt":["Hello","x"]`, text, openAI, None},
		{"a completion with its prompt before it", "/v1/completions", `"prompt":"Hello","echo":true`, text, openAI, Replay},
		{"a completion with a suffix", "/v1/completions", `"prompt":"Hello","suffix":"x"`, text, openAI, Replay},
		{"several answers at once", "/v1/chat/completions", hello + `,"n":2`, text, vllm, None},
		{"several answers at once, which Ollama does not know", "/v1/chat/completions", hello + `,"n":2`, text, plain, Prefill},
		{"guided decoding", "/v1/chat/completions", hello + `,"guided_choice":["a","b"]`, text, vllm, Replay},

		{"embeddings", "/v1/embeddings", `"input":"x"`, text, plain, None},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			tc.got.Path, tc.got.Body = tc.path, []byte(`{"model":"m",`+tc.body+`}`)
			got, why := Decide(tc.got, tc.facts)
			if got != tc.want {
				t.Errorf("%s (%s), want %s", got, why, tc.want)
			}
			if (why == "") != (got == Raw || got == Prefill) {
				t.Errorf("%s because %q", got, why)
			}
		})
	}
}

func TestWhatIsNoRequestIsDecidedToBeNone(t *testing.T) {
	t.Parallel()
	for name, body := range map[string]string{"nothing": "", "a list": `[]`, "half": `{"model":`, "null": `null`, "no JSON": `x`} {
		if got, why := Decide(Response{Path: "/api/chat", Body: []byte(body), Text: "x", Pieces: 1}, plain); got != None || why == "" {
			t.Errorf("%s: %s (%s)", name, got, why)
		}
	}
}

// limitOf is how many tokens the response to a request may have; -1 for no limit.
func limitOf(path string, body []byte, f Facts) int {
	r, err := parseRequest(path, body, f)
	if err != nil {
		return -1
	}
	return r.limit(f)
}

func TestLimitIsTheEnginesReading(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		name, path, body string
		facts            Facts
		want             int
	}{
		{"none", "/api/chat", ``, plain, -1},
		{"given", "/api/chat", `"options":{"num_predict":7}`, plain, 7},
		{"half a token", "/api/chat", `"options":{"num_predict":7.9}`, plain, 7},
		{"the last of two", "/api/chat", `"options":{"num_predict":7},"options":{"num_predict":8}`, plain, 8},
		{"the one of two that has it", "/api/chat", `"options":{"num_predict":7},"options":{"seed":8}`, plain, 7},
		{"without end", "/api/generate", `"options":{"num_predict":-1}`, plain, -1},
		{"as long as the context", "/api/generate", `"options":{"num_predict":-2}`, plain, -1},
		{"0, which Ollama leaves out", "/api/generate", `"options":{"num_predict":0}`, plain, -1},
		{"the model's", "/api/generate", ``, Facts{Continues: cluster.ByRendering, NumPredict: 5}, 5},
		{"the client's before the model's", "/api/generate", `"options":{"num_predict":9}`, Facts{Continues: cluster.ByRendering, NumPredict: 5}, 9},
		{"the client's none before the model's", "/api/generate", `"options":{"num_predict":-1}`, Facts{Continues: cluster.ByRendering, NumPredict: 5}, -1},
		{"OpenAI's", "/v1/chat/completions", `"max_tokens":7`, plain, 7},
		{"OpenAI's new name at Ollama", "/v1/chat/completions", `"max_completion_tokens":7,"max_tokens":8`, plain, 7},
		{"OpenAI's new name with 0", "/v1/chat/completions", `"max_completion_tokens":0,"max_tokens":8`, plain, 8},
		{"OpenAI's new name", "/v1/chat/completions", `"max_completion_tokens":7,"max_tokens":8`, llama, 7},
		{"llama-server's own", "/v1/completions", `"n_predict":6,"max_tokens":8`, llama, 6},
		{"null", "/v1/completions", `"max_tokens":null`, llama, -1},
		{"0", "/v1/completions", `"max_tokens":0`, llama, 0},
		{"negative", "/v1/completions", `"max_tokens":-5`, llama, -1},
		{"completion's", "/v1/completions", `"max_tokens":7`, plain, 7},
		{"messages'", "/v1/messages", `"max_tokens":7`, plain, 7},
		{"responses'", "/v1/responses", `"max_output_tokens":7`, plain, 7},
		{"responses' at llama-server", "/v1/responses", `"max_output_tokens":7`, llama, 7},
		{"a text", "/v1/completions", `"max_tokens":"7"`, plain, -1},
	} {
		if got := limitOf(tc.path, []byte("{"+tc.body+"}"), tc.facts); got != tc.want {
			t.Errorf("%s: %d, want %d", tc.name, got, tc.want)
		}
	}
}
