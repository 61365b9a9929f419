package gateway

import (
	"io"
	"net/http"
	"reflect"
	"strings"
	"testing"

	"github.com/ollama/ollama/anthropic"
	ollama "github.com/ollama/ollama/api"
	"github.com/ollama/ollama/openai"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/cluster/abilitytest"
)

// as returns a handler whose requests come from a caller.
func as(c cluster.Caller, h http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		h.ServeHTTP(w, r.WithContext(cluster.WithCaller(r.Context(), c)))
	})
}

// forSomeModels returns a gateway for a key that allows the model m but not n, and the last body that an engine got.
func forSomeModels(t *testing.T, kind cluster.EngineKind) (http.Handler, *string) {
	t.Helper()
	nodes, sent := testNodes("a"), new(string)
	abilitytest.SetKind(nodes[0].Engine, kind)
	nodes[0].Engine.Routes = []string{"/v1/embeddings"}
	h := gatewayOf(t, inOrder(nodes), nodes, func(_ string, r *http.Request) (*http.Response, error) {
		body, err := io.ReadAll(r.Body)
		*sent = strings.ReplaceAll(string(body), " ", "") + r.Header.Get("Content-Encoding")
		return respond(200, "{}"), err
	})
	return as(cluster.Caller{User: "ann", Models: []string{"m*", "a*", "own.example/*", "hf.co/*", "h*"}}, h), sent
}

func TestAKeyForSomeModelsReachesNoOther(t *testing.T) {
	const blob = `{"a.gguf":"sha256:01"}`
	for _, tc := range []struct {
		path, body string
		status     int
	}{
		{"/api/create", `{"model":"m2","from":"m","system":"s","parameters":{"top_k":1},"files":null,"name":"","info":{}}`, 200},
		{"/api/create", `{"model":"m2","from":"m","files":` + blob + `}`, 403},
		{"/api/create", `{"model":"m2","from":"m","draft_files":` + blob + `}`, 403},
		{"/api/create", `{"model":"m2","from":"m","draft_fileſ":` + blob + `,"draft_files":{}}`, 403},
		{"/api/create", `{"model":"m2","from":"m","adapters":` + blob + `}`, 403},
		{"/api/create", `{"model":"m2","list":["n"]}`, 403},
		{"/api/create", `{"model":"m2","modelfile":"FROM n"}`, 403},
		{"/api/create", `{"model":"m2","from":"m","remote_host":"own.example"}`, 403},
		{"/api/create", `{"model":"m2","from":"m","of_next_year":"n"}`, 403},
		{"/api/create", `{"model":"m2","from":"n"} and more`, 403},
		{"/api/create", `{"model":"m2","from":"m","FROM":"n"}`, 403},
		{"/api/create", `{"model":"m2","from":"abcdef012345"}`, 403},
		{"/api/create", `{"model":"m2","from":"mine.example/x/y"}`, 403},
		{"/api/create", `{"name":"n","from":"m"}`, 403},
		{"/api/copy", `{"source":"m","destination":"m2"}`, 200},
		{"/api/copy", `{"source":"n","model":"m","destination":"m2"} and more`, 403},
		{"/api/copy", `{"source":"m","destination":"n"}x`, 403},
		{"/api/pull", `{"model":"m2"}`, 200},
		{"/api/pull", `{"model":"hf.co/x/y"}`, 200},
		{"/api/pull", `{"model":"own.example/x/y","insecure":true}`, 200},
		{"/api/pull", `{"model":"mine.example/x/y"}`, 403},
		{"/api/push", `{"model":"m"}`, 200},
		{"/api/push", `{"model":"","name":"n"}`, 403},
		{"/api/show", `{"name":"m"}`, 200},
		{"/api/show", `{"model":"abcdef012345"}`, 403},
		{"/api/embed", `{"model":"m","input":"x"}`, 200},
		{"/api/embed", `{"model":"m-unknown","input":"x"}`, 404},
		{"/v1/embeddings", `{"model":"n:cloud","Model":"m","input":"x"}`, 403},
		{"/v1/embeddings?model=n", `{"model":"m","input":"x"}`, 403},
		{"/v1/embeddings", `{"model":"m","model":5,"input":"x"}`, 400},
		{"/v1/responses/compact", `{"name":"m","input":"x"}`, 400},
		{"/v1/chat/completions", `[{"model":"m"}]`, 400},
	} {
		h, sent := forSomeModels(t, cluster.Ollama)
		if w := do(h, "POST", tc.path, tc.body); w.Code != tc.status || (*sent != "") != (tc.status == 200) {
			t.Errorf("%s %s: %d %s, want %d; the engine got %q", tc.path, tc.body, w.Code, w.Body, tc.status, *sent)
		}
	}
}

func TestNoFieldThatOllamaReadsIsDroppedFromAPrompt(t *testing.T) {
	for _, request := range []any{
		ollama.GenerateRequest{},
		ollama.ChatRequest{},
		ollama.EmbedRequest{},
		ollama.EmbeddingRequest{},
		anthropic.MessagesRequest{},
		openai.ChatCompletionRequest{},
		openai.CompletionRequest{},
		openai.EmbedRequest{},
		openai.ResponsesRequest{},
	} {
		for field := range reflect.TypeOf(request).Fields() {
			if name, _, _ := strings.Cut(field.Tag.Get("json"), ","); !promptFields.Has(name) {
				t.Errorf("%T has the field %q: add it to promptFields if it reaches no other model", request, name)
			}
		}
	}
}

func TestAnEngineGetsOnlyWhatTheGatewayHasRead(t *testing.T) {
	for _, tc := range []struct{ name, body, encoding, sent, dropped string }{
		{"unknown fields", `{"lora_path":"n","model":"m","lora":[1],"input":"x"}`, "", `{"model":"m","input":"x"}`, "lora_path, lora"},
		{"a key that only Ollama reads", `{"MODEL":"m","input":"x"}`, "", `{"MODEL":"m","input":"x","model":"m"}`, ""},
		{"a null that only Ollama ignores", `{"model":"m","model":null,"input":"x"}`, "", `{"model":"m","model":"m","input":"x"}`, ""},
		{"a second request behind the first", `{"model":"m","input":"x"}{"model":"n"}`, "", `{"model":"m","input":"x"}`, ""},
		{"a compression that the gateway has not undone", `{"model":"m","input":"x"}`, "br", `{"model":"m","input":"x"}`, ""},
	} {
		h, sent := forSomeModels(t, cluster.LlamaServer)
		w := do(h, "POST", "/v1/embeddings", tc.body, "Content-Encoding", tc.encoding)
		if dropped := w.Header().Get(droppedHeader); w.Code != 200 || *sent != tc.sent || dropped != tc.dropped {
			t.Errorf("%s: %d %s; the engine got %s without %q", tc.name, w.Code, w.Body, *sent, dropped)
		}
	}
}
