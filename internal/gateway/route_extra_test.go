package gateway

import (
	"context"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/dialect"
)

// requestOn returns a request for a model in the form of a route.
func requestOn(route dialect.Route, model string) *http.Request {
	contentType, body := "application/json", `{"model":"`+model+`"}`
	if route.Has(dialect.Multipart) {
		contentType, body = formWith("model", model)
	}
	r := httptest.NewRequest("POST", route.Path, strings.NewReader(body))
	r.Header.Set("Content-Type", contentType)
	return r
}

func served(h http.Handler, r *http.Request) *httptest.ResponseRecorder {
	w := httptest.NewRecorder()
	h.ServeHTTP(w, r)
	return w
}

func forKeyOf(model string, r *http.Request) *http.Request {
	return r.WithContext(cluster.WithCaller(r.Context(), cluster.Caller{User: "ann", Models: []string{model}}))
}

// spending is a Ledger without limits.
type spending struct{ requests, prompt, output atomic.Int64 }

func (*spending) Begin(context.Context, cluster.Caller, string) (q cluster.Quota, _ error) {
	return q, nil
}
func (*spending) Check(cluster.Caller, string) (time.Duration, error) { return 0, nil }

func (s *spending) End(_ cluster.Caller, _, _ string, spent cluster.Spent) {
	s.requests.Add(1)
	s.prompt.Add(spent.PromptTokens)
	s.output.Add(spent.OutputTokens)
}

// A route without a row would count as one that only reads.
func TestTheGatewayServesExactlyTheRoutesOfTheTable(t *testing.T) {
	unserved := dialect.Paths(func(dialect.Route) bool { return true })
	for _, rt := range routes() {
		unserved = slices.DeleteFunc(unserved, func(path string) bool { return path == rt.path })
		needsNoEngine := rt.path == "/{$}" || rt.path == "/api/v1/schedule/explain"
		if rt.does.Path == "" && !needsNoEngine {
			t.Errorf("got no row for %s, want one in dialect/routes.go", rt.path)
		}
	}
	if len(unserved) > 0 {
		t.Errorf("got no handler for %q, want one in route.go", unserved)
	}
}

func TestAnExtraRouteGoesToAnEngineWithTheModelAndTheRoute(t *testing.T) {
	for _, path := range dialect.Paths(dialect.Route.IsExtra) {
		route := dialect.RouteAt(path)
		takesSlot := route.Effect == dialect.Infers
		t.Run(route.Path, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				older := serverWith("b", "llamacpp", 7, "m") // its node tells no extra route, and would answer 404
				older.Engine.Routes = []string{v1Chat}
				h := newHolders(t, ollamaWith("a", "m", "1"), older, serverWith("c", "llamacpp", 7, "n"), serverWith("d", "llamacpp", 7, "m"))
				ledger := &spending{}
				h.g.deps.Ledger = ledger
				h.response = func(string, *http.Request) (*http.Response, error) {
					<-time.After(time.Second)
					return nil, nil
				}
				var clients sync.WaitGroup
				began := time.Now()
				for range 3 {
					clients.Go(func() {
						if w := served(h, forKeyOf("m", requestOn(route, "m"))); w.Code != 200 {
							t.Errorf("%d %s", w.Code, w.Body)
						}
					})
				}
				clients.Wait()
				if waited := time.Since(began) >= 3*time.Second; h.who() != "ddd" || waited != takesSlot || ledger.requests.Load() != 3 {
					t.Errorf("asked %q in %v, and counted %d", h.who(), time.Since(began), ledger.requests.Load())
				}
				if w := served(h, forKeyOf("m", requestOn(route, "n"))); w.Code != 403 {
					t.Errorf("another model than the key's: %d %s", w.Code, w.Body)
				}

				w := served(newHolders(t, ollamaWith("a", "m", "1")), requestOn(route, "m"))
				anthropic := gjson.Get(w.Body.String(), "type").Str == "error"
				said := gjson.Get(w.Body.String(), "error.message").Str
				if strings.HasPrefix(route.Path, "/api/") {
					said = gjson.Get(w.Body.String(), "error").Str
				}
				if w.Code != 404 || !strings.Contains(said, "do not support "+route.Path) || anthropic != strings.HasPrefix(route.Path, "/v1/messages") {
					t.Errorf("with only an Ollama: %d %s", w.Code, w.Body)
				}
			})
		})
	}
}

func TestARequestWithoutAModelMeansTheOnlyOne(t *testing.T) {
	type nodes = []*cluster.Node
	llama := func(id cluster.NodeID, name string) *cluster.Node { return serverWith(id, "llamacpp", 7, name) }
	for _, tc := range []struct {
		nodes  nodes
		asked  string
		status int
	}{
		{nodes{llama("a", "m"), llama("b", "n")}, "a", 200},
		{nodes{ollamaWith("a", "n", "1"), llama("b", "m")}, "b", 200},
		{nodes{ollamaWith("a", "o", "1"), llama("b", "m"), llama("c", "n")}, "", 400},
		{nodes{ollamaWith("a", "m", "1")}, "", 404},
	} {
		h := newHolders(t, tc.nodes...)
		w := do(h, "POST", "/tokenize", `{"content":"hi"}`)
		if w.Code != tc.status || h.who() != tc.asked || w.Code == 200 && gjson.Get(h.bodies[0], "model").Str != "m" {
			t.Errorf("%q got %s: %d %s", h.who(), h.bodies, w.Code, w.Body)
		}
	}
}

func TestSoundAndEventsPassWhileTheEngineWritesThem(t *testing.T) {
	for path, contentType := range map[string]string{
		"/v1/audio/speech": "audio/wav", "/infill": "text/event-stream", "/v1/images/generations": "text/event-stream",
	} {
		for _, peer := range []bool{false, true} {
			synctest.Test(t, func(t *testing.T) {
				h := newHolders(t, serverWith("a", "vllm", 0, "m"))
				if peer {
					mux := http.NewServeMux()
					h.g.RegisterPeerRoutes(mux)
					h.Handler = mux
				}
				from, engine := io.Pipe()
				h.response = func(string, *http.Request) (*http.Response, error) {
					return &http.Response{StatusCode: 200, Header: http.Header{"Content-Type": {contentType}}, Body: from, ContentLength: -1}, nil
				}
				w := httptest.NewRecorder()
				go h.ServeHTTP(w, requestOn(dialect.RouteAt(path), "m"))
				go func() { _, _ = engine.Write([]byte("first")) }()
				synctest.Wait()
				if w.Body.String() != "first" || !w.Flushed {
					t.Errorf("%s, for a peer %v: the client has %q", path, peer, w.Body)
				}
				engine.Close()
			})
		}
	}
}

func TestTheTokensOfExtraRoutesAreCounted(t *testing.T) {
	for _, tc := range []struct {
		path, body, response string
		prompt, output       int64
	}{
		{"/infill", `"input_prefix":"a"`, `{"content":"x","tokens_predicted":5,"tokens_evaluated":9}`, 9, 5},
		{"/completion", `"prompt":"123456","response_fields":["content"]`, `{"content":"123456789012"}`, 2, 3}, // both estimated
		{"/completion", `"prompt":["a","b"]`, `[{"tokens_predicted":5,"tokens_evaluated":9},{"tokens_predicted":1,"tokens_evaluated":2}]`, 11, 6},
		{"/completion", `"prompt":["a","b"],"stream":true`, strings.Repeat(`data: {"tokens_predicted":1,"tokens_evaluated":1}`+"\n\n", 4), 1, 3},
		{"/v1/rerank", `"query":"123456","documents":["1234"]`, `{"results":[]}`, 4, 0}, // estimated from 16 bytes
		{"/tokenize", `"content":"123456"`, `{"tokens":[1]}`, 0, 0},
	} {
		h, ledger := newHolders(t, serverWith("a", "llamacpp", 7, "m")), &spending{}
		h.g.deps.Ledger = ledger
		h.response = func(string, *http.Request) (*http.Response, error) {
			if strings.HasPrefix(tc.response, "data:") {
				return respond(200, tc.response, "Content-Type", "text/event-stream"), nil
			}
			return respond(200, tc.response), nil
		}
		do(h, "POST", tc.path, `{"model":"m",`+tc.body+`}`)
		if ledger.prompt.Load() != tc.prompt || ledger.output.Load() != tc.output {
			t.Errorf("%s: counted %d and %d tokens", tc.path, ledger.prompt.Load(), ledger.output.Load())
		}
	}
}

func TestAKeyForSomeModelsKeepsTheFieldsOfExtraRoutes(t *testing.T) {
	h := newHolders(t, serverWith("a", "llamacpp", 7, "m"))
	for path, fields := range map[string]string{
		"/v1/rerank": `"query":"q","documents":["d"],"top_n":1`, "/infill": `"input_prefix":"a","input_suffix":"b","input_extra":[]`,
		"/tokenize": `"content":"a","with_pieces":true`, "/detokenize": `"tokens":[1]`, "/v1/audio/speech": `"input":"a","voice":"v","speed":1`,
		"/v1/images/edits": `"prompt":"a","images":[],"size":"8x8"`,
	} {
		r := httptest.NewRequest("POST", path, strings.NewReader(`{"model":"m:local","lora":[1],`+fields+`}`))
		r.Header.Set("Content-Type", "application/json")
		if w := served(h, forKeyOf("m", r)); w.Code != 200 || w.Header().Get(droppedHeader) != "lora" {
			t.Errorf("%s: dropped %q: %d %s", path, w.Header().Get(droppedHeader), w.Code, w.Body)
		}
	}
	contentType, body := formWith("model", "m", "lora", "/other")
	r := httptest.NewRequest("POST", "/v1/images/edits", strings.NewReader(body))
	r.Header.Set("Content-Type", contentType)
	if w := served(h, forKeyOf("m", r)); w.Code != 403 || !strings.Contains(w.Body.String(), "lora") {
		t.Errorf("a form with an unknown field: %d %s", w.Code, w.Body)
	}
}

func TestACheapRouteWakesTheOnlyMachineWithTheModel(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newHolders(t, withoutEngine("a"), nodeAsleep(serverWith("b", "llamacpp", 7, "m")))
		if w := do(h, "POST", "/tokenize", `{"model":"m"}`, "X-Deadline", "5s"); w.Code != 504 || len(h.woken) == 0 {
			t.Errorf("woke %v: %d %s", h.woken, w.Code, w.Body)
		}
	})
}
