package engine

import (
	"net/url"
	"slices"
	"strings"
	"testing"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/dialect"
	"github.com/ollamamax/ollamamax/internal/dialect/translate"
)

func TestEachKindGetsARequestThatItAccepts(t *testing.T) {
	const (
		hi      = `"messages":[{"role":"user","content":"hi"}]`
		bare    = `["messages","model","stream"]`
		raw     = `"prompt":"hi","raw":true`
		thought = `"messages":[{"role":"assistant","content":"a","thinking":"b"},{"role":"user","content":"c"}]`
		begun   = `"messages":[{"role":"user","content":"a"},{"role":"assistant","content":"b"}]`
		shots   = `"messages":[{"role":"assistant","tool_calls":[{"function":{"name":"f"}},{"function":{"name":"g"}}]},
			{"role":"tool","images":["iVBORw0KGgo="]},{"role":"tool","content":"2"}]`
	)
	for _, tc := range []struct {
		kind          *kind
		members       string
		path, want    string // a gjson path in the translation, and its value
		wantedDropped string
	}{
		{vLLMKind, raw, "max_tokens", "8174", ""},
		{sgLangKind, raw, "max_tokens", "8174", ""},
		{llamaServerKind, raw, "max_tokens", "", ""},
		{mlxKind, raw, "max_tokens", "32768", ""},
		{mlxKind, hi, "max_tokens", "32768", ""},
		{vLLMKind, hi, "max_tokens", "", ""},
		{vLLMKind, hi + `,"options":{"num_predict":32000}`, "max_tokens", "", ""},
		{vLLMKind, hi + `,"options":{"num_predict":8000}`, "max_tokens", "8000", ""},
		{vLLMKind, raw + `,"options":{"num_predict":32000}`, "max_tokens", "8174", ""},
		{groqKind, hi + `,"options":{"num_predict":9}`, "[max_tokens,max_completion_tokens]", "[9]", ""},
		{openAIServiceKind, hi + `,"options":{"num_predict":9}`, "max_completion_tokens", "9", ""},
		{togetherKind, hi, "max_tokens", "8174", ""},
		{togetherKind, hi + `,"options":{"num_predict":32000}`, "max_tokens", "8174", ""},
		{openRouterKind, hi + `,"options":{"num_predict":32000}`, "max_tokens", "", ""},

		{sgLangKind, hi + `,"options":{"top_k":0}`, "top_k", "-1", ""},
		{mlxKind, hi + `,"options":{"top_k":-1}`, "top_k", "0", ""},
		{mlxKind, hi + `,"options":{"top_k":40.0}`, "top_k", "40", ""},
		{vLLMKind, hi + `,"options":{"repeat_penalty":1.1,"mirostat":1}`, "[repeat_penalty,repetition_penalty]", "[1.1]", "mirostat"},
		{openAIServiceKind, hi + `,"options":{"top_k":5,"min_p":0}`, "[top_k,min_p]", "[]", "top_k"},
		{openAIKind, hi + `,"options":{"repeat_penalty":1.1,"top_k":0}`, "@keys", `["messages","model","repeat_penalty","stream"]`, ""},
		{groqKind, hi + `,"options":{"presence_penalty":1,"frequency_penalty":0}`, "@keys", bare, "presence_penalty"},
		{groqKind, hi + `,"logprobs":true,"top_logprobs":2`, "@keys", bare, "logprobs top_logprobs"},
		{togetherKind, hi + `,"logprobs":true,"top_logprobs":2`, "[logprobs,top_logprobs]", "[]", "logprobs top_logprobs"},

		{lmStudioKind, hi + `,"format":"json"`, "response_format.json_schema.schema", `{"type":"object"}`, ""},
		{mlxKind, hi + `,"format":"json"`, "response_format", "", "format"},
		{groqKind, hi + `,"format":"json"`, "messages.0.content", `"Respond in JSON."`, ""},
		{togetherKind, hi + `,"format":"json"`, "messages.0.content", `"Respond in JSON."`, ""},

		{vLLMKind, hi + `,"think":false`, "[reasoning_effort,chat_template_kwargs.enable_thinking]", "[false]", ""},
		{llamaServerKind, hi + `,"think":false`, "[reasoning_effort,chat_template_kwargs.enable_thinking]", `["none",false]`, ""},
		{openAIKind, hi + `,"think":true`, "[reasoning_effort,chat_template_kwargs]", `["medium"]`, ""},
		{openRouterKind, hi + `,"think":false`, "[reasoning_effort,reasoning]", `[{"enabled":false}]`, ""},
		{togetherKind, hi + `,"think":"max"`, "reasoning_effort", `"high"`, ""},
		{lmStudioKind, hi + `,"think":"max"`, "reasoning_effort", `"high"`, ""},
		{mlxKind, hi + `,"think":"high"`, "reasoning_effort", "", "think"},
		{groqKind, thought, "messages.0.@keys", `["content","role"]`, "messages.thinking"},
		{sgLangKind, thought, "messages.0.reasoning_content", `"b"`, ""},
		{togetherKind, thought, "messages.0.reasoning_content", `"b"`, ""},
		{togetherKind, shots, "messages.1.name", `"f"`, ""},
		{openAIKind, begun, "continue_final_message", "", "prefill"},

		{openAIKind, shots, "[messages.#.role,messages.3.content.1.type]", `[["assistant","tool","tool","user"],"image_url"]`, ""},
		{llamaServerKind, shots, "[messages.#,messages.1.content.0.type]", `[3,"image_url"]`, ""},
		{mlxKind, shots, "messages.#", "3", "tool_result.image"},
	} {
		from, to := dialect.ChatRoute, dialect.ChatCompletionsRoute
		if strings.HasPrefix(tc.members, raw) {
			from, to = dialect.GenerateRoute, dialect.CompletionsRoute
		}
		target := translate.Target{Profile: tc.kind.can.Profile, Context: 8192, PromptBytes: 2}
		out, err := translate.Translate(translate.Source{Route: from, Body: []byte(`{"stream":false,` + tc.members + `}`), To: target}, to)
		if err != nil {
			t.Fatal(tc.members, err)
		}
		got := gjson.GetBytes(out.Body.Bytes(), tc.path).Raw
		if got != tc.want || strings.Join(out.Dropped, " ") != tc.wantedDropped {
			t.Errorf("%s%s, %s: %s is %s, dropped %q", tc.kind.name, tc.kind.product, tc.members, tc.path, got, out.Dropped)
		}
	}
}

func TestServicesAreRecognizedByTheirModelLists(t *testing.T) {
	for list, want := range map[string]string{
		listOf(`{"id":"m","owned_by":"system"}`, `{"id":"n","owned_by":"openai-internal"}`): "OpenAI",
		listOf(`{"id":"m","owned_by":"openai"}`):                                            "",
		listOf(`{"id":"m","active":true,"context_window":8192}`):                            "Groq",
		listOf(`{"id":"m","canonical_slug":"a/m","top_provider":{}}`):                       "OpenRouter",
		`[{"id":"m","object":"model","type":"chat","context_length":8192}]`:                 "Together",
	} {
		at := newBox(t, product{gets: map[string]string{"/v1/models": list}})
		got, err := Find(t.Context(), Config{URL: at.URL}, Deps{})
		if err != nil || got.Engine.Product != want || got.Models[0].Name != "m" || got.Engine.Can().Profile == nil {
			t.Errorf("%s: %+v, %v", list, got, err)
		}
	}
	if _, err := Find(t.Context(), Config{URL: newBox(t, answering(200, `[1]`)).URL}, Deps{}); err == nil {
		t.Error("any array counts as a model list")
	}
}

func TestARoutersModelHasItsContextBeforeItIsLoaded(t *testing.T) {
	for args, want := range map[string]int{
		`["--ctx-size","2048"]`:                                 2048,
		`["--ctx-size","2048","--parallel","2"]`:                1024,
		`["--ctx-size","2048","--parallel","2","--kv-unified"]`: 2048,
		`["--ctx-size","65536"]`:                                4096,
		`["--ctx-size","-1"]`:                                   0,
		`[]`:                                                    0,
	} {
		status := &Status{Engine: llamaServerKind.ready(), Models: []cluster.Model{{Name: "m", Context: contextIn(gjson.Parse(args), 4096)}}}
		if got := newContexts(nil).learn(status, nil).Models[0].Context; got != want {
			t.Errorf("%s: %d", args, got)
		}
	}
}

func TestALlamaServerIsFoundAtEitherDefaultAddress(t *testing.T) {
	for _, first := range []string{closedURL(t), newBox(t, answering(200, "<html>")).URL} {
		other := newBox(t, aLlamaServer).URL
		e, err := New(Config{Kind: cluster.LlamaServer, URL: first}, Deps{})
		if err != nil || e.alternateURL != nil {
			t.Fatal("an address in the settings has an alternative", err)
		}
		t.Cleanup(e.closeIdle)
		e.alternateURL, _ = url.Parse(other)
		got, err := e.probeDefaults(t.Context(), true)
		if err != nil || e.Where() != other || !slices.ContainsFunc(got.Models, func(m cluster.Model) bool { return m.Name == "m:q4" }) {
			t.Errorf("%+v at %s: %v", got, e.Where(), err)
		}
	}
}
