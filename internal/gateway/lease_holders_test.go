package gateway

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/cluster/abilitytest"
	"github.com/ollamamax/ollamamax/internal/dialect"
	"github.com/ollamamax/ollamamax/internal/schedule"
)

// holders is the gateway of the node a with the real scheduler. Its engines answer every route with status 200.
type holders struct {
	http.Handler
	g *Gateway
	// response may answer for a node. If it returns nil twice, the node answers as usual.
	response func(node string, r *http.Request) (*http.Response, error)

	mu     sync.Mutex
	asked  []string // the nodes, in order
	bodies []string
	woken  []string
}

func newHolders(t *testing.T, nodes ...*cluster.Node) *holders {
	t.Helper()
	h := &holders{}
	s, err := schedule.New(schedule.Default(), schedule.DefaultQueue(), schedule.Deps{
		View: func() *cluster.View { return h.g.deps.View() },
		Wake: func(n *cluster.Node) { h.woken = append(h.woken, n.Name) },
	})
	if err != nil {
		t.Fatal(err)
	}
	h.g = newGateway(t, s, nodes, h.serve)
	mux := http.NewServeMux()
	h.g.Register(mux)
	h.Handler = mux
	return h
}

func (h *holders) serve(node string, r *http.Request) (*http.Response, error) {
	var body []byte
	if r.Body != nil {
		body, _ = io.ReadAll(r.Body)
	}
	h.mu.Lock()
	h.asked, h.bodies = append(h.asked, node), append(h.bodies, string(body))
	h.mu.Unlock()
	if h.response != nil {
		if resp, err := h.response(node, r); resp != nil || err != nil {
			return resp, err
		}
	}
	const chat = `{"choices":[{"index":0,"message":{"role":"assistant","content":"hi"},"finish_reason":"stop"}],` +
		`"data":[{"index":0,"embedding":[1]}]}`
	return respond(200, chat, "Content-Type", "application/json"), nil
}

// who returns the nodes that were asked, in order.
func (h *holders) who() string { return strings.Join(h.asked, "") }

// ollamaWith returns a node whose Ollama has one slot, and has loaded a model.
func ollamaWith(id cluster.NodeID, name, digest string) *cluster.Node {
	m := cluster.Model{
		Name: name, Digest: digest, Context: 4096,
		Tags: fmt.Appendf(nil, `{"name":%q}`, name), V1: fmt.Appendf(nil, `{"id":%q}`, name),
	}
	return &cluster.Node{
		ID: id, Name: string(id), Condition: cluster.Alive, State: cluster.Active,
		Engine: &cluster.Engine{Kind: cluster.Ollama, Abilities: abilitytest.Of(cluster.Ollama), Condition: cluster.EngineReady},
		Models: []cluster.Model{m}, Loaded: []cluster.Loaded{{Name: name, ContextLength: 4096}}, Slots: cluster.Slots{Total: 1},
	}
}

// serverWith returns a node whose engine has one slot, all probed routes and no digests.
func serverWith(id cluster.NodeID, product string, size int64, names ...string) *cluster.Node {
	n := ollamaWith(id, "", "")
	abilitytest.SetKind(n.Engine, cluster.LlamaServer)
	n.Models, n.Loaded = nil, nil
	n.Engine.Routes = append(n.Engine.Routes, dialect.Paths(dialect.Route.IsProbed)...)
	for _, name := range names {
		n.Models = append(n.Models, cluster.Model{Name: name, Size: size, V1: fmt.Appendf(nil, `{"id":%q,"owned_by":%q}`, name, product)})
		n.Loaded = append(n.Loaded, cluster.Loaded{Name: name, ContextLength: 4096})
	}
	return n
}

func withoutEngine(id cluster.NodeID) *cluster.Node {
	return &cluster.Node{ID: id, Name: string(id), Condition: cluster.Alive, State: cluster.Active}
}

func engineDown(n *cluster.Node) *cluster.Node  { n.Engine.Condition = cluster.EngineDown; return n }
func nodeDead(n *cluster.Node) *cluster.Node    { n.Condition = cluster.Dead; return n }
func nodeDrained(n *cluster.Node) *cluster.Node { n.State = cluster.Drained; return n }

// outdated makes a node's model a managed replica, which stands in for another version that the cluster has agreed on.
func outdated(n *cluster.Node) *cluster.Node { n.Models[0].Placed = true; return n }

// agreeOn sets the cluster's version of a model, whose source is the gateway's own node.
func agreeOn(g *Gateway, name, digest string) {
	g.deps.View().SetDesired(map[string]cluster.Desired{cluster.CanonicalModel(name): {Name: name, Digest: digest, Source: "a"}})
}

func nodeAsleep(n *cluster.Node) *cluster.Node {
	n.Condition, n.Asleep, n.Sleep = cluster.Dead, true, &cluster.Sleep{WakeSeconds: 60}
	return n
}

func madeFromAnother(n *cluster.Node) *cluster.Node {
	n.Models[0].Tags = json.RawMessage(`{"name":"m","details":{"parent_model":"qwen3:8b"}}`)
	return n
}

const v1Chat = "/v1/chat/completions"

// askFor returns a short request that suits every route.
func askFor(model, more string) string {
	return fmt.Sprintf(`{"model":%q,"stream":false,"max_tokens":1,"messages":[{"role":"user","content":"hi"}]%s}`, model, more)
}

func TestWhichHoldersShareTheLoad(t *testing.T) {
	type nodes = []*cluster.Node
	ollama, vllm := func(id cluster.NodeID, digest string) *cluster.Node { return ollamaWith(id, "m", digest) },
		func(id cluster.NodeID) *cluster.Node { return serverWith(id, "vllm", 0, "m") }
	llama := func(id cluster.NodeID, size int64) *cluster.Node { return serverWith(id, "llamacpp", size, "m") }
	const embed, native = `{"model":"m","input":"x"}`, `{"model":"m","stream":false,"messages":[{"role":"user","content":"hi"}],"options":`
	for _, tc := range []struct {
		name       string
		nodes      nodes
		path, body string
		want       string
	}{
		{"an Ollama and a vLLM", nodes{ollama("a", "1"), vllm("b")}, v1Chat, askFor("m", ""), "ab"},
		{"by translation", nodes{ollama("a", "1"), vllm("b")}, "/api/chat", native + `{"num_predict":1}}`, "ab"},
		{"a vLLM and one of two digests", nodes{vllm("a"), ollama("b", "1"), ollama("c", "2"), ollama("d", "2")}, v1Chat, askFor("m", ""), "acd"},
		{"not two digests", nodes{ollama("a", "1"), ollama("b", "2")}, v1Chat, askFor("m", ""), "a"},
		{"not a model that a person made", nodes{madeFromAnother(ollama("a", "1")), vllm("b")}, v1Chat, askFor("m", ""), "a"},
		{"nor from the other side", nodes{vllm("a"), madeFromAnother(ollama("b", "1"))}, v1Chat, askFor("m", ""), "a"},
		{"not with a field that an Ollama ignores", nodes{vllm("a"), ollama("b", "1")}, v1Chat, askFor("m", `,"grammar":"x"`), "a"},
		{
			"not with a context that only an Ollama sets",
			nodes{ollama("a", "1"), vllm("b")},
			"/api/chat",
			native + `{"num_predict":1,"num_ctx":4096}}`, "a",
		},
		{"embeddings of equal models", nodes{llama("a", 7), llama("b", 7), llama("c", 0)}, "/v1/embeddings", embed, "abc"},
		{"no other embeddings", nodes{llama("a", 7), llama("b", 8), vllm("c"), ollama("d", "1")}, "/v1/embeddings", embed, "a"},
		{"embeddings stay with the route's own engine", nodes{vllm("a"), ollama("b", "1")}, "/api/embed", embed, "b"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				h := newHolders(t, tc.nodes...)
				h.response = func(string, *http.Request) (*http.Response, error) {
					<-time.After(15 * time.Second) // so slow that a second engine is looked for
					return nil, nil
				}
				var clients sync.WaitGroup
				for range 8 {
					clients.Go(func() {
						if w := do(h, "POST", tc.path, tc.body); w.Code != 200 || w.Header().Get("X-Ollamamax-Other-Version") != "" {
							t.Errorf("%d %v %s", w.Code, w.Header(), w.Body)
						}
					})
				}
				clients.Wait()
				slices.Sort(h.asked)
				if got := strings.Join(slices.Compact(h.asked), ""); got != tc.want {
					t.Errorf("asked %q, want %q", got, tc.want)
				}
			})
		})
	}
}

func TestWhoAnswersWhenTheChosenModelCannot(t *testing.T) {
	type nodes = []*cluster.Node
	m := func(id cluster.NodeID, digest string) *cluster.Node { return ollamaWith(id, "m", digest) }
	for _, tc := range []struct {
		name         string
		nodes        nodes
		fails, path  string // fails is a node that refuses connections
		status       int
		asked, other string // other is the header
		says         string
	}{
		{"the same digest", nodes{engineDown(m("a", "1")), m("b", "2"), m("c", "1")}, "", v1Chat, 200, "c", "", ""},
		{"an engine that is down", nodes{engineDown(m("a", "1")), outdated(m("b", "2"))}, "", v1Chat, 200, "b", "2 instead of 1", ""},
		{"a drained node", nodes{nodeDrained(m("a", "1")), outdated(m("b", "2"))}, "", v1Chat, 200, "b", "2 instead of 1", ""},
		{"a dead node", nodes{withoutEngine("a"), nodeDead(m("b", "1")), outdated(m("c", "2"))}, "", v1Chat, 200, "c", "2 instead of 1", ""},
		{"no original of another version", nodes{engineDown(m("a", "1")), m("b", "2")}, "", v1Chat, 503, "", "", "b has a different version"},
		{"a failed attempt", nodes{m("a", "1"), outdated(m("b", "2"))}, "a", v1Chat, 200, "ab", "2 instead of 1", ""},
		{"another kind", nodes{engineDown(m("a", "1")), serverWith("b", "vllm", 0, "m")}, "", v1Chat, 200, "b", "", ""},
		{
			"for a person's model",
			nodes{engineDown(madeFromAnother(m("a", "1"))), serverWith("b", "vllm", 0, "m")},
			"", v1Chat,
			200, "b", "unknown instead of 1", "",
		},
		{"a description", nodes{engineDown(m("a", "1")), outdated(m("b", "2"))}, "", "/api/show", 200, "b", "2 instead of 1", ""},
		{
			"no embeddings",
			nodes{engineDown(m("a", "1")), outdated(m("b", "2"))},
			"", "/v1/embeddings", 503, "", "",
			"'m' is on a, whose engine is down; b has a different version (2 instead of 1)",
		},
		{
			"no embeddings after a failure",
			nodes{m("a", "1"), outdated(m("b", "2"))},
			"a", "/v1/embeddings", 502, "aa", "",
			"b has a different version",
		},
		{
			"no embeddings after a death",
			nodes{withoutEngine("a"), nodeDead(m("b", "2")), m("c", "1")},
			"", "/v1/embeddings", 503, "", "",
			"'m' is on b, unreachable; c has a different version (1 instead of 2)",
		},
		{
			"no tokens",
			nodes{engineDown(serverWith("a", "llamacpp", 7, "m")), serverWith("b", "llamacpp", 8, "m")},
			"", "/tokenize", 503, "", "",
			"b has a different version",
		},
		{"no push", nodes{engineDown(m("a", "1")), outdated(m("b", "2"))}, "", "/api/push", 503, "", "", "b has a different version"},
		{
			"nobody",
			nodes{ollamaWith("a", "n", "3"), engineDown(m("b", "1")), nodeDead(m("c", "1"))},
			"", v1Chat, 503, "", "",
			"'m' is on b, whose engine is down, and on c, unreachable",
		},
	} {
		t.Run(tc.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				h := newHolders(t, tc.nodes...)
				if slices.ContainsFunc(h.g.deps.View().Replicas("m"), func(r cluster.Replica) bool { return r.Model.Placed }) {
					agreeOn(h.g, "m", "1")
				}
				h.response = func(node string, r *http.Request) (*http.Response, error) {
					if node == tc.fails {
						return refusedDial(r)
					}
					return nil, nil
				}
				w := do(h, "POST", tc.path, askFor("m", `,"input":"x"`))
				other := w.Header().Get("X-Ollamamax-Other-Version")
				if w.Code != tc.status || h.who() != tc.asked || other != tc.other || !strings.Contains(w.Body.String(), tc.says) {
					t.Errorf("asked %q, other version %q: %d %s", h.who(), other, w.Code, w.Body)
				}
			})
		})
	}
}

func TestWhatOnlyAnotherKindOfEngineRefusesGoesToTheChosenModel(t *testing.T) {
	for _, tc := range []struct {
		name, says string
		other, own int // the statuses of the engines
	}{
		{"no tools", `"auto" tool choice requires a flag`, 400, 200},
		{"a prompt that an Ollama would cut", "maximum context length", 400, 200},
		{"no pictures", "image input is not supported", 500, 200},
		{"a client's mistake", "bad", 400, 400},
	} {
		t.Run(tc.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				own := ollamaWith("a", "m", "1")
				own.Loaded = nil // so that b is asked first
				h := newHolders(t, own, serverWith("b", "vllm", 0, "m"))
				h.response = func(node string, _ *http.Request) (*http.Response, error) {
					if node == "b" {
						return respond(tc.other, fmt.Sprintf(`{"error":{"message":%q}}`, tc.says)), nil
					}
					return respond(tc.own, "{}"), nil
				}
				if w := do(h, "POST", v1Chat, askFor("m", "")); w.Code != tc.own || h.who() != "ba" {
					t.Errorf("asked %q: %d %s", h.who(), w.Code, w.Body)
				}
			})
		})
	}
}

func TestNoOtherVersionAnswersForOneThatIsSlowOrOnItsWay(t *testing.T) {
	starting := ollamaWith("a", "m", "1")
	starting.Engine.Condition, starting.Engine.Cause = cluster.EngineStarting, cluster.CauseStarting
	for name, own := range map[string]*cluster.Node{
		"slow": ollamaWith("a", "m", "1"), "starting": starting, "asleep": nodeAsleep(ollamaWith("a", "m", "1")),
	} {
		synctest.Test(t, func(t *testing.T) {
			h := newHolders(t, own, ollamaWith("b", "m", "2"))
			h.response = func(_ string, r *http.Request) (*http.Response, error) {
				<-r.Context().Done()
				return nil, r.Context().Err()
			}
			if w := do(h, "POST", v1Chat, askFor("m", ""), "X-Deadline", "50s"); w.Code != 504 || strings.Contains(h.who(), "b") {
				t.Errorf("%s: asked %q: %d %s", name, h.who(), w.Code, w.Body)
			}
		})
	}
}

func TestOnlyAnEqualModelContinuesAndAnyStartsOver(t *testing.T) {
	const chunk = `data: {"id":"c","object":"chat.completion.chunk","created":1,"model":"m","choices":[{"index":0,` +
		`"delta":{"role":"assistant","content":"%s"},"finish_reason":%s}]}` + "\n\n"
	for _, tc := range []struct {
		name   string
		other  *cluster.Node
		stream bool
		asked  bool
	}{
		{"an equal one continues", serverWith("b", "llamacpp", 7, "m"), true, true},
		{"one of another size does not", serverWith("b", "llamacpp", 8, "m"), true, false},
		{"another product does not", serverWith("b", "vllm", 0, "m"), true, false},
		{"another size starts over", serverWith("b", "llamacpp", 8, "m"), false, true},
		{"an Ollama starts over", ollamaWith("b", "m", "1"), false, true},
	} {
		t.Run(tc.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				tc.other.Loaded = nil // so that a is asked first
				h := newHolders(t, serverWith("a", "llamacpp", 7, "m"), tc.other)
				h.response = func(node string, r *http.Request) (*http.Response, error) {
					text := fmt.Sprintf(chunk, "old", "null")
					if node == "b" {
						text = fmt.Sprintf(chunk, "new", "null") + fmt.Sprintf(chunk, "", `"stop"`) + "data: [DONE]\n\n"
					} else if len(h.asked) > 1 {
						return refusedDial(r)
					}
					return respond(200, text, "Content-Type", "text/event-stream"), nil
				}
				w := do(h, "POST", v1Chat, fmt.Sprintf(`{"model":"m","stream":%v,"messages":[{"role":"user","content":"hi"}]}`, tc.stream))
				if h.asked[0] != "a" || strings.Contains(h.who(), "b") != tc.asked {
					t.Errorf("asked %q: %s", h.who(), w.Body)
				}
				if !tc.stream && (w.Code != 200 || !strings.Contains(w.Body.String(), `"content":"new"`)) {
					t.Errorf("the client gets %d %s", w.Code, w.Body)
				}
			})
		})
	}
}

func TestAModelThatNobodyHolds(t *testing.T) {
	type nodes = []*cluster.Node
	llama := func(id cluster.NodeID, name string) *cluster.Node { return serverWith(id, "llamacpp", 7, name) }
	for _, tc := range []struct {
		name, path  string
		nodes       nodes
		status      int
		asked, says string
	}{
		{"the own engine decides, as it does alone", v1Chat, nodes{llama("a", "m"), ollamaWith("b", "n", "1")}, 200, "a", ""},
		{"and so does the engine of the only model", v1Chat, nodes{withoutEngine("a"), llama("b", "m")}, 200, "b", ""},
		{"else an Ollama", v1Chat, nodes{withoutEngine("a"), llama("b", "m"), ollamaWith("c", "n", "1")}, 200, "c", ""},
		{
			"no model of several answers", v1Chat,
			nodes{withoutEngine("a"), llama("b", "m"), llama("c", "n")},
			404, "",
			`{"error":{"message":"model 'x' not found"`,
		},
		{"nor one by translation", "/api/chat", nodes{llama("a", "m")}, 404, "", `{"error":"model 'x' not found"}`},
		{"there is nothing to show", "/api/show", nodes{llama("a", "m")}, 404, "", `{"error":"model 'x' not found"}`},
		{"no engine can pull", "/api/pull", nodes{llama("a", "m")}, 501, "", "no engine in this cluster supports /api/pull"},
		{"without an engine nobody knows", v1Chat, nodes{engineDown(llama("a", "m"))}, 503, "", "no suitable engine is running"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			h := newHolders(t, tc.nodes...)
			w := do(h, "POST", tc.path, askFor("x", ""))
			if w.Code != tc.status || h.who() != tc.asked || !strings.Contains(w.Body.String(), tc.says) {
				t.Errorf("asked %q: %d %s", h.who(), w.Code, w.Body)
			}
		})
	}
}

func TestACloudModelUsesTheOwnAccountAndElseTheEngineThatListsIt(t *testing.T) {
	for _, tc := range []struct {
		name, model string
		own         int // the status of the own Ollama; 0 if it is down
		asked       string
		status      int
	}{
		{"signed in", "big:120b-cloud", 200, "a", 200},
		{"signed out", "big:120b-cloud", 401, "ac", 200},
		{"without cloud, in the other spelling", "big:120b:cloud", 403, "ac", 200},
		{"down", "big:120b-cloud", 0, "c", 200},
		{"no other account for a model that nobody lists", "other:cloud", 401, "a", 401},
	} {
		t.Run(tc.name, func(t *testing.T) {
			own := ollamaWith("a", "m", "1")
			if tc.own == 0 {
				engineDown(own)
			}
			h := newHolders(t, own, ollamaWith("b", "m", "1"), ollamaWith("c", "big:120b-cloud", "2"))
			h.response = func(node string, _ *http.Request) (*http.Response, error) {
				if node == "a" {
					return respond(tc.own, "{}"), nil
				}
				return nil, nil
			}
			if w := do(h, "POST", v1Chat, askFor(tc.model, "")); w.Code != tc.status || h.who() != tc.asked {
				t.Errorf("asked %q: %d %s", h.who(), w.Code, w.Body)
			}
		})
	}
}

func TestListsNameOnlyWhatCanBeServed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newHolders(t, ollamaWith("a", "both", "1"), engineDown(ollamaWith("b", "both", "1")), engineDown(ollamaWith("c", "down", "2")),
			nodeDead(serverWith("d", "vllm", 0, "dead")), nodeAsleep(ollamaWith("e", "asleep", "3")), nodeDrained(ollamaWith("f", "drained", "4")))
		ctx, stop := context.WithCancel(t.Context())
		defer stop()
		go h.g.Run(ctx)
		check := func(want string) {
			t.Helper()
			for _, path := range []string{"/api/tags", "/v1/models"} {
				list := do(h, "GET", path, "").Body.String()
				missing := func(name string) bool { return !strings.Contains(list, `"`+name) }
				if got := strings.Join(slices.DeleteFunc(strings.Fields("both down dead asleep drained"), missing), " "); got != want {
					t.Errorf("%s lists %q, want %q", path, got, want)
				}
			}
		}
		<-time.After(10 * time.Second) // as long as a restart
		check("both down dead asleep drained")
		<-time.After(15 * time.Second)
		check("both asleep")
		back := cluster.NewView("a", time.Time{}, []*cluster.Node{ollamaWith("c", "down", "2")})
		stop()
		synctest.Wait()
		h.g.deps.View = func() *cluster.View { return back }
		check("down")
	})
}
