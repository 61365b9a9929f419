package translate

import (
	"encoding/json"
	"errors"
	"fmt"
	"runtime"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/ollamamax/ollamamax/internal/dialect"
	"github.com/ollamamax/ollamamax/internal/dialect/compat"
)

// extended is the profile of an engine with the usual extensions of OpenAI's API.
var extended = &compat.Profile{Extra: []compat.Feature{
	"top_k", "min_p", "typical_p", "repeat_penalty", "repetition_penalty", "repeat_last_n", "mirostat", "mirostat_tau", "mirostat_eta",
	compat.TemplateArguments, compat.ThinkingBudget, compat.Reasoning, compat.ReasoningContent, compat.ToolName, compat.ToolImages,
	compat.PrefillFlag,
}}

func translated(t testing.TB, from, to, body string) *Translation {
	t.Helper()
	out, err := Translate(Source{Route: from, Body: []byte(body), Model: "m", EngineModel: "m", To: Target{Profile: extended}}, to)
	if err != nil {
		t.Fatalf("%s to %s: %v\n%s", from, to, err, body)
	}
	return out
}

func decodedJSON(t testing.TB, text string) (v any) {
	t.Helper()
	if err := json.Unmarshal([]byte(text), &v); err != nil {
		t.Fatalf("%v: %s", err, text)
	}
	return v
}

// oddSchema has keywords that Ollama's types lose.
const oddSchema = `{"type":"object","additionalProperties":false,"$defs":{"n":{"minimum":1}},` +
	`"properties":{"z":{"$ref":"#/$defs/n"},"a":{"oneOf":[{"const":1},{"pattern":"^\\d+$"}],"default":1}}}`

const aPNG = "iVBORw0KGgoAAAANSUhEUgAAAAEAAAAB"

// clientRequests are requests as real clients write them, with what an engine must get.
var clientRequests = []struct {
	name, from, to, body, want string
	dropped                    []string
}{
	{
		"ollama run", dialect.GenerateRoute, dialect.ChatCompletionsRoute,
		`{"model":"x","prompt":"hi","suffix":"","system":"be brief","template":"","options":{},"think":false,"images":["` + aPNG + `"]}`,
		`{"model":"m","stream":true,"stream_options":{"include_usage":true},"reasoning_effort":"none",
		"chat_template_kwargs":{"enable_thinking":false,"thinking":false},"messages":[{"role":"system","content":"be brief"},
		{"role":"user","content":[{"type":"image_url","image_url":{"url":"data:image/png;base64,` + aPNG + `"}},{"type":"text","text":"hi"}]}]}`, nil,
	},
	{
		"a raw prompt without a limit", dialect.GenerateRoute, dialect.CompletionsRoute,
		`{"model":"m","prompt":"def f(","raw":true,"stream":false,"options":{"num_predict":-1,"seed":-1,"stop":["\n"]}}`,
		`{"model":"m","stream":false,"prompt":"def f(","max_tokens":2048,"stop":["\n"]}`, nil,
	},
	{
		"a gap to fill", dialect.CompletionsRoute, dialect.GenerateRoute,
		`{"model":"m","prompt":["a"],"suffix":"c","max_tokens":9,"n":1,"echo":false,"logprobs":2,"user":"u"}`,
		`{"model":"m","stream":false,"prompt":"a","suffix":"c","raw":false,"options":{"num_predict":9},"logprobs":true,"top_logprobs":2}`,
		[]string{"user"},
	},
	{
		"Open WebUI", dialect.ChatRoute, dialect.ChatCompletionsRoute,
		`{"model":"m","stream":false,"keep_alive":"5m","temperature":2,"format":` + oddSchema + `,"think":"high",
		"options":{"num_ctx":8192,"use_mlock":true,"num_predict":128,"stop":"END","repeat_penalty":1.1,"top_k":20,"mirostat":0,"seed":7},
		"messages":[{"role":"user","content":"a"},{"role":"assistant","content":"b"}]}`,
		`{"model":"m","stream":true,"stream_options":{"include_usage":true},
		"max_tokens":128,"stop":["END"],"repeat_penalty":1.1,"repetition_penalty":1.1,"top_k":20,
		"seed":7,"reasoning_effort":"high","response_format":{"type":"json_schema","json_schema":{"name":"answer","schema":` + oddSchema + `}},
		"continue_final_message":true,"add_generation_prompt":false,
		"messages":[{"role":"user","content":"a"},{"role":"assistant","content":"b"}]}`,
		[]string{"keep_alive", "temperature", "num_ctx", "use_mlock", "mirostat"},
	},
	{
		"results without ids, out of order", dialect.ChatRoute, dialect.ChatCompletionsRoute,
		`{"model":"m","stream":false,"tools":[{"type":"function","function":{"name":"f","parameters":` + oddSchema + `}}],"messages":[
		{"role":"assistant","thinking":"hm","tool_calls":[{"function":{"name":"f","arguments":{"a":"\"\n"}}},{"function":{"name":"g"}}]},
		{"role":"tool","tool_name":"g","content":"2"},{"role":"tool","content":"1"}]}`,
		`{"model":"m","stream":false,"tools":[{"type":"function","function":{"name":"f","parameters":` + oddSchema + `}}],"messages":[
		{"role":"assistant","content":"","reasoning":"hm","reasoning_content":"hm","tool_calls":[
		{"id":"call00001","type":"function","function":{"name":"f","arguments":"{\"a\":\"\\\"\\n\"}"}},
		{"id":"call00002","type":"function","function":{"name":"g","arguments":"{}"}}]},
		{"role":"tool","tool_call_id":"call00002","name":"g","content":"2"},{"role":"tool","tool_call_id":"call00001","name":"f","content":"1"}]}`, nil,
	},
	{
		"Claude Code", dialect.MessagesRoute, dialect.ChatCompletionsRoute,
		`{"model":"m","max_tokens":32000,"stream":true,"metadata":{"user_id":"u"},"thinking":{"type":"adaptive"},"output_config":{"effort":"high"},
		"context_management":{"edits":[{"type":"clear_thinking_20251015","keep":"all"}]},
		"system":[{"type":"text","text":"x-anthropic-billing-header: cch=1;"},{"type":"text","text":"a","cache_control":{"type":"ephemeral"}},
		{"type":"text","text":"b"}],"tools":[{"name":"Read","description":"d","input_schema":` + oddSchema + `}],"messages":[
		{"role":"user","content":"go"},{"role":"assistant","content":[{"type":"thinking","thinking":"hm","signature":""},
		{"type":"tool_use","id":"t1","name":"Read","input":{}}]},
		{"role":"user","content":[{"type":"tool_result","tool_use_id":"t1","content":"no file","is_error":true},{"type":"text","text":"again"}]}]}`,
		`{"model":"m","max_tokens":32000,"stream":true,"stream_options":{"include_usage":true},"reasoning_effort":"high",
		"tools":[{"type":"function","function":{"name":"Read","description":"d","parameters":` + oddSchema + `}}],"messages":[
		{"role":"system","content":"a\n\nb"},{"role":"user","content":"go"},{"role":"assistant","content":"","reasoning":"hm",
		"reasoning_content":"hm","tool_calls":[{"id":"t1","type":"function","function":{"name":"Read","arguments":"{}"}}]},
		{"role":"tool","tool_call_id":"t1","name":"Read","content":"The tool failed.\n\nno file"},{"role":"user","content":"again"}]}`,
		[]string{"metadata", "context_management", "cache_control", "x-anthropic-billing-header"},
	},
	{
		"Codex", dialect.ResponsesRoute, dialect.ChatCompletionsRoute,
		`{"model":"m","instructions":"a","store":false,"stream":false,"include":["reasoning.encrypted_content"],"prompt_cache_key":"k",
		"reasoning":null,"tool_choice":"auto","parallel_tool_calls":false,"tools":[{"type":"web_search","external_web_access":false},
		{"type":"namespace","name":"mcp","tools":[{"type":"function","name":"f","strict":false,"parameters":` + oddSchema + `}]},
		{"type":"custom","name":"patch","format":{"type":"text"}}],"input":[
		{"type":"message","role":"developer","content":[{"type":"input_text","text":"b"}]},{"role":"user","content":"go"},
		{"type":"reasoning","id":"r","summary":[{"type":"summary_text","text":"hm"}],"content":null,"encrypted_content":"hm"},
		{"type":"function_call","call_id":"c1","namespace":"mcp","name":"f","arguments":"{}"},
		{"type":"custom_tool_call","call_id":"c2","name":"patch","input":"x"},
		{"type":"message","role":"assistant","content":[{"type":"output_text","text":"wait"}]},
		{"type":"function_call_output","call_id":"c1","output":"1"},{"type":"custom_tool_call_output","call_id":"c2","output":"2"}]}`,
		`{"model":"m","stream":false,"parallel_tool_calls":false,"tools":[
		{"type":"function","function":{"name":"mcp__f","parameters":` + oddSchema + `}},{"type":"function","function":{"name":"patch",
		"parameters":{"type":"object","properties":{"input":{"type":"string"}},"required":["input"]}}}],"messages":[
		{"role":"system","content":"a\n\nb"},{"role":"user","content":"go"},{"role":"assistant","content":"wait","reasoning":"hm",
		"reasoning_content":"hm","tool_calls":[{"id":"c1","type":"function","function":{"name":"mcp__f","arguments":"{}"}},
		{"id":"c2","type":"function","function":{"name":"patch","arguments":"{\"input\":\"x\"}"}}]},
		{"role":"tool","tool_call_id":"c1","name":"mcp__f","content":"1"},{"role":"tool","tool_call_id":"c2","name":"patch","content":"2"}]}`,
		[]string{"store", "include", "prompt_cache_key", "web_search"},
	},
	{
		"an agent's reminders", dialect.MessagesRoute, dialect.ChatCompletionsRoute,
		`{"model":"m","system":"a","messages":[{"role":"user","content":"b"},{"role":"system","content":"c"},{"role":"user","content":"d"}]}`,
		`{"model":"m","stream":false,"messages":[{"role":"system","content":"a"},{"role":"user","content":"b\n\nc\n\nd"}]}`, nil,
	},
	{
		"a tool by name", dialect.ChatCompletionsRoute, dialect.MessagesRoute,
		`{"model":"m","messages":[{"role":"user","content":"a"}],"presence_penalty":0,"tool_choice":{"type":"function","function":{"name":"g"}},
		"tools":[{"type":"function","function":{"name":"f"}},{"type":"function","function":{"name":"g","parameters":{"type":"object"}}}]}`,
		`{"model":"m","stream":false,"max_tokens":8192,"messages":[{"role":"user","content":[{"type":"text","text":"a"}]}],
		"tool_choice":{"type":"any","disable_parallel_tool_use":false},"tools":[{"name":"g","input_schema":{"type":"object"}}]}`, nil,
	},
	{
		"no tool this time", dialect.ChatCompletionsRoute, dialect.ChatRoute,
		`{"model":"m","messages":[{"role":"user","content":"a"}],"tool_choice":"none","tools":[{"type":"function","function":{"name":"f"}}],
		"response_format":{"type":"json_object"}}`,
		`{"model":"m","stream":false,"options":{},"format":"json","messages":[{"role":"user","content":"a"}]}`, nil,
	},
	{
		"base64 in lines, and a recording", dialect.ChatRoute, dialect.ChatCompletionsRoute,
		`{"model":"m","stream":false,"messages":[{"role":"user","images":["\/9j\/4AAQ\r\nSkZJ","UklGRiQAAABXQVZFZm10"]}]}`,
		`{"model":"m","stream":false,"messages":[{"role":"user","content":[
		{"type":"image_url","image_url":{"url":"data:image/jpeg;base64,/9j/4AAQSkZJ"}},
		{"type":"input_audio","input_audio":{"format":"wav","data":"UklGRiQAAABXQVZFZm10"}}]}]}`, nil,
	},
}

func TestWhatAnEngineGetsOfARealClientsRequest(t *testing.T) {
	for _, tc := range clientRequests {
		t.Run(tc.name, func(t *testing.T) {
			out := translated(t, tc.from, tc.to, tc.body)
			got := string(out.Body.Bytes())
			if diff := cmp.Diff(decodedJSON(t, tc.want), decodedJSON(t, got)); diff != "" {
				t.Error(diff)
			}
			if strings.Contains(tc.body, oddSchema) && !strings.Contains(got, oddSchema) { // a grammar follows the order of the members
				t.Error("the schema has changed")
			}
			if !slices.Equal(out.Dropped, tc.dropped) {
				t.Errorf("dropped %q", out.Dropped)
			}
		})
	}
}

func TestWhatCannotBeTranslatedIsRefusedByName(t *testing.T) {
	const hi, tool = `"messages":[{"role":"user","content":"hi"}]`, `"tools":[{"type":"function","function":{"name":"f"}}]`
	part := func(block string) string { return `"messages":[{"role":"user","content":[` + block + `]}]` }
	for _, tc := range []struct{ from, to, members, field string }{
		{dialect.ChatRoute, dialect.ChatCompletionsRoute, hi + `,"options":{"temperature":"hot"}`, "options.temperature"},
		{dialect.ChatRoute, dialect.ChatCompletionsRoute, hi + `,"_debug_render_only":true`, "_debug_render_only"},
		{dialect.ChatRoute, dialect.ChatCompletionsRoute, hi + `,"MESSAGES":[{}]`, "messages"},
		{dialect.ChatRoute, dialect.ResponsesRoute, hi + `,"options":{"stop":["a"]}`, "options.stop"},
		{dialect.ChatRoute, dialect.MessagesRoute, hi + `,"options":{"seed":1}`, "options.seed"},
		{dialect.ChatRoute, dialect.MessagesRoute, hi + `,"logprobs":true`, "logprobs"},
		{dialect.GenerateRoute, dialect.ChatCompletionsRoute, `"prompt":"a","context":[1,2]`, "context"},
		{dialect.GenerateRoute, dialect.ChatCompletionsRoute, `"prompt":"a","template":"{{.Prompt}}"`, "template"},
		{dialect.GenerateRoute, dialect.ChatCompletionsRoute, `"prompt":"a","raw":true`, "raw"},
		{dialect.GenerateRoute, dialect.CompletionsRoute, `"prompt":"a"`, "prompt"},
		{dialect.GenerateRoute, dialect.CompletionsRoute, `"prompt":"a","raw":true,"images":["AAAA"]`, "images"},
		{dialect.GenerateRoute, dialect.CompletionsRoute, `"prompt":"a","raw":true,"format":"json"`, "format"},
		{dialect.CompletionsRoute, dialect.GenerateRoute, `"prompt":["a","b"]`, "prompt[1]"},
		{dialect.ChatCompletionsRoute, dialect.ChatRoute, hi + `,"tool_choice":"required",` + tool, "tool_choice"},
		{dialect.ChatCompletionsRoute, dialect.ChatRoute, hi + `,"parallel_tool_calls":false,` + tool, "parallel_tool_calls"},
		{
			dialect.ChatCompletionsRoute, dialect.ChatRoute, part(`{"type":"image_url","image_url":{"url":"https://example.com/a.png"}}`),
			"messages[0].content[0].image_url.url",
		},
		{
			dialect.ChatCompletionsRoute, dialect.MessagesRoute,
			`"messages":[{"role":"assistant","tool_calls":[{"function":{"name":"f","arguments":"{\"a\":"}}]}]`,
			"messages[0].tool_calls[0].function.arguments",
		},
		{dialect.ResponsesRoute, dialect.ChatCompletionsRoute, `"input":"a","previous_response_id":"r"`, "previous_response_id"},
		{dialect.ResponsesRoute, dialect.ChatCompletionsRoute, `"input":[{"type":"item_reference","id":"i"}]`, "input[0]"},
		{dialect.EmbeddingsRoute, dialect.EmbedRoute, `"input":[1,2]`, "input[0]"},
		{dialect.EmbeddingsRoute, dialect.EmbedRoute, `"input":"a","encoding_format":"int8"`, "encoding_format"},
	} {
		_, err := Translate(Source{Route: tc.from, Body: []byte(`{"model":"m",` + tc.members + `}`)}, tc.to)
		if refused := new(FieldError); !errors.As(err, &refused) || refused.Field != tc.field {
			t.Errorf("%s to %s, %s: %v", tc.from, tc.to, tc.members, err)
		}
	}
}

func TestTheGatewaysOwnSeedIsNoReasonToRefuse(t *testing.T) {
	body := []byte(`{"messages":[{"role":"user","content":"a"}],"options":{"seed":1}}`)
	if _, err := Translate(Source{Route: dialect.ChatRoute, Body: body, Seeded: true}, dialect.MessagesRoute); err != nil {
		t.Error(err)
	}
}

func TestATranslationTakesNoMoreMemoryThanItReserves(t *testing.T) {
	long := strings.Repeat("a", 2<<20)
	call := `{"role":"assistant","tool_calls":[{"function":{"name":"f","arguments":{"a":"` + long + `"}}}]}`
	for name, tc := range map[string]struct {
		messages     string
		mostReserved int64
	}{
		"long texts are not copied": {`{"role":"user","content":"` + long + `","images":["` + long + `"]}`, 0},
		"arguments are":             {call, 5 << 20},
		"many short messages":       {strings.Repeat(`{"role":"assistant","thinking":"a","content":"a"},`, 5000) + `{"role":"user"}`, 20 << 20},
	} {
		for _, to := range dialect.TranslationTargets(dialect.ChatRoute, false) {
			var reserved int64
			source := Source{Route: dialect.ChatRoute, Body: []byte(`{"messages":[` + tc.messages + `]}`)}
			source.Hold = func(n int64) error { reserved += n; return nil }
			var before, after runtime.MemStats
			runtime.ReadMemStats(&before)
			_, err := Translate(source, to)
			runtime.ReadMemStats(&after)
			// All that was allocated counts here, also the garbage.
			if taken := int64(after.TotalAlloc - before.TotalAlloc); err != nil || taken > 3*reserved+1<<20 || reserved > tc.mostReserved {
				t.Errorf("%s, %s: took %d bytes, reserved %d; %v", name, to, taken, reserved, err)
			}
		}
	}
	short := errors.New("short")
	source := Source{Route: dialect.ChatRoute, Body: []byte(`{"messages":[` + call + `]}`), Hold: func(int64) error { return short }}
	if _, err := Translate(source, dialect.ChatCompletionsRoute); !errors.Is(err, short) {
		t.Errorf("without memory: %v", err)
	}
	source = Source{Route: dialect.ChatRoute, Body: []byte(`{"messages":[{"images":[` + strings.Repeat(`"",`, maxPromptItems) + `""]}]}`)}
	if _, err := Translate(source, dialect.ChatCompletionsRoute); err == nil || !strings.Contains(err.Error(), "maximum of 100000") {
		t.Errorf("too many parts: %v", err)
	}
}

func TestANamespaceIsReservedForEachOfItsTools(t *testing.T) {
	var tools []string
	for i := range 5000 {
		tools = append(tools, fmt.Sprintf(`{"type":"custom","name":"f%d"}`, i))
	}
	body := `{"input":"a","tools":[{"type":"namespace","name":"` + strings.Repeat("n", 500) + `","tools":[` + strings.Join(tools, ",") + `]}]}`
	var reserved int64
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	source := Source{Route: dialect.ResponsesRoute, Body: []byte(body), Hold: func(n int64) error { reserved += n; return nil }}
	_, err := Translate(source, dialect.ChatCompletionsRoute)
	runtime.ReadMemStats(&after)
	if taken := int64(after.TotalAlloc - before.TotalAlloc); err != nil || taken > 3*reserved {
		t.Errorf("took %d bytes with the garbage, reserved %d; %v", taken, reserved, err)
	}
}

// FuzzTranslate checks that any body is refused by name, or becomes valid JSON.
func FuzzTranslate(f *testing.F) {
	for _, tc := range clientRequests {
		f.Add(tc.body)
	}
	f.Add(`{"input":["a"],"dimensions":2}`)
	routes := []string{
		dialect.GenerateRoute, dialect.ChatRoute, dialect.ChatCompletionsRoute, dialect.CompletionsRoute,
		dialect.ResponsesRoute, dialect.MessagesRoute, dialect.EmbedRoute, dialect.OldEmbeddingsRoute, dialect.EmbeddingsRoute,
	}
	f.Fuzz(func(t *testing.T, body string) {
		for _, from := range routes {
			for _, to := range slices.Concat(dialect.TranslationTargets(from, false), dialect.TranslationTargets(from, true)[:1]) {
				out, err := Translate(Source{Route: from, Body: []byte(body)}, to)
				if err != nil && !errors.As(err, new(*FieldError)) {
					t.Fatalf("%s to %s: %v", from, to, err)
				}
				if err == nil && out.Body != nil && !json.Valid(out.Body.Bytes()) {
					t.Fatalf("%s to %s: %s", from, to, out.Body.Bytes())
				}
			}
		}
	})
}
