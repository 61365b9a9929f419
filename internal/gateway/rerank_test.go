package gateway

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/dialect"
	"github.com/ollamamax/ollamamax/internal/rerank"
)

// ollamaWithReranker returns a node that emulates reranking for a model of a family.
func ollamaWithReranker(id cluster.NodeID, name, family string) *cluster.Node {
	n := ollamaWith(id, name, "digest of "+name)
	n.Engine.Emulated = dialect.RerankRoutes
	n.Engine.Routes = append(n.Engine.Routes, dialect.RerankRoutes...)
	n.Models[0].Reranker = string(rerank.ByCopy)
	n.Models[0].Tags = fmt.Appendf(nil, `{"name":%q,"details":{"family":%q}}`, name, family)
	return n
}

func TestAnAbandonedRerankingCountsTheQueryForEachDocument(t *testing.T) {
	words := func(tokens int) string { return `"` + strings.Repeat("tea ", tokens) + `"` }
	hundred, _ := json.Marshal(slices.Repeat([]string{"tea "}, 100))

	type nodes = []*cluster.Node
	bert := nodes{ollamaWithReranker("b", "m", "bert")}
	qwen := nodes{ollamaWithReranker("b", "m", "qwen3")}
	vllm := nodes{serverWith("b", "vllm", 0, "m")}
	for name, tc := range map[string]struct {
		nodes        nodes
		path, fields string // the fields end with the name of the documents
		perDocument  int64  // tokens, to within a fifth
	}{
		"Cohere's format":       {bert, "/v1/rerank", `"query":` + words(300) + `,"documents"`, 300},
		"TEI's format":          {bert, "/rerank", `"query":` + words(300) + `,"texts"`, 300},
		"two nodes":             {append(bert, ollamaWithReranker("c", "m", "bert")), "/v1/rerank", `"query":` + words(300) + `,"documents"`, 300},
		"a truncated query":     {bert, "/v1/rerank", `"query":` + words(10_000) + `,"documents"`, 2048},
		"Qwen3's prompt":        {qwen, "/v1/rerank", `"query":"q","documents"`, 85},
		"an instruction":        {qwen, "/v1/rerank", `"query":"q","instruction":` + words(300) + `,"documents"`, 385},
		"an engine's own route": {vllm, "/v1/rerank", `"query":` + words(300) + `,"documents"`, 300},
		"one text against many": {vllm, "/v1/score", `"text_1":` + words(300) + `,"text_2"`, 300},
		"a query for each text": {vllm, "/v1/score", `"text_1":` + string(hundred) + `,"text_2"`, 3},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				h := newHolders(t, append(nodes{withoutEngine("a")}, tc.nodes...)...)
				ledger := &spending{}
				h.g.deps.Ledger = ledger
				h.response = func(_ string, r *http.Request) (*http.Response, error) {
					<-r.Context().Done()
					return nil, r.Context().Err()
				}

				ctx, leave := context.WithCancel(t.Context())
				time.AfterFunc(time.Second, leave)
				body := `{"model":"m",` + tc.fields + `:` + string(hundred) + `}`
				served(h, httptest.NewRequestWithContext(ctx, "POST", tc.path, strings.NewReader(body)))

				if got, want := ledger.prompt.Load(), 100*tc.perDocument; got < want*4/5 || got > want*6/5 {
					t.Errorf("got %d tokens, want about %d", got, want)
				}
			})
		})
	}
}

func TestARequestWithoutAModelMeansTheOnlyOneThatItsKeyAllows(t *testing.T) {
	type nodes = []*cluster.Node
	ollama := func(id cluster.NodeID, name string) *cluster.Node { return ollamaWithReranker(id, name, "bert") }
	llama := func(id cluster.NodeID, name string) *cluster.Node { return serverWith(id, "llamacpp", 7, name) }
	const texts = `{"query":"q","texts":["tea"],"lora":[1]}`

	for name, tc := range map[string]struct {
		nodes      nodes
		path, body string
		status     int
	}{
		"the only reranker":          {nodes{withoutEngine("a"), ollama("b", "m")}, "/rerank", texts, 200},
		"beside another reranker":    {nodes{ollama("a", "secret"), ollama("b", "m")}, "/rerank", texts, 200},
		"beside this node's server":  {nodes{llama("a", "secret"), ollama("b", "m")}, "/rerank", texts, 200},
		"another route":              {nodes{llama("a", "secret"), llama("b", "m")}, "/tokenize", `{"content":"hi","model":""}`, 200},
		"two allowed rerankers":      {nodes{ollama("a", "m"), ollama("b", "m2")}, "/rerank", texts, 400},
		"no allowed reranker":        {nodes{ollama("a", "secret")}, "/rerank", texts, 400},
		"no allowed model":           {nodes{llama("a", "secret")}, "/tokenize", `{"content":"hi"}`, 400},
		"a name of the wrong type":   {nodes{llama("a", "m")}, "/tokenize", `{"content":"hi","model":1}`, 400},
		"another model in the query": {nodes{llama("a", "m")}, "/tokenize?model=other", `{"content":"hi"}`, 403},
	} {
		t.Run(name, func(t *testing.T) {
			h := newHolders(t, tc.nodes...)
			w := served(h, forKeyOf("m*", httptest.NewRequest("POST", tc.path, strings.NewReader(tc.body))))
			if w.Code != tc.status || strings.Contains(w.Body.String(), "secret") {
				t.Fatalf("got %d %s, want %d without another model's name", w.Code, w.Body, tc.status)
			}

			if tc.status != http.StatusOK {
				if h.who() != "" {
					t.Errorf("%q got the request, want no node to get it", h.who())
				}
			} else if h.who() != "b" || gjson.Get(h.bodies[0], "[model,lora]").Raw != `["m"]` {
				t.Errorf("%q got %s, want b to get the model m and no unknown field", h.who(), h.bodies)
			}
		})
	}
}

func TestInfoNamesTheRerankerThatARequestWithoutAModelGets(t *testing.T) {
	for want, models := range map[int][]string{200: {"secret", "m"}, 400: {"m", "m2"}} {
		h := newHolders(t, ollamaWithReranker("a", models[0], "bert"), ollamaWithReranker("b", models[1], "bert"))
		w := served(h, forKeyOf("m*", httptest.NewRequest("GET", "/info", nil)))
		if namesModel := gjson.Get(w.Body.String(), "model_id").Str == "m"; w.Code != want || namesModel != (want == 200) {
			t.Errorf("with %v: got %d %s, want status %d", models, w.Code, w.Body, want)
		}
	}
}

// The gateway cannot add a model to a form, so the engine might choose any of its own.
func TestARestrictedKeysFormMustNameItsModel(t *testing.T) {
	h := newHolders(t, serverWith("a", "llamacpp", 7, "m", "secret"))
	contentType, body := formWith("prompt", "a")
	r := httptest.NewRequest("POST", "/v1/images/edits", strings.NewReader(body))
	r.Header.Set("Content-Type", contentType)
	if w := served(h, forKeyOf("m", r)); w.Code != 400 || h.who() != "" {
		t.Errorf("got %d %s from %q, want 400 from the gateway", w.Code, w.Body, h.who())
	}
}
