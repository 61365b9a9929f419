package gateway

import (
	"context"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/cluster/abilitytest"
	"github.com/ollamamax/ollamamax/internal/gateway/local"
)

// recorder is the engines of a cluster. It notes what they get, as "node/engine METHOD path body".
type recorder struct{ got []string }

func (e *recorder) serve(node string, r *http.Request) (*http.Response, error) {
	engine := r.Header.Get(engineHeader)
	if node == "a" {
		engine = r.URL.Host
	}
	var body []byte
	if r.Body != nil {
		body, _ = io.ReadAll(r.Body)
	}
	e.got = append(e.got, node+"/"+engine+" "+r.Method+" "+r.URL.Path+" "+string(body))
	return respond(200, `{"done":true}`), nil
}

func (e *recorder) saw(text string) bool {
	return slices.ContainsFunc(e.got, func(request string) bool { return strings.Contains(request, text) })
}

// preferAdded leases added engines before main ones, whatever the request.
type preferAdded struct{ inOrder }

func (p preferAdded) Acquire(_ context.Context, r *cluster.Claim, tried []cluster.EngineID) (*cluster.Lease, error) {
	if lease := p.Try(r, tried); lease != nil {
		return lease, nil
	}
	return nil, cluster.ErrNobody
}

func (p preferAdded) Try(r *cluster.Claim, tried []cluster.EngineID) *cluster.Lease {
	for _, n := range p.inOrder {
		if box, has := n.Target("box"); has && !slices.Contains(tried, box.ID()) {
			return &cluster.Lease{Target: box, Done: func(cluster.Outcome) {}}
		}
	}
	return p.inOrder.Try(r, tried)
}

// nodesWithBoxes returns the nodes a and b. Each has an added Ollama with the models m and theirs.
func nodesWithBoxes() []*cluster.Node {
	nodes := testNodes("a", "b")
	for _, n := range nodes {
		n.OtherEngines = []cluster.EngineState{{
			Engine: &cluster.Engine{Name: "box", Kind: cluster.Ollama, Abilities: abilitytest.Of(cluster.Ollama), Condition: cluster.EngineReady, Version: "0.40.4"},
			Models: []cluster.Model{{Name: "m", Digest: "1", Placed: true}, {Name: "theirs", Digest: "3", Placed: true}},
		}}
	}
	return nodes
}

func TestNoRouteChangesAnAddedEngine(t *testing.T) {
	nodes, engines := nodesWithBoxes(), &recorder{}
	g := newGateway(t, preferAdded{nodes}, nodes, engines.serve)
	clients, peers := http.NewServeMux(), http.NewServeMux()
	g.Register(clients)
	g.RegisterUnknown(clients)
	g.RegisterPeerRoutes(peers)
	for _, rt := range append(routes(), &route{path: "/api/future", methods: post, does: unknown.does}) {
		if !rt.changes() && !rt.searches() && rt.path != "/api/blobs/{digest}" {
			continue
		}
		for _, model := range []string{"m", "theirs"} {
			body := strings.ReplaceAll(`{"model":"M","source":"M","from":"M","destination":"new"}`, "M", model)
			do(clients, rt.methods[0], rt.path, body)
			do(peers, rt.methods[0], rt.path, body, engineHeader, "box")
		}
	}
	if engines.saw("/box ") || !engines.saw("a/ POST /api/push") {
		t.Errorf("the engines got:\n%s", strings.Join(engines.got, "\n"))
	}
	for _, path := range []string{"/api/chat", "/api/embed", "/api/show", "/v1/responses/compact", "/v1/systemone"} {
		if do(clients, "POST", path, `{"model":"theirs"}`); !engines.saw("a/box POST " + path) {
			t.Errorf("an added engine does not get %s", path)
		}
	}
}

func TestCopyingAnAddedEnginesModelSaysWhyItIsRefused(t *testing.T) {
	nodes := nodesWithBoxes()
	clients := gatewayOf(t, preferAdded{nodes}, nodes, new(recorder).serve)
	for _, path := range []string{"/api/copy", "/api/push"} {
		w := do(clients, "POST", path, `{"model":"theirs","source":"theirs","destination":"new"}`)
		if w.Code != http.StatusConflict || !strings.Contains(w.Body.String(), "a/box") {
			t.Errorf("%s: %d %s", path, w.Code, w.Body)
		}
	}
}

// withAliases is a scheduler whose aliases end in a cloud model.
type withAliases struct{ inOrder }

func (withAliases) Resolve(name string) []string {
	return map[string][]string{"only": {"big:cloud"}, "first": {"big:cloud", "stub", "m"}, "home:cloud": {"m"}}[name]
}

// askAs sends a request to a cluster in which stub is a cloud model everywhere, and n is one on the entry node only.
func askAs(t *testing.T, who cluster.Caller, path, body string, header ...string) (*httptest.ResponseRecorder, *recorder) {
	nodes, engines := testNodes("a", "b"), &recorder{}
	remote := []byte(`{"remote_model":"big","remote_host":"https://ollama.com:443"}`)
	for _, n := range nodes {
		n.Models = append(n.Models, cluster.Model{Name: "stub", Digest: strings.Repeat("5", 64), Tags: remote})
	}
	nodes[0].Models[1].Tags = remote
	g, mux := newGateway(t, withAliases{nodes}, nodes, engines.serve), http.NewServeMux()
	g.Register(mux)
	g.RegisterUnknown(mux)
	return do(calledAs(who, mux), "POST", path, body, header...), engines
}

// calledAs returns a handler for which all requests come from one caller.
func calledAs(who cluster.Caller, next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		next.ServeHTTP(w, r.WithContext(cluster.WithCaller(r.Context(), who)))
	})
}

var noFallback = cluster.Caller{User: "ann", NoFallback: true}

func TestANoFallbackKeyReachesNoCloudModelUnderAnyName(t *testing.T) {
	for name, status := range map[string]int{
		`"big:cloud"`: 403, `"big:120b-CLOUD "`: 403, `"big: cloud"`: 403, `"big:cloud","Model":"m"`: 403,
		`"stub"`: 403, `"555555555555"`: 403, `"only"`: 403, `"stub@unknown-spelling"`: 404,
	} {
		for _, path := range append(promptRoutes, "/api/embed", "/v1/embeddings", "/v1/responses/compact") {
			body := `{"model":` + name + `,"prompt":"private"}`
			if w, engines := askAs(t, noFallback, path, body); w.Code != status || engines.got != nil {
				t.Errorf("%s %s: %d %s; the engines got %q", path, name, w.Code, w.Body, engines.got)
			}
			if _, engines := askAs(t, cluster.Caller{}, path, body); !engines.saw("private") {
				t.Errorf("%s %s: another key's prompt is not sent", path, name)
			}
		}
	}
}

func TestANoFallbackKeyCannotHideACloudModelInARepeatedField(t *testing.T) {
	for _, names := range []string{`"stub","Model":"m"`, `"stub","model":""`, `"m","MODEL":"stub","model":"m"`} {
		w, engines := askAs(t, noFallback, "/v1/responses/compact", `{"model":`+names+`}`)
		if w.Code != 403 || engines.got != nil {
			t.Errorf("%s: %d %s; the engines got %q", names, w.Code, w.Body, engines.got)
		}
	}
}

// An Ollama may have a cloud model that its node has not listed yet.
func TestANoFallbackKeysPromptGoesOnlyToAnOllamaThatListsItsModel(t *testing.T) {
	nodes, engines := testNodes("a", "b"), &recorder{}
	g, mux := newGateway(t, inOrder(nodes), nodes, engines.serve), http.NewServeMux()
	g.Register(mux)
	if w := do(calledAs(noFallback, mux), "POST", "/api/chat", `{"model":"fresh"}`); w.Code != 404 || engines.got != nil {
		t.Errorf("%d %s; the engines got %q", w.Code, w.Body, engines.got)
	}
	ctx := cluster.WithRequest(cluster.WithCaller(t.Context(), noFallback), &cluster.Request{Model: "fresh", Infers: true})
	main, _ := nodes[0].Target("")
	if _, _, err := g.send(main, local.Call{HTTP: httptest.NewRequestWithContext(ctx, "POST", "/api/chat", nil)}); err == nil {
		t.Error("an engine that the scheduler has chosen gets the prompt")
	}
}

func TestANoFallbackKeyGetsTheModelsThatRunInTheCluster(t *testing.T) {
	for model, want := range map[string]string{
		"first":      `a/ POST /api/generate {"model":"m"`,
		"home:cloud": `a/ POST /api/generate {"model":"m"`,
		"n":          `b/ POST /api/generate {"model":"n"`,
	} {
		w, engines := askAs(t, noFallback, "/api/generate", `{"model":"`+model+`"}`)
		if w.Code != 200 || len(engines.got) != 1 || !engines.saw(want) {
			t.Errorf("%s: %d %s; the engines got %q", model, w.Code, w.Body, engines.got)
		}
	}
}

func TestAnAliasDoesNotFallBackToTheCloudIfTheHeaderForbidsIt(t *testing.T) {
	for model, sent := range map[string]bool{"only": false, "first": false, "big:cloud": true} {
		w, engines := askAs(t, cluster.Caller{}, "/api/generate", `{"model":"`+model+`"}`, cluster.NoFallbackHeader, "no")
		if engines.saw("cloud") != sent {
			t.Errorf("%s: %d %s; the engines got %q", model, w.Code, w.Body, engines.got)
		}
	}
}

func TestANoFallbackKeyCannotSearchTheWeb(t *testing.T) {
	for _, path := range []string{"/api/experimental/web_search", "/api/experimental/web_fetch", "/api/future"} {
		if w, engines := askAs(t, noFallback, path, `{"query":"private"}`); w.Code != 403 || engines.got != nil {
			t.Errorf("%s: %d %s; the engines got %q", path, w.Code, w.Body, engines.got)
		}
	}
	const own = `{"type":"function","name":"web_search"}`
	for tools, want := range map[string]string{
		`[{"type":"web_search"}]`: `[]`,
		`[{"type":"web_search"},{"Type":"web_search_2025"},` + own + `]`: `[` + own + `]`,
		`[` + own + `,{"type":"w\u0065b_search"},` + own + `]`:           `[` + own + `,` + own + `]`,
		`[{"type":"web_search"}],"TOOLS":[{"type":"web_search"}]`:        `[],"TOOLS":[]`,
	} {
		for _, path := range []string{"/v1/messages", "/v1/responses"} {
			body := `{"model":"m","tools":` + tools + `}`
			w, engines := askAs(t, noFallback, path, body)
			got := strings.ReplaceAll(strings.Join(engines.got, ""), " ", "")
			if !strings.Contains(got, `"tools":`+want) || w.Header().Get(droppedHeader) != "tools.web_search" {
				t.Errorf("%s %s: the engine got %s, and the client %v", path, tools, got, w.Header())
			}
			if _, engines := askAs(t, cluster.Caller{}, path, body); !engines.saw(tools) {
				t.Errorf("%s %s: another key's request became %q", path, tools, engines.got)
			}
		}
	}
}

// rescues are responses of the first engine after which the gateway looks for a second one.
var rescues = map[string]func(*http.Request) (*http.Response, error){
	"resumed": breaksOff,
	"hedged before the first word": func(r *http.Request) (*http.Response, error) {
		return telling(r, lines, []timed{{time.Hour, `{"model":"m","response":"late","done":true}` + "\n"}}), nil
	},
	"hedged after the first word": func(r *http.Request) (*http.Response, error) {
		return telling(r, lines, []timed{{0, `{"model":"m","response":"off","done":false}` + "\n"}, {time.Hour, "\n"}}), nil
	},
}

// forEachRescue checks that a second engine gets the prompt of an ordinary key, and not that of a key with --no-fallback.
func forEachRescue(t *testing.T, leaves func(t *testing.T, who cluster.Caller, first transport) bool) {
	for name, first := range rescues {
		t.Run(name, func(t *testing.T) {
			if leaves(t, noFallback, first) {
				t.Error("the prompt has left the cluster")
			}
			if !leaves(t, cluster.Caller{}, first) {
				t.Error("another key's prompt stays too, so this proves nothing")
			}
		})
	}
}

func TestANoFallbackKeysResponseIsNotRescuedByACloudModel(t *testing.T) {
	forEachRescue(t, func(t *testing.T, who cluster.Caller, first transport) bool {
		var left atomic.Bool
		synctest.Test(t, func(t *testing.T) {
			nodes := testNodes("a", "b")
			nodes[1].Models[0].Tags = []byte(`{"remote_host":"https://ollama.com:443"}`)
			mux := gatewayOf(t, inOrder(nodes), nodes, func(node string, r *http.Request) (*http.Response, error) {
				switch {
				case r.URL.Path == "/api/show":
					return respond(200, `{"model_info":{"general.architecture":"llama"},"capabilities":["completion"]}`), nil
				case node == "a":
					return first(r)
				}
				left.Store(true)
				return writtenBy("office", time.Second), nil
			})
			do(calledAs(who, mux), "POST", "/api/generate", `{"model":"m","prompt":"private"}`)
		})
		return left.Load()
	})
}

func TestANoFallbackKeysResponseIsNotRescuedByAFallbackProvider(t *testing.T) {
	forEachRescue(t, func(t *testing.T, who cluster.Caller, first transport) (left bool) {
		inFallbackCluster(t, func(_ *testing.T, h *fallbackCluster) {
			h.home = func(r *http.Request) (*http.Response, error) {
				h.set(homeIsDown)
				return first(r)
			}
			h.ask(clientRequest{who: who})
			synctest.Wait()
			left = len(h.outside) > 0
		})
		return left
	})
}
