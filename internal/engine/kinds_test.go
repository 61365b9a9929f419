package engine

import (
	"errors"
	"io"
	"log/slog"
	"maps"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/cluster/abilitytest"
	"github.com/ollamamax/ollamamax/internal/dialect"
)

// product is a server that answers probes as one engine does.
type product struct {
	gets    map[string]string // bodies by path and query
	posts   []string          // the routes that refuse an empty request, and do not take GET
	unknown int               // the status of all other requests; 0 means 404
	header  map[string]string
}

func (p product) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	for key, value := range p.header {
		w.Header().Set(key, value)
	}
	body, isGet := p.gets[r.URL.RequestURI()]
	switch isPost := slices.Contains(p.posts, r.URL.Path); {
	case isGet && r.Method == http.MethodGet:
	case r.URL.Path == "/api/show" && r.Method == http.MethodPost && p.gets["/api/tags"] != "":
		body = `{"parameters":""}`
	case isPost && r.Method == http.MethodGet:
		w.WriteHeader(http.StatusMethodNotAllowed)
	case isPost:
		w.WriteHeader(http.StatusBadRequest)
	case p.unknown != 0:
		w.WriteHeader(p.unknown)
		body = `{"error":"Unexpected endpoint or method."}`
	default:
		w.WriteHeader(http.StatusNotFound)
	}
	_, _ = io.WriteString(w, body)
}

// with returns the product with another body at a path.
func (p product) with(path, body string) product {
	p.gets = maps.Clone(p.gets)
	p.gets[path] = body
	return p
}

func listOf(models ...string) string {
	return `{"object":"list","data":[` + strings.Join(models, ",") + `]}`
}

var (
	anOllama = product{gets: map[string]string{
		"/api/version": `{"version":"0.40.4"}`, "/api/ps": `{"models":[]}`, "/api/tags": `{"models":[{"name":"m:latest","digest":"1"}]}`,
		"/v1/models": listOf(`{"id":"m:latest","owned_by":"library"}`),
	}}
	aVLLM = product{
		gets:  map[string]string{"/v1/models": listOf(`{"id":"Org/M","owned_by":"vllm","max_model_len":8192}`), "/version": `{"version":"0.35.0"}`},
		posts: []string{dialect.ChatCompletionsRoute, "/v2/rerank", "/tokenize"},
	}
	aLlamaServer = product{
		gets: map[string]string{
			"/health": `{"status":"ok"}`, "/v1/models": listOf(`{"id":"m:q4","owned_by":"llamacpp","meta":{"n_ctx":1024,"size":7}}`),
			"/api/tags": `{"models":[{"name":"m:q4"}]}`,
			"/props": `{"total_slots":4,"build_info":"b11669","chat_template":"<think>","modalities":{"vision":true},
				"chat_template_caps":{"supports_tool_calls":true}}`,
		},
		posts: []string{dialect.ChatCompletionsRoute, "/v1/messages/count_tokens", "/infill"},
	}
	anMLX = product{
		gets: map[string]string{
			"/v1/models": listOf(`{"id": "a/m", "object": "model", "created": 1}`, `{"id": "a/n", "object": "model", "created": 1}`),
		},
		posts:  []string{dialect.ChatCompletionsRoute, dialect.CompletionsRoute},
		header: map[string]string{"Server": "BaseHTTP/0.6 Python/3.12.1"},
	}
	aCluster = product{gets: anOllama.gets, header: map[string]string{nodeHeader: "office"}}
)

// box is an address at which any server can run. It notes the requests.
type box struct {
	*httptest.Server
	mu     sync.Mutex
	server http.Handler
	asked  []string
	bodies int64 // bytes
}

func newBox(t *testing.T, server http.Handler) *box {
	b := &box{server: server}
	b.Server = httptest.NewServer(b)
	t.Cleanup(b.Close)
	return b
}

func (b *box) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	b.mu.Lock()
	b.asked = append(b.asked, r.Method+" "+r.URL.RequestURI())
	if r.URL.Path != "/api/show" { // its body names a model, but starts no work
		b.bodies += r.ContentLength
	}
	server := b.server
	b.mu.Unlock()
	server.ServeHTTP(w, r)
}

// run replaces the server.
func (b *box) run(server http.Handler) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.server = server
}

// requests returns the requests since the last call, and the bytes of all bodies.
func (b *box) requests() ([]string, int64) {
	b.mu.Lock()
	defer b.mu.Unlock()
	asked := b.asked
	b.asked = nil
	return asked, b.bodies
}

// added returns an engine that is not its node's main one.
func added(t *testing.T, cfg Config, deps Deps) *Engine {
	t.Helper()
	deps.Name, deps.Log, deps.Changed = "box", slog.New(slog.DiscardHandler), func() {}
	e, err := New(cfg, deps)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(e.closeIdle)
	return e
}

// probedStatus is Refresh without its timeout.
func probedStatus(t *testing.T, e *Engine) *Status {
	e.update(t.Context(), true)
	return e.Status()
}

func TestEachKindIsFoundOutWithoutAnyWork(t *testing.T) {
	type (
		models = []cluster.Model
		loaded = []cluster.Loaded
	)
	basic := []string{dialect.ChatCompletionsRoute, dialect.CompletionsRoute, dialect.EmbeddingsRoute}
	for _, tc := range []struct {
		name   string
		server product
		want   Status
		way    cluster.Continuation
		never  string // a request that would start work
	}{
		{
			name: "Ollama", server: anOllama, way: cluster.ByRendering,
			want: Status{Engine: cluster.Engine{Kind: cluster.Ollama, Version: "0.40.4"}, Models: models{{Name: "m:latest", Digest: "1"}}},
		},
		{
			name: "Ollama without models", way: cluster.ByRendering,
			server: anOllama.with("/v1/models", `{"object":"list","data":null}`).with("/api/tags", `{"models":[]}`),
			want:   Status{Engine: cluster.Engine{Kind: cluster.Ollama, Version: "0.40.4"}},
		},
		{
			name: "Ollama with a namespace called vllm", way: cluster.ByRendering,
			server: anOllama.with("/v1/models", listOf(`{"id":"vllm/m:latest","owned_by":"vllm"}`)).with("/api/tags", `{"models":[]}`),
			want:   Status{Engine: cluster.Engine{Kind: cluster.Ollama, Version: "0.40.4"}},
		},
		{
			name: "llama-server", server: aLlamaServer, way: cluster.ByPrefill,
			want: Status{
				Engine: cluster.Engine{Kind: cluster.LlamaServer, Version: "b11669", Routes: []string{dialect.ChatCompletionsRoute, "/infill", "/v1/messages/count_tokens"}},
				Models: models{{Name: "m:q4", Size: 7, Thinks: true, Tools: true, Vision: true}}, Loaded: loaded{{Name: "m:q4", ContextLength: 1024}},
				Slots: 4,
			},
		},
		{
			name: "llama-server as a router", way: cluster.ByPrefill, never: "model=cold",
			server: product{posts: basic, gets: map[string]string{
				"/health": `{}`, "/props": `{"role":"router","build_info":"b11669"}`,
				"/props?autoload=false&model=a%2Fhot": `{"total_slots":4,"default_generation_settings":{"n_ctx":512}}`,
				"/v1/models": listOf(`{"id":"a/hot","owned_by":"llamacpp","status":{"value":"loaded"},"context_length":4096}`,
					`{"id":"cold","owned_by":"llamacpp","status":{"value":"unloaded","args":["--embeddings","--parallel","3"]}}`),
			}},
			want: Status{
				Engine: cluster.Engine{Kind: cluster.LlamaServer, Version: "b11669", Routes: basic},
				Models: models{{Name: "a/hot", Slots: 4}, {Name: "cold", Slots: 3, Embeds: true, OwnSeed: true}},
				Loaded: loaded{{Name: "a/hot", ContextLength: 512}},
			},
		},
		{
			name: "vLLM", server: aVLLM, way: cluster.ByFlag,
			want: Status{
				Engine: cluster.Engine{Kind: cluster.OpenAI, Product: "vLLM", Version: "0.35.0", Routes: aVLLM.posts},
				Models: models{{Name: "Org/M"}}, Loaded: loaded{{Name: "Org/M", ContextLength: 8192}},
			},
		},
		{
			name: "SGLang", way: cluster.ByFlag, never: "/health",
			server: product{posts: []string{dialect.ChatCompletionsRoute, "/api/chat"}, gets: map[string]string{
				"/v1/models": listOf(`{"id":"m:8b","owned_by":"sglang"}`), "/api/tags": `{"models":[{"name":"m:8b"}]}`,
				"/model_info": `{"is_generation":true,"has_image_understanding":true}`,
				"/server_info": `{"version":"0.5.9","max_running_requests":null,"tool_call_parser":"qwen","reasoning_parser":null,
					"internal_states":[{"effective_max_running_requests_per_dp":48},{"effective_max_running_requests_per_dp":48}]}`,
			}},
			want: Status{
				Engine: cluster.Engine{Kind: cluster.OpenAI, Product: "SGLang", Version: "0.5.9", Routes: []string{dialect.ChatCompletionsRoute}},
				Models: models{{Name: "m:8b", Tools: true, Vision: true}}, Loaded: loaded{{Name: "m:8b"}}, Slots: 96,
			},
		},
		{
			name: "LM Studio", way: cluster.ByRepeating,
			server: product{posts: basic, unknown: http.StatusOK, gets: map[string]string{
				"/v1/models": listOf(`{"id":"hot","owned_by":"organization_owner"}`, `{"id":"cold","owned_by":"organization_owner"}`),
				lmStudioList: `{"models":[{"type":"embedding","key":"cold","size_bytes":5,"loaded_instances":[]},
					{"type":"llm","key":"hot","size_bytes":9,"loaded_instances":[{"id":"hot","config":{"context_length":4096,"parallel":4}}],
					"capabilities":{"vision":true,"trained_for_tool_use":true,"reasoning":{"default":"on"}}}]}`,
			}},
			want: Status{
				Engine: cluster.Engine{Kind: cluster.OpenAI, Product: "LM Studio", Routes: basic},
				Models: models{{Name: "hot", Size: 9, Slots: 4, Thinks: true, Tools: true, Vision: true}, {Name: "cold", Size: 5, Embeds: true}},
				Loaded: loaded{{Name: "hot", ContextLength: 4096}},
			},
		},
		{
			name: "mlx_lm", server: anMLX, way: cluster.ByRepeating,
			want: Status{Engine: cluster.Engine{Kind: cluster.OpenAI, Product: "mlx_lm", Routes: anMLX.posts}, Models: models{{Name: "a/m"}, {Name: "a/n"}}},
		},
		{
			name: "llama-swap", way: cluster.ByRepeating, never: "model=",
			server: product{gets: map[string]string{
				"/api/version": `{"version":"250"}`,
				"/v1/models":   listOf(`{"id":"m:8b","owned_by":"llama-swap","status":{"value":"unloaded"},"supported_parameters":["tools"]}`),
			}},
			want: Status{
				Engine: cluster.Engine{Kind: cluster.OpenAI, Product: "llama-swap", Routes: llamaSwapKind.routes}, Models: models{{Name: "m:8b", Tools: true}},
			},
		},
		{
			name: "another server that looks for the model before the route", way: cluster.ByRepeating,
			server: product{gets: map[string]string{"/v1/models": listOf(`{"id":"m"}`)}},
			want:   Status{Engine: cluster.Engine{Kind: cluster.OpenAI, Routes: basic}, Models: models{{Name: "m"}}, Loaded: loaded{{Name: "m"}}},
		},
		{
			name: "a service that limits the rate", way: cluster.ByRepeating, never: "/v1/responses",
			server: product{gets: map[string]string{"/v1/models": listOf()}, unknown: http.StatusTooManyRequests},
			want:   Status{Engine: cluster.Engine{Kind: cluster.OpenAI, Routes: basic}},
		},
		{
			name: "another server that refuses all empty requests alike", way: cluster.ByRepeating,
			server: product{gets: map[string]string{"/v1/models": listOf()}, unknown: http.StatusBadRequest},
			want: Status{Engine: cluster.Engine{
				Kind: cluster.OpenAI, Routes: append(basic, "/v1/responses", "/v1/messages", "/v1/audio/transcriptions"),
			}},
		},
	} {
		t.Run(tc.name, func(t *testing.T) {
			at := newBox(t, tc.server)
			got, err := Find(t.Context(), Config{URL: at.URL + "/v1"}, Deps{})
			if err != nil {
				t.Fatal(err)
			}
			tc.want.Engine.Condition = cluster.EngineReady
			ignored := cmp.Options{cmpopts.IgnoreFields(cluster.Engine{}, "Abilities"), cmpopts.IgnoreFields(cluster.Model{}, "V1", "Tags")}
			if diff := cmp.Diff(&tc.want, got, ignored, cmpopts.IgnoreUnexported(Status{}), cmpopts.EquateEmpty()); diff != "" {
				t.Error(diff)
			}
			if can := got.Engine.Can(); can.Continues != tc.way || can.CheapSeed != (got.Engine.Kind != cluster.OpenAI) {
				t.Errorf("it can %+v", can)
			}
			asked, bodies := at.requests()
			if bodies > 0 || tc.never != "" && strings.Contains(strings.Join(asked, " "), tc.never) {
				t.Errorf("%d bytes of bodies, and these requests: %q", bodies, asked)
			}
		})
	}
}

func TestTheAbilitiesForTestsAreThoseOfTheRealKinds(t *testing.T) {
	for _, k := range []*kind{ollamaKind, llamaServerKind, openAIKind} {
		can := k.can
		can.Profile = nil
		if diff := cmp.Diff(can, *abilitytest.Of(k.id)); diff != "" {
			t.Errorf("%s: %s", k.id, diff)
		}
	}
	for _, k := range kinds {
		if k.product != "" && k.id != cluster.OpenAI {
			t.Errorf("other nodes take %s for a %s", k.product, k.id)
		}
	}
}

func TestAnAddedEngineFollowsItsKind(t *testing.T) {
	at := newBox(t, product{unknown: http.StatusBadGateway})
	e := added(t, Config{URL: at.URL}, Deps{})
	if got := probedStatus(t, e).Engine; got.Condition != cluster.EngineDown || got.Kind != "" || got.Has(dialect.ChatCompletionsRoute) {
		t.Errorf("before it has come up: %+v", got)
	}
	for _, step := range []struct {
		server        product
		called, route string
		stores        bool
	}{
		{anOllama, "ollama", "/api/chat", true},
		{aVLLM, "vLLM", "/v2/rerank", false},
		{aLlamaServer, "llama-server", "/infill", false},
		{anMLX, "mlx_lm", dialect.CompletionsRoute, false},
		{anOllama, "ollama", "/api/pull", true},
	} {
		before := e.Status().Engine
		at.run(step.server)
		got := probedStatus(t, e).Engine
		if got.Condition != cluster.EngineReady || got.Called() != step.called || got.Can().Stores != step.stores {
			t.Errorf("want %s, got %+v", step.called, got)
		}
		if !got.Has(step.route) || before.Has(step.route) {
			t.Errorf("%s: the routes were %q, and are %q", step.called, before.Routes, got.Routes)
		}
	}
}

func TestTheSettingsDecideTheKind(t *testing.T) {
	at := newBox(t, aVLLM)
	if got := probedStatus(t, newEngine(t, Config{URL: at.URL})).Engine; got.Kind != cluster.Ollama || !strings.Contains(got.Why, "no Ollama at") {
		t.Errorf("a main engine without a kind: %+v", got)
	}
	e := newEngine(t, Config{Kind: cluster.OpenAI, URL: at.URL})
	defer e.closeIdle()
	if got := probedStatus(t, e).Engine; got.Product != "vLLM" {
		t.Errorf("a vLLM as openai: %+v", got)
	}
	at.run(anOllama)
	if got := probedStatus(t, e).Engine; got.Called() != "openai" || got.Condition != cluster.EngineReady || got.Has("/api/pull") {
		t.Errorf("an Ollama as openai: %+v", got)
	}
}

func TestAnOllamaHasOnlyTheExtraRoutesThatItShows(t *testing.T) {
	newer := anOllama.with("/api/version", `{"version":"0.41.0-rc1"}`)
	newer.posts = []string{"/v1/rerank"}
	at := newBox(t, anOllama)
	e := added(t, Config{Kind: cluster.Ollama, URL: at.URL}, Deps{})
	if got := probedStatus(t, e).Engine; got.Has("/v1/audio/speech") || got.Has("/v1/rerank") || !got.Has("/api/new") {
		t.Errorf("0.40.4: %+v", got)
	}
	at.run(newer)
	for range 20 { // on a busy machine, a probe may run out of time for the routes
		if e.resetProbeState(); probedStatus(t, e).Engine.Has("/v1/rerank") {
			break
		}
	}
	if got := e.Status().Engine; !got.Has("/v1/audio/speech") || !got.Has("/v1/rerank") || got.Has("/infill") {
		t.Errorf("0.41: %+v", got)
	}
}

func TestAnEngineThatLoadsAModelIsNotAskedForItsRoutesAgain(t *testing.T) {
	swapped := func(status string) product {
		return aVLLM.with("/v1/models", listOf(`{"id":"m","status":{"value":"`+status+`"}}`))
	}
	at := newBox(t, swapped("unloaded"))
	e := added(t, Config{URL: at.URL}, Deps{})
	probedStatus(t, e)
	at.requests()
	at.run(swapped("loaded"))
	got := probedStatus(t, e)
	if asked, _ := at.requests(); len(got.Loaded) != 1 || !got.Engine.Has("/tokenize") || len(asked) != 1 {
		t.Errorf("%+v after %q", got, asked)
	}
}

func TestMLXHasLoadedTheModelOfItsLastResponse(t *testing.T) {
	at := newBox(t, anMLX)
	e := added(t, Config{URL: at.URL}, Deps{})
	probedStatus(t, e)
	for _, model := range []string{"a/n", "a/m"} {
		at.run(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
		ctx := cluster.WithRequest(t.Context(), &cluster.Request{Model: model})
		r, _ := http.NewRequestWithContext(ctx, http.MethodPost, "http://engine"+dialect.ChatCompletionsRoute, strings.NewReader("{}"))
		resp, err := e.RoundTrip(r)
		if err != nil {
			t.Fatal(err)
		}
		resp.Body.Close()
		at.run(anMLX)
		if got := probedStatus(t, e).Loaded; len(got) != 1 || got[0].Name != model {
			t.Errorf("after an answer of %s: %+v", model, got)
		}
	}
}

func TestAnOllamaMaxIsAnEngineOnlyIfThatIsAllowed(t *testing.T) {
	at := newBox(t, aCluster)
	if got := probedStatus(t, added(t, Config{URL: at.URL}, Deps{})).Engine; got.Condition != cluster.EngineDown ||
		!strings.Contains(got.Why, "is an OllamaMax node (office)") {
		t.Errorf("%+v", got)
	}
	own := errors.New("it is this cluster")
	if _, err := Find(t.Context(), Config{URL: at.URL}, Deps{OtherCluster: func(http.Header) error { return own }}); !errors.Is(err, own) {
		t.Errorf("the own cluster: %v", err)
	}
	at.requests()
	got, err := Find(t.Context(), Config{URL: at.URL}, Deps{OtherCluster: func(http.Header) error { return nil }})
	if err != nil || got.Engine.Product != "OllamaMax" || !got.Engine.Has("/api/chat") || got.Engine.Has("/api/pull") {
		t.Fatalf("%+v, %v", got, err)
	}
	if asked, _ := at.requests(); strings.Contains(strings.Join(asked, " "), "POST") {
		t.Errorf("requests that count against the key: %q", asked)
	}
}

func TestOnlyTheMainOllamaGetsReranking(t *testing.T) {
	at := newBox(t, anOllama)
	if got := probedStatus(t, newEngine(t, Config{URL: at.URL})).Engine; !got.Emulates("/v1/rerank") {
		t.Errorf("the main engine: %+v", got)
	}
	if got := probedStatus(t, added(t, Config{URL: at.URL}, Deps{})).Engine; got.Has("/v1/rerank") {
		t.Errorf("an added engine: %+v", got)
	}
}
