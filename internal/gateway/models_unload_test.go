package gateway

import (
	"net/http"
	"strconv"
	"testing"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/cluster/abilitytest"
)

func TestAnUnloadNamesTheEnginesThatKeepTheModel(t *testing.T) {
	for _, tc := range []struct {
		name, model string
		kinds       []cluster.EngineKind // of the nodes a and b
		want        string
	}{
		{"only Ollamas", "m", []cluster.EngineKind{cluster.Ollama, cluster.Ollama}, ``},
		{"an Ollama and a llama-server", "m", []cluster.EngineKind{cluster.Ollama, cluster.LlamaServer}, `["b"]`},
		{"no Ollama", "m", []cluster.EngineKind{cluster.OpenAI, cluster.LlamaServer}, `["a","b"]`},
		{"an alias", "best", []cluster.EngineKind{cluster.OpenAI, cluster.LlamaServer}, `["a","b"]`},
		{"a model that is not loaded", "n", []cluster.EngineKind{cluster.Ollama, cluster.LlamaServer}, ``},
	} {
		t.Run(tc.name, func(t *testing.T) {
			nodes := testNodes("a", "b")
			for i, kind := range tc.kinds {
				if kind != cluster.Ollama {
					abilitytest.SetKind(nodes[i].Engine, kind)
					nodes[i].Engine.Routes = []string{"/v1/chat/completions"}
				}
			}
			const unloaded = `{"done":true,"done_reason":"unload"}`
			g := newGateway(t, withAlias{byRoute{nodes}}, nodes, func(string, *http.Request) (*http.Response, error) {
				return respond(200, unloaded, "Content-Length", strconv.Itoa(len(unloaded))), nil
			})
			mux := http.NewServeMux()
			g.Register(mux)
			for _, path := range []string{"/api/generate", "/api/chat"} {
				w := do(mux, "POST", path, `{"model":"`+tc.model+`","keep_alive":0}`)
				got := gjson.Parse(w.Body.String())
				if w.Code != 200 || got.Get("done_reason").Str != "unload" || got.Get("still_loaded").Raw != tc.want {
					t.Errorf("%s: %d %s", path, w.Code, w.Body)
				}
				if length := w.Header().Get("Content-Length"); length != "" && length != strconv.Itoa(w.Body.Len()) {
					t.Errorf("%s: Content-Length is %s for %s", path, length, w.Body)
				}
			}
			if list := g.Requests(true); len(list) != 0 {
				t.Errorf("unloads are listed as requests: %+v", list)
			}
		})
	}
}

func TestAnUnloadSucceedsIfANodeThatTakesNoPromptsRefusesIt(t *testing.T) {
	nodes := testNodes("a", "b")
	nodes[1].Unavailable = "on battery"
	asked := false
	g := newGateway(t, byRoute{nodes}, nodes, func(node string, _ *http.Request) (*http.Response, error) {
		if node == "b" {
			asked = true
			return respond(503, "draining", RefusedHeader, "draining"), nil
		}
		return respond(200, `{"done":true,"done_reason":"unload"}`), nil
	})
	mux := http.NewServeMux()
	g.Register(mux)
	w := do(mux, "POST", "/api/generate", `{"model":"m","keep_alive":0}`)
	if w.Code != 200 || !asked {
		t.Errorf("%d %s; b was asked: %v", w.Code, w.Body, asked)
	}
}
