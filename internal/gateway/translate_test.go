package gateway

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/klauspost/compress/zstd"
	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/dialect"
	"github.com/ollamamax/ollamamax/internal/engine/enginetest"
)

// byRoute lends slots of the nodes in their order, but only of those that have a route for the request.
type byRoute struct{ inOrder }

func (o byRoute) Acquire(_ context.Context, r *cluster.Claim, tried []cluster.EngineID) (*cluster.Lease, error) {
	if lease := o.Try(r, tried); lease != nil {
		return lease, nil
	}
	return nil, cluster.ErrNobody
}

func (o byRoute) Try(r *cluster.Claim, tried []cluster.EngineID) *cluster.Lease {
	unable := func(n *cluster.Node) bool { return n.Engine.RouteFor(&r.Request) == "" }
	return slices.DeleteFunc(slices.Clone(o.inOrder), unable).Try(r, tried)
}

// mixedCluster is a gateway whose nodes a, b, ... have fake engines that claim only some routes.
type mixedCluster struct {
	http.Handler
	gateway *Gateway
	nodes   []*cluster.Node
	engines []*enginetest.Server
	urls    []string

	mu   sync.Mutex
	sent []string // node, route and body of each request that an engine got
}

func newMixedCluster(t *testing.T, kind enginetest.Kind, routes ...[]string) *mixedCluster {
	h, transport := &mixedCluster{}, &http.Transport{}
	t.Cleanup(transport.CloseIdleConnections)
	for i, has := range routes {
		engine := enginetest.New(enginetest.Config{Kind: kind, Models: testModels, Slots: 8, Length: 40})
		server := httptest.NewServer(engine)
		t.Cleanup(server.Close)
		n := testNodes(cluster.NodeID(rune('a' + i)))[0]
		n.Engine = &cluster.Engine{
			Kind: cluster.OpenAI, Condition: cluster.EngineReady, Routes: has,
			Abilities: &cluster.Abilities{Continues: cluster.ByFlag},
		}
		n.Models = []cluster.Model{{Name: "gone"}} // the engine lacks it
		for _, m := range testModels {
			n.Models = append(n.Models, cluster.Model{Name: m.Name, Size: 1})
		}
		h.nodes, h.engines, h.urls = append(h.nodes, n), append(h.engines, engine), append(h.urls, server.URL)
	}
	h.gateway = newGateway(t, byRoute{h.nodes}, h.nodes, func(node string, r *http.Request) (*http.Response, error) {
		body, _ := io.ReadAll(r.Body)
		h.mu.Lock()
		h.sent = append(h.sent, node+" "+r.URL.Path+" "+string(body))
		h.mu.Unlock()
		out, _ := http.NewRequestWithContext(r.Context(), r.Method, h.urls[node[0]-'a']+r.URL.Path, bytes.NewReader(body))
		out.Header = r.Header
		return transport.RoundTrip(out)
	})
	mux := http.NewServeMux()
	h.gateway.Register(mux)
	h.Handler = mux
	t.Cleanup(func() {
		if held := h.gateway.bodies.held.Load(); held != 0 {
			t.Errorf("%d bytes were not given back", held)
		}
	})
	return h
}

// takeSent returns what the engines got since the last call.
func (h *mixedCluster) takeSent() []string {
	h.mu.Lock()
	defer h.mu.Unlock()
	sent := h.sent
	h.sent = nil
	return sent
}

const wholeSchema = `{"type":"object","properties":{"city":{"type":"string","minLength":2}},"additionalProperties":false}`

// features has the same request in each API format that can express it.
var features = []struct {
	name, model, prompt string
	in                  map[string]string // the members that say it, by route; nil if it needs none
	arrives             string            // in the engine's request
}{
	{name: "plain", model: "m", prompt: "tell me"},
	{name: "error", model: "gone", prompt: "tell me"},
	{name: "tools", model: "tools", prompt: "CALL it", arrives: wholeSchema, in: map[string]string{
		dialect.ChatRoute:            `"tools":[{"type":"function","function":{"name":"weather","parameters":` + wholeSchema + `}}]`,
		dialect.ChatCompletionsRoute: `"tools":[{"type":"function","function":{"name":"weather","parameters":` + wholeSchema + `}}]`,
		dialect.ResponsesRoute:       `"tools":[{"type":"function","name":"weather","parameters":` + wholeSchema + `}]`,
		dialect.MessagesRoute:        `"tools":[{"name":"weather","input_schema":` + wholeSchema + `}]`,
	}},
	{name: "thinking", model: "thinks", prompt: "why", arrives: `"low"`, in: map[string]string{
		dialect.GenerateRoute:        `"think":"low"`,
		dialect.ChatRoute:            `"think":"low"`,
		dialect.ChatCompletionsRoute: `"reasoning_effort":"low"`,
		dialect.ResponsesRoute:       `"reasoning":{"effort":"low"}`,
		dialect.MessagesRoute:        `"output_config":{"effort":"low"}`,
	}},
	{name: "schema", model: "m", prompt: "a city", arrives: wholeSchema, in: map[string]string{
		dialect.GenerateRoute:        `"format":` + wholeSchema,
		dialect.ChatRoute:            `"format":` + wholeSchema,
		dialect.ChatCompletionsRoute: `"response_format":{"type":"json_schema","json_schema":{"name":"n","schema":` + wholeSchema + `}}`,
		dialect.ResponsesRoute:       `"text":{"format":{"type":"json_schema","name":"n","schema":` + wholeSchema + `}}`,
		dialect.MessagesRoute:        `"output_config":{"format":{"type":"json_schema","schema":` + wholeSchema + `}}`,
	}},
}

// limitIn has a limit of tokens for each route. bodyFor gives /v1/messages the same.
var limitIn = map[string]string{
	dialect.GenerateRoute: `"options":{"num_predict":40}`, dialect.ChatRoute: `"options":{"num_predict":40}`,
	dialect.ChatCompletionsRoute: `"max_tokens":40`, dialect.CompletionsRoute: `"max_tokens":40`, dialect.ResponsesRoute: `"max_output_tokens":40`,
}

// wholePaths tells where a whole body has its text, its thinking, its call's name and its count of tokens.
var wholePaths = map[string][4]string{
	dialect.GenerateRoute:    {"response", "thinking", "-", "eval_count"},
	dialect.ChatRoute:        {"message.content", "message.thinking", "message.tool_calls.0.function.name", "eval_count"},
	dialect.CompletionsRoute: {"choices.0.text", "-", "-", "usage.completion_tokens"},
	dialect.ChatCompletionsRoute: {
		"choices.0.message.content", "choices.0.message.reasoning",
		"choices.0.message.tool_calls.0.function.name", "usage.completion_tokens",
	},
	dialect.ResponsesRoute: {
		`output.#(type=="message").content.0.text`, `output.#(type=="reasoning").summary.0.text`,
		`output.#(type=="function_call").name`, "usage.output_tokens",
	},
	dialect.MessagesRoute: {
		`content.#(type=="text").text`, `content.#(type=="thinking").thinking`,
		`content.#(type=="tool_use").name`, "usage.output_tokens",
	},
}

// meaning returns the text, the thinking, the called tool and the count of tokens of a response.
func meaning(t *testing.T, route, response string, stream bool) (found [4]string) {
	t.Helper()
	if !stream {
		for i, path := range wholePaths[route] {
			found[i] = gjson.Get(response, path).String()
		}
		if found[2] != "" { // on /v1/responses, an Ollama leaves out the text before a call
			found[0] = ""
		}
		return found
	}
	s := listen(t, route, response)
	if s.ends != 1 || s.failures != 0 {
		t.Errorf("%d ends and %d failures:\n%s", s.ends, s.failures, response)
	}
	if s.tools != "" && strings.Contains(response, `"name":"weather"`) {
		found[2] = "weather"
	}
	return [4]string{s.text, s.thinking, found[2], fmt.Sprint(s.output)}
}

func TestEveryClientFormUsesEveryEngineForm(t *testing.T) {
	for _, engine := range generating {
		h := newMixedCluster(t, enginetest.KindOllama, []string{engine})
		for _, client := range generating {
			raw := client == dialect.CompletionsRoute || engine == dialect.CompletionsRoute
			possible := client == engine || slices.Contains(dialect.TranslationTargets(client, raw), engine)
			for _, f := range features {
				if f.in != nil && (f.in[client] == "" || f.in[engine] == "") {
					continue
				}
				for _, stream := range []bool{false, true} {
					bodyIn := func(route string) string {
						more := []string{fmt.Sprint(`"stream":`, stream), f.in[route], limitIn[route]}
						if raw && route == dialect.GenerateRoute {
							more = append(more, `"raw":true`)
						}
						if stream && strings.HasSuffix(route, "/completions") {
							more = append(more, `"stream_options":{"include_usage":true}`)
						}
						return bodyFor(route, f.model, f.prompt, strings.Join(slices.DeleteFunc(more, func(s string) bool { return s == "" }), ","))
					}
					t.Run(fmt.Sprintf("%s to %s, %s, stream %v", client, engine, f.name, stream), func(t *testing.T) {
						direct := do(h.engines[0], "POST", engine, bodyIn(engine))
						got, sent := do(h, "POST", client, bodyIn(client)), h.takeSent()
						switch {
						case !possible: // one is a conversation and the other a text, which only the engine's template could join
							if got.Code != http.StatusNotImplemented || len(sent) > 0 {
								t.Errorf("%d %s; the engine got %q", got.Code, got.Body, sent)
							}
						case len(sent) != 1 || !strings.HasPrefix(sent[0], "a "+engine+" ") || !strings.Contains(sent[0], f.arrives):
							t.Errorf("the engine got %q", sent)
						case f.name == "error":
							sameError(t, client, direct, got)
						default:
							want := meaning(t, engine, direct.Body.String(), stream)
							if want[0] == "" && want[2] == "" || (want[1] != "") != (f.name == "thinking") || (want[2] != "") != (f.name == "tools") {
								t.Fatalf("the engine itself says %q", want)
							}
							if says := meaning(t, client, got.Body.String(), stream); got.Code != http.StatusOK || says != want {
								t.Errorf("%d %q\nwant %q\n%s", got.Code, says, want, got.Body)
							}
						}
					})
				}
			}
		}
	}
}

// sameError checks that a client gets the engine's error in its own form.
func sameError(t *testing.T, client string, engines, got *httptest.ResponseRecorder) {
	t.Helper()
	message := gjson.Get(engines.Body.String(), "error.message").Str + gjson.Get(engines.Body.String(), "error").Str
	path := "error.message"
	if dialect.DialectOf(client) == dialect.OllamaDialect {
		path = "error"
	}
	isAnthropics := gjson.Get(got.Body.String(), "type").Str == "error"
	if got.Code != engines.Code || message == "" || gjson.Get(got.Body.String(), path).Str != message ||
		isAnthropics != (client == dialect.MessagesRoute) {
		t.Errorf("%d %s\nthe engine said %d %s", got.Code, got.Body, engines.Code, engines.Body)
	}
}

var chatOnly = []string{dialect.ChatCompletionsRoute}

func TestATranslatedResponseSurvivesItsEngine(t *testing.T) {
	has := []string{dialect.ChatCompletionsRoute, dialect.CompletionsRoute}
	h := newMixedCluster(t, enginetest.KindOpenAI, has, has)
	for _, tc := range []struct{ route, model, more, secondGets string }{
		{dialect.ChatRoute, "m", "", `"continue_final_message":true`},
		{dialect.GenerateRoute, "m", `,"options":{"num_predict":30}`, `"max_tokens":13`},
		{dialect.GenerateRoute, "m", `,"raw":true,"options":{"num_predict":30}`, `b /v1/completions`},
		{dialect.ResponsesRoute, "m", "", `"continue_final_message":true`},
		{dialect.MessagesRoute, "m", "", `"continue_final_message":true`},
		{dialect.ChatRoute, "thinks", "", `"content":"tell me","role":"user"}]`}, // from the beginning
		{dialect.MessagesRoute, "thinks", "", `"content":"tell me","role":"user"}]`},
	} {
		body := bodyFor(tc.route, tc.model, "tell me", `"stream":true`+tc.more)
		h.engines[0].SetFault(enginetest.Fault{})
		want := meaning(t, tc.route, do(h, "POST", tc.route, body).Body.String(), true)
		for _, kind := range []enginetest.FaultKind{enginetest.FaultReset, enginetest.FaultTruncate, enginetest.FaultError500, enginetest.FaultGarbage} {
			h.takeSent()
			h.engines[0].SetFault(enginetest.Fault{Kind: kind, After: 17})
			got, sent := meaning(t, tc.route, do(h, "POST", tc.route, body).Body.String(), true), h.takeSent()
			sent = slices.DeleteFunc(sent, func(request string) bool { return strings.Contains(request, `"stream":false`) }) // the count
			if got != want || len(sent) != 2 || !strings.Contains(sent[1], tc.secondGets) {
				t.Errorf("%s %s, %v: %q\nwant %q\nthe engines got %q", tc.route, body, kind, got, want, sent)
			}
		}
	}
	whole := bodyFor(dialect.ChatRoute, "m", "tell me", `"stream":false`)
	got := meaning(t, dialect.ChatRoute, do(h, "POST", dialect.ChatRoute, whole).Body.String(), false)
	h.engines[0].SetFault(enginetest.Fault{})
	if want := meaning(t, dialect.ChatRoute, do(h, "POST", dialect.ChatRoute, whole).Body.String(), false); got != want || got[0] == "" {
		t.Errorf("an answer in one body: %q\nwant %q", got, want)
	}
}

func TestAFieldThatCannotBeTranslatedGoesToAHolderOfTheClientsFormOrIsRefused(t *testing.T) {
	const body = `{"model":"m","stream":false,"messages":[{"role":"user","content":"hi"}],"options":{"num_predict":3},"Stream":false}`
	h := newMixedCluster(t, enginetest.KindOllama, chatOnly, []string{dialect.ChatRoute})
	if got, sent := do(h, "POST", dialect.ChatRoute, body), h.takeSent(); got.Code != 200 || !slices.Equal(sent, []string{"b /api/chat " + body}) {
		t.Errorf("%d %s; the engines got %q", got.Code, got.Body, sent)
	}
	h = newMixedCluster(t, enginetest.KindOllama, []string{dialect.ChatCompletionsRoute, dialect.MessagesRoute})
	got := do(h, "POST", dialect.ChatRoute, body)
	if message := gjson.Get(got.Body.String(), "error").Str; got.Code != 400 || !strings.Contains(message, `"stream"`) || h.takeSent() != nil {
		t.Errorf("%d %s", got.Code, got.Body)
	}
}

func TestASuffixIsRefusedIfTheEngineWouldIgnoreIt(t *testing.T) {
	h := newMixedCluster(t, enginetest.KindOpenAI, []string{dialect.ChatCompletionsRoute, dialect.CompletionsRoute})
	const body = `{"model":"m","prompt":"a","suffix":"c"}`
	got, sent := do(h, "POST", dialect.GenerateRoute, body), h.takeSent()
	if got.Code != 200 || len(sent) != 1 || !strings.Contains(sent[0], `"suffix":"c"`) {
		t.Errorf("%d %s; the engine got %q", got.Code, got.Body, sent)
	}
	h.nodes[0].Engine.Abilities.IgnoresSuffix = true
	if got := do(h, "POST", dialect.GenerateRoute, body); got.Code != 400 || !strings.Contains(got.Body.String(), "suffix") {
		t.Errorf("%d %s", got.Code, got.Body)
	}
}

func TestATranslatedChatGetsASeedAsAnUntranslatedOneDoes(t *testing.T) {
	h := newMixedCluster(t, enginetest.KindOpenAI, chatOnly)
	h.nodes[0].Engine.Abilities.CheapSeed = true
	for _, route := range []string{dialect.ChatCompletionsRoute, dialect.ChatRoute, dialect.GenerateRoute} {
		do(h, "POST", route, bodyFor(route, "m", "hi", `"stream":true`))
		if sent := h.takeSent(); len(sent) != 1 || !strings.Contains(sent[0], `"seed":`) {
			t.Errorf("%s: the engine got %q", route, sent)
		}
	}
}

func TestAdviceIsLeftOutAndNamed(t *testing.T) {
	h := newMixedCluster(t, enginetest.KindOpenAI, chatOnly)
	got := do(h, "POST", dialect.ChatRoute, bodyFor(dialect.ChatRoute, "m", "hi", `"keep_alive":"1h","options":{"num_ctx":9,"num_predict":2}`))
	if dropped := got.Header().Get(droppedHeader); got.Code != 200 || dropped != "keep_alive, num_ctx" {
		t.Errorf("%d, dropped %q: %s", got.Code, dropped, got.Body)
	}
}

func TestARequestWithoutAPromptGetsOllamasResponse(t *testing.T) {
	h := newMixedCluster(t, enginetest.KindOpenAI, []string{dialect.ChatCompletionsRoute, dialect.EmbeddingsRoute})
	for _, tc := range []struct{ route, members, want string }{
		{dialect.GenerateRoute, `"prompt":"","system":"","options":null`, `"done_reason":"load","model":"m","response":""`},
		{dialect.GenerateRoute, `"keep_alive":0`, `"done_reason":"unload"`},
		{dialect.ChatRoute, `"messages":[]`, `"done_reason":"load","message":{"content":"","role":"assistant"}`},
		{dialect.EmbedRoute, `"input":""`, `"embeddings":[]`},
		{dialect.OldEmbeddingsRoute, `"keep_alive":0`, `{"embedding":[],"still_loaded":["a"]}`},
	} {
		got := do(h, "POST", tc.route, `{"model":"m",`+tc.members+`}`)
		if got.Code != 200 || !strings.Contains(got.Body.String(), tc.want) || h.takeSent() != nil {
			t.Errorf("%s %s: %d %s", tc.route, tc.members, got.Code, got.Body)
		}
	}
}

// withAlias knows the alias "best" for the model m.
type withAlias struct{ byRoute }

func (withAlias) Resolve(name string) []string { return map[string][]string{"best": {"m"}}[name] }

func TestATranslatedRequestMayBeCompressedAndUseAnyNameOfItsModel(t *testing.T) {
	h := newMixedCluster(t, enginetest.KindOpenAI, chatOnly)
	h.gateway.deps.Scheduler = withAlias{byRoute{h.nodes}}
	encoder, _ := zstd.NewWriter(nil, zstd.WithEncoderConcurrency(1))
	defer encoder.Close()
	for _, name := range []string{"best", "M:latest"} {
		body := encoder.EncodeAll([]byte(bodyFor(dialect.ResponsesRoute, name, "hi", "")), nil)
		got, sent := do(h, "POST", dialect.ResponsesRoute, string(body), "Content-Encoding", "zstd"), h.takeSent()
		if got.Code != 200 || len(sent) != 1 || !strings.Contains(sent[0], `"model":"m"`) {
			t.Errorf("%s: %d %s; the engine got %q", name, got.Code, got.Body, sent)
		}
	}
}

func TestAKeyForSomeModelsUsesThemByTranslation(t *testing.T) {
	h := newMixedCluster(t, enginetest.KindOpenAI, chatOnly)
	withKey := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		h.ServeHTTP(w, r.WithContext(cluster.WithCaller(r.Context(), cluster.Caller{User: "u", Models: []string{"m"}})))
	})
	got := do(withKey, "POST", dialect.ChatRoute, bodyFor(dialect.ChatRoute, "m", "hi", `"novelty":1,"keep_alive":"1h"`))
	if dropped := got.Header().Get(droppedHeader); got.Code != 200 || dropped != "novelty, keep_alive" {
		t.Errorf("%d, dropped %q: %s", got.Code, dropped, got.Body)
	}
	if names := gjson.Get(do(withKey, "GET", "/api/tags", "").Body.String(), "models.#.name").Raw; names != `["m:latest"]` {
		t.Errorf("tags has %s", names)
	}
	if got := do(withKey, "POST", "/api/show", `{"model":"thinks"}`); got.Code != http.StatusForbidden {
		t.Errorf("show of another model: %d %s", got.Code, got.Body)
	}
}

func TestATranslationStaysWithinTheBudgetForBodies(t *testing.T) {
	h := newMixedCluster(t, enginetest.KindOpenAI, chatOnly)
	body := `{"model":"m","messages":[` + strings.Repeat(`{"role":"user"},`, 2000) + `{"role":"user"}]}`
	for budget, want := range map[int64]int{1 << 20: http.StatusServiceUnavailable, 8 << 20: http.StatusOK} {
		h.gateway.bodies.max = budget
		if got := do(h, "POST", dialect.ChatRoute, body); got.Code != want {
			t.Errorf("with %d bytes: %d %.200s", budget, got.Code, got.Body)
		}
	}
}
