package gateway

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"net/url"
	"regexp"
	"runtime"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/google/go-cmp/cmp"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/cluster/abilitytest"
	"github.com/ollamamax/ollamamax/internal/dialect"
	"github.com/ollamamax/ollamamax/internal/engine/enginetest"
	"github.com/ollamamax/ollamamax/internal/netx/memnet"
)

// testCluster is a gateway with fake engines that have the same models, asked in order.
type testCluster struct {
	url     string
	client  *http.Client
	engines []*enginetest.Server
	gateway *Gateway
	leases  *atomic.Int64                   // slots that are lent
	outcome atomic.Pointer[cluster.Outcome] // of the last that was given back
}

// testModels are the models of a testCluster: plain ones, some that think, one whose template closes what the assistant said.
var testModels = []enginetest.Model{{Name: "m"}, {Name: "thinks", Thinking: true}, {Name: "tools", Tools: true}, {Name: "bos", BOS: true}}

// layout says which nodes have the engines of a testCluster. The gateway's node is "a".
type layout string

const (
	nodeForEach    layout = "a node for each engine"
	allOnOwnNode   layout = "all on the own node"
	allOnOtherNode layout = "all on another node"
)

// place returns the id of a testCluster's engine. The first one of a node is its main engine.
func (l layout) place(i int) cluster.EngineID {
	if l == nodeForEach {
		return cluster.EngineID{Node: cluster.NodeID(rune('a' + i))}
	}
	id := cluster.EngineID{Node: "a"}
	if l == allOnOtherNode {
		id.Node = "b"
	}
	if i > 0 {
		id.Name = fmt.Sprint("card", i)
	}
	return id
}

func inEveryLayout(t *testing.T, test func(*testing.T, layout)) {
	for _, l := range []layout{nodeForEach, allOnOwnNode, allOnOtherNode} {
		t.Run(string(l), func(t *testing.T) { test(t, l) })
	}
}

func newTestCluster(t *testing.T, n int, cfg func(*Config), engine func(*enginetest.Config)) *testCluster {
	t.Helper()
	return nodeForEach.newTestCluster(t, n, cfg, engine)
}

func (l layout) newTestCluster(t *testing.T, n int, cfg func(*Config), engine func(*enginetest.Config)) *testCluster {
	t.Helper()
	return l.newTestClusterOn(t, &http.Transport{}, httptest.NewServer, n, cfg, engine)
}

// newSimulatedCluster is newTestCluster for a synctest bubble. There a busy machine cannot look like a frozen engine, so a test may count
// requests and resumes.
func newSimulatedCluster(t *testing.T, n int, cfg func(*Config), engine func(*enginetest.Config)) *testCluster {
	t.Helper()
	host := memnet.New().AddHost("house")
	serve := func(handler http.Handler) *httptest.Server {
		l, err := host.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		server := &httptest.Server{Listener: l, Config: &http.Server{Handler: handler}}
		server.Start()
		return server
	}
	return nodeForEach.newTestClusterOn(t, &http.Transport{DialContext: host.Dial}, serve, n, cfg, engine)
}

func (l layout) newTestClusterOn(t *testing.T, transport *http.Transport, serve func(http.Handler) *httptest.Server,
	n int, cfg func(*Config), engine func(*enginetest.Config),
) *testCluster {
	t.Helper()
	h := &testCluster{client: &http.Client{Transport: transport}, leases: new(atomic.Int64)}
	t.Cleanup(transport.CloseIdleConnections)
	addrs := map[cluster.EngineID]*url.URL{}
	nodes := []*cluster.Node{{ID: "a", Name: "a", Condition: cluster.Alive, State: cluster.Active}}
	for i := range n {
		config := enginetest.Config{Models: testModels, Slots: 64}
		if engine != nil {
			engine(&config)
		}
		e := enginetest.New(config)
		server := serve(e)
		t.Cleanup(server.Close)
		id := l.place(i)
		u, err := url.Parse(server.URL)
		if err != nil {
			t.Fatal(err)
		}
		addrs[id] = u
		h.engines = append(h.engines, e)
		kind := cluster.EngineKind(config.Kind)
		if kind == "" {
			kind = cluster.Ollama
		}
		state := cluster.EngineState{
			Engine: &cluster.Engine{
				Name: id.Name, Kind: kind, Abilities: abilitytest.Of(kind), Condition: cluster.EngineReady, Version: "0.40.4",
				Routes: []string{"/v1/chat/completions", "/v1/completions", "/v1/responses", "/v1/messages"},
			},
		}
		if kind == cluster.OpenAI { // the fake is like a vLLM
			state.Engine.Abilities = &cluster.Abilities{Continues: cluster.ByFlag}
		}
		for _, m := range testModels {
			digest := m.Name
			if kind != cluster.Ollama {
				digest = ""
			}
			state.Models = append(state.Models, cluster.Model{Name: m.Name, Digest: digest, Thinks: m.Thinking})
			state.Loaded = append(state.Loaded, cluster.Loaded{Name: m.Name, ContextLength: 4096})
		}
		if nodes[len(nodes)-1].ID != id.Node {
			nodes = append(nodes, &cluster.Node{ID: id.Node, Name: string(id.Node), Condition: cluster.Alive, State: cluster.Active})
		}
		if node := nodes[len(nodes)-1]; id.Name == "" {
			node.EngineState = state
		} else {
			node.OtherEngines = append(node.OtherEngines, state)
		}
	}
	v := cluster.NewView("a", time.Time{}, nodes)
	config := Default()
	config.Resume.Wait = time.Second
	config.Stall = Stall{Floor: 100 * time.Millisecond, Ceiling: 300 * time.Millisecond}
	if cfg != nil {
		cfg(&config)
	}
	own, peers := transportsTo(transport, addrs)
	g, err := New(config, Deps{
		Log: slog.New(slog.DiscardHandler), Registry: prometheus.NewRegistry(), View: func() *cluster.View { return v },
		Scheduler: counted{inOrder(nodes), h}, Waiting: func() map[string]int { return nil },
		Engines: own, Peers: peers, Refresh: func(context.Context, cluster.Target) {}, Stopping: func() bool { return false },
	})
	if err != nil {
		t.Fatal(err)
	}
	h.gateway = g
	mux := http.NewServeMux()
	g.Register(mux)
	server := serve(mux)
	t.Cleanup(func() {
		server.Close()
		if n := h.leases.Load(); n != 0 {
			t.Errorf("%d slots were not given back", n)
		}
	})
	h.url = server.URL
	return h
}

// transportsTo returns the Engines and the Peers of node "a".
func transportsTo(to *http.Transport, addrs map[cluster.EngineID]*url.URL) (own, peers transport) {
	send := func(id cluster.EngineID, r *http.Request) (*http.Response, error) {
		r.URL.Host, r.Host = addrs[id].Host, addrs[id].Host
		return to.RoundTrip(r)
	}
	own = func(r *http.Request) (*http.Response, error) {
		return send(cluster.EngineID{Node: "a", Name: r.URL.Host}, r)
	}
	peers = func(r *http.Request) (*http.Response, error) {
		return send(cluster.EngineID{Node: cluster.NodeID(r.URL.Host), Name: r.Header.Get(engineHeader)}, r)
	}
	return own, peers
}

// counted counts the slots that are lent.
type counted struct {
	inOrder
	of *testCluster
}

func (c counted) Acquire(ctx context.Context, r *cluster.Claim, tried []cluster.EngineID) (*cluster.Lease, error) {
	if lease := c.Try(r, tried); lease != nil {
		return lease, nil
	}
	return nil, cluster.ErrNobody
}

func (c counted) Try(r *cluster.Claim, tried []cluster.EngineID) *cluster.Lease {
	lease := c.inOrder.Try(r, tried)
	if lease != nil {
		c.of.leases.Add(1)
		lease.Done = func(o cluster.Outcome) {
			c.of.outcome.Store(&o)
			c.of.leases.Add(-1)
		}
	}
	return lease
}

// ask sends a request and returns what came, and whether it came to its end.
func (h *testCluster) ask(t *testing.T, path, body string) (status int, text string) {
	t.Helper()
	resp, err := h.client.Post(h.url+path, "application/json", strings.NewReader(body))
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	all, err := io.ReadAll(resp.Body)
	if err != nil {
		t.Fatalf("%s: %v after %s", path, err, all)
	}
	return resp.StatusCode, string(all)
}

// said is what a stream or a whole body says.
type said struct {
	text, thinking, tools string
	ends, failures        int
	ids                   map[string]bool
	prompt, output        int
	reason                string
}

var idsIn = regexp.MustCompile(`"(?:id|item_id|created|response_id)":("[^"]*"|\d+)`)

func listen(t *testing.T, path, text string) (s said) {
	t.Helper()
	form, _ := dialect.FormOf(path)
	s.ids = map[string]bool{}
	tracker := dialect.NewTracker(form, false)
	for rest := []byte(text); len(rest) > 0; {
		n := form.Split(rest)
		if n == 0 {
			n = len(rest)
		}
		rec := rest[:n]
		rest = rest[n:]
		e := tracker.Follow(rec)
		if e.Garbage {
			t.Fatalf("%s: no record: %q", path, rec)
		}
		s.text, s.thinking = s.text+dialect.Unescape(e.Text), s.thinking+dialect.Unescape(e.Thinking)
		if e.Tool {
			s.tools += "call "
		}
		if e.Done {
			s.ends++
		}
		if e.Failed {
			s.failures++
		}
		if e.Reason != "" {
			s.reason = e.Reason
		}
		s.prompt, s.output = max(s.prompt, e.Prompt), max(s.output, e.Output)
		for _, m := range idsIn.FindAllStringSubmatch(string(rec), -1) {
			s.ids[m[1]] = true
		}
	}
	return s
}

// bodyFor makes a request for each route that generates.
func bodyFor(path, model, prompt, more string) string {
	if more != "" {
		more = "," + more
	}
	quoted, err := json.Marshal(prompt)
	if err != nil {
		panic(err)
	}
	switch path {
	case "/api/generate", "/v1/completions":
		return fmt.Sprintf(`{"model":%q,"prompt":%s%s}`, model, quoted, more)
	case "/v1/responses":
		return fmt.Sprintf(`{"model":%q,"input":%s%s}`, model, quoted, more)
	case "/v1/messages":
		return fmt.Sprintf(`{"model":%q,"max_tokens":40,"messages":[{"role":"user","content":%s}]%s}`, model, quoted, more)
	}
	return fmt.Sprintf(`{"model":%q,"messages":[{"role":"user","content":%s}]%s}`, model, quoted, more)
}

var generating = []string{"/api/generate", "/api/chat", "/v1/chat/completions", "/v1/completions", "/v1/responses", "/v1/messages"}

func TestABrokenStreamGoesOnElsewhereWithoutALostOrDoubledCharacter(t *testing.T) {
	inEveryLayout(t, aBrokenStreamGoesOnElsewhereWithoutALostOrDoubledCharacter)
}

func aBrokenStreamGoesOnElsewhereWithoutALostOrDoubledCharacter(t *testing.T, l layout) {
	h := l.newTestCluster(t, 3, nil, func(c *enginetest.Config) { c.Length = 40 })
	afters := []int{1, 2, 17, 39, 40}
	if l != nodeForEach { // the place of the break has nothing to do with the layout, and each freeze takes time
		afters = []int{17}
	}
	for _, path := range generating {
		body := bodyFor(path, "m", "tell me", `"stream":true`)
		_, text := h.ask(t, path, body)
		want := listen(t, path, text)
		if want.ends != 1 || len(want.text) < 100 {
			t.Fatalf("%s: the whole answer: %+v", path, want)
		}
		for _, kind := range []enginetest.FaultKind{enginetest.FaultReset, enginetest.FaultTruncate, enginetest.FaultError500, enginetest.FaultGarbage, enginetest.FaultFreeze} {
			for _, after := range afters {
				t.Run(fmt.Sprint(path, " ", kind, " after ", after), func(t *testing.T) {
					h.engines[0].SetFault(enginetest.Fault{Kind: kind, After: after})
					defer h.engines[0].SetFault(enginetest.Fault{})
					status, text := h.ask(t, path, body)
					got := listen(t, path, text)
					if status != 200 || got.text != want.text || got.ends != 1 || got.failures != 0 || got.reason != want.reason {
						t.Errorf("status %d, %d ends, reason %q (want %q)\n%q\nwant\n%q", status, got.ends, got.reason, want.reason, got.text, want.text)
					}
					if len(got.ids) > len(want.ids) {
						t.Errorf("ids of two nodes: %v, whole: %v", got.ids, want.ids)
					}
					if limit := path == "/v1/messages" && after == 40; !limit && want.prompt > 0 && (got.prompt != want.prompt || got.output != want.output) {
						t.Errorf("counts %d+%d, want %d+%d", got.prompt, got.output, want.prompt, want.output)
					}
				})
			}
		}
	}
}

func TestAResponseThatIsWantedWholeIsMadeWhole(t *testing.T) {
	inEveryLayout(t, aresponseThatIsWantedWholeIsMadeWhole)
}

func aresponseThatIsWantedWholeIsMadeWhole(t *testing.T, l layout) {
	h := l.newTestCluster(t, 3, nil, func(c *enginetest.Config) { c.Length = 60 })
	normal := regexp.MustCompile(`("created_at":)"[^"]*"|("(?:total|load|prompt_eval|eval)_duration":)\d+|"id":"[^"]*"|"created(?:_at)?":\d+|"completed_at":\d+`)
	if runtime.GOOS != "linux" {
		// With a coarser clock, the fake engine's work can take no time, and a response omits a duration of 0.
		normal = regexp.MustCompile(`,"\w+_duration":\d+|` + normal.String())
	}
	for _, path := range generating {
		body := bodyFor(path, "m", "tell me", `"stream":false`)
		direct := directly(t, h, path, body)
		want := normal.ReplaceAllString(direct, "")
		for _, fault := range []enginetest.Fault{{}, {Kind: enginetest.FaultReset, After: 20}, {Kind: enginetest.FaultTruncate, After: 20}, {Kind: enginetest.FaultReset}} {
			h.engines[0].SetFault(fault)
			status, text := h.ask(t, path, body)
			got := normal.ReplaceAllString(text, "")
			if (path == "/v1/responses" || path == "/v1/completions") && cmp.Equal(wholeBody(t, text), wholeBody(t, direct)) { // whose members an Ollama has in another order in streams
				got = want
			}
			if status != 200 || got != want {
				t.Errorf("%s with %v: %d\n%s\nwant\n%s", path, fault.Kind, status, got, want)
			}
		}
		h.engines[0].SetFault(enginetest.Fault{})
	}
}

// directly is what the third engine itself answers.
func directly(t *testing.T, h *testCluster, path, body string) string {
	t.Helper()
	resp, err := http.Post(engineURL(t, h, path), "application/json", strings.NewReader(body))
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// engineURL is a route of the third engine itself.
func engineURL(t *testing.T, h *testCluster, path string) string {
	t.Helper()
	server := httptest.NewServer(h.engines[2])
	t.Cleanup(server.Close)
	return server.URL + path
}

func TestThinkingToolsFormatsAndTokenizersGoOn(t *testing.T) {
	inEveryLayout(t, thinkingToolsFormatsAndTokenizersGoOn)
}

func thinkingToolsFormatsAndTokenizersGoOn(t *testing.T, l layout) {
	const tools = `"tools":[{"type":"function","function":{"name":"weather","parameters":{"type":"object"}}}]`
	for _, tc := range []struct {
		name, path, model, prompt, more string
		closes                          bool
		afters                          []int
	}{
		{"thinking, cut while thinking", "/api/chat", "thinks", "why", "", false, []int{1, 4}},
		{"thinking, cut in the content", "/api/chat", "thinks", "why", "", false, []int{12, 30}},
		{"thinking, cut in the content, the template closes it", "/api/chat", "thinks", "why", "", true, []int{12, 30}},
		{"thinking, generate", "/api/generate", "thinks", "why", "", false, []int{4, 12}},
		{"thinking, OpenAI", "/v1/chat/completions", "thinks", "why", "", false, []int{4, 12}},
		{"thinking, Anthropic", "/v1/messages", "thinks", "why", `"thinking":{"type":"enabled","budget_tokens":1000}`, false, []int{4, 12}},
		{"thinking, responses", "/v1/responses", "thinks", "why", "", false, []int{4, 12}},
		{"tools, cut before the call", "/api/chat", "tools", "CALL it", tools, false, []int{1, 3}},
		{"tools, no call", "/api/chat", "tools", "only talk", tools, false, []int{1, 20}},
		{"tools, OpenAI", "/v1/chat/completions", "tools", "CALL it", tools, false, []int{1, 3}},
		{"format", "/api/chat", "m", "json please", `"format":"json"`, false, []int{1, 7, 20}},
		{"format, OpenAI", "/v1/chat/completions", "m", "json please", `"response_format":{"type":"json_object"}`, false, []int{1, 7}},
		{"a token of the tokenizer's own", "/api/chat", "bos", "hello", "", false, []int{1, 20}},
		{"stop sequences", "/api/generate", "m", "tell", `"options":{"stop":[" the"," of"]}`, false, []int{1, 2}},
		{"a limit", "/api/generate", "m", "tell", `"options":{"num_predict":25}`, false, []int{1, 24, 25}},
		{"a limit, OpenAI", "/v1/chat/completions", "m", "tell", `"max_tokens":25`, false, []int{1, 24, 25}},
		{"a suffix", "/api/generate", "m", "def f():", `"suffix":"return x"`, false, []int{5}},
		{"a system prompt", "/api/generate", "m", "tell", `"system":"be brief"`, false, []int{5}},
		{"counts in the stream", "/v1/chat/completions", "m", "tell", `"stream_options":{"include_usage":true}`, false, []int{5, 40}},
		{"counts in the stream of completions", "/v1/completions", "m", "tell", `"stream_options":{"include_usage":true}`, false, []int{5}},
	} {
		h := l.newTestCluster(t, 2, nil, func(c *enginetest.Config) { c.Length = 40; c.ClosesAssistant = tc.closes })
		more := `"stream":true`
		if tc.more != "" {
			more += "," + tc.more
		}
		body := bodyFor(tc.path, tc.model, tc.prompt, more)
		_, text := h.ask(t, tc.path, body)
		want := listen(t, tc.path, text)
		if want.ends != 1 || want.text+want.thinking+want.tools == "" {
			t.Fatalf("%s: the whole answer: %+v\n%s", tc.name, want, text)
		}
		for _, after := range tc.afters {
			h.engines[0].SetFault(enginetest.Fault{Kind: enginetest.FaultReset, After: after})
			_, text := h.ask(t, tc.path, body)
			got := listen(t, tc.path, text)
			if got.text != want.text || got.thinking != want.thinking || got.tools != want.tools || got.ends != 1 || got.failures != 0 {
				t.Errorf("%s, cut after %d: %+v\nwant %+v\n%s", tc.name, after, got, want, text)
			}
			if want.prompt > 0 && (got.prompt != want.prompt || got.output != want.output) {
				t.Errorf("%s, cut after %d: counts %d+%d, want %d+%d", tc.name, after, got.prompt, got.output, want.prompt, want.output)
			}
		}
	}
}

func TestAStreamThatIsSampledIsRepeatable(t *testing.T) {
	const tools = `"tools":[{"type":"function","function":{"name":"weather","parameters":{"type":"object"}}}],"options":{"temperature":0.8}`
	closing := func(c *enginetest.Config) { c.Length, c.Sampling, c.ClosesAssistant = 40, true, true } // so only a replay is left
	h := newTestCluster(t, 2, nil, closing)
	for i := range 5 {
		h.engines[0].SetFault(enginetest.Fault{Kind: enginetest.FaultReset, After: 1 + i%3})
		_, text := h.ask(t, "/api/chat", bodyFor("/api/chat", "tools", "CALL it", tools))
		if got := listen(t, "/api/chat", text); got.ends != 1 || got.failures != 0 || got.tools == "" {
			t.Errorf("a request that was given a seed: %+v\n%s", got, text)
		}
	}
	// The control: without a seed the second node answers otherwise, which is said and never joined.
	h = newTestCluster(t, 2, func(c *Config) { c.Resume.Seed = false }, closing)
	h.engines[1].SetFault(enginetest.Fault{})
	differed := 0
	for i := range 5 {
		h.engines[0].SetFault(enginetest.Fault{Kind: enginetest.FaultReset, After: 1 + i%3})
		_, _ = h.ask(t, "/api/chat", bodyFor("/api/chat", "tools", "x", "")) // lets the two engines' counters differ
		_, text := h.ask(t, "/api/chat", bodyFor("/api/chat", "tools", "CALL it", tools))
		if got := listen(t, "/api/chat", text); got.failures == 1 && got.ends == 0 && strings.Contains(text, "a different response") {
			differed++
		}
	}
	if differed == 0 {
		t.Error("without a seed nothing differed: the test shows nothing")
	}
}

func TestThinkingThatDivergesBeginsAnewOrIsAnError(t *testing.T) {
	for _, how := range []string{thinkingRestart, thinkingError} {
		h := newTestCluster(t, 2, func(c *Config) { c.Resume.Thinking = how; c.Resume.Seed = false }, func(c *enginetest.Config) { c.Length = 40; c.Sampling = true })
		restarted, failed := 0, 0
		for range 6 {
			h.engines[0].SetFault(enginetest.Fault{Kind: enginetest.FaultReset, After: 4})
			_, text := h.ask(t, "/api/chat", bodyFor("/api/chat", "thinks", "why", `"options":{"temperature":1}`))
			got := listen(t, "/api/chat", text)
			switch {
			case got.ends == 1 && got.failures == 0 && got.text != "":
				restarted++
			case got.ends == 0 && got.failures == 1 && got.text == "":
				failed++
			default:
				t.Errorf("%s: %+v\n%s", how, got, text)
			}
		}
		if how == thinkingRestart && failed > 0 || how == thinkingError && failed == 0 {
			t.Errorf("%s: %d restarted, %d failed", how, restarted, failed)
		}
	}
}

func TestAStreamGoesOnThreeTimesAndThenSaysWhyNot(t *testing.T) {
	inEveryLayout(t, aStreamGoesOnThreeTimesAndThenSaysWhyNot)
}

func aStreamGoesOnThreeTimesAndThenSaysWhyNot(t *testing.T, l layout) {
	h := l.newTestCluster(t, 5, nil, func(c *enginetest.Config) { c.Length = 60 })
	body := bodyFor("/api/chat", "m", "tell me", "")
	_, text := h.ask(t, "/api/chat", body)
	want := listen(t, "/api/chat", text)
	for i := range 3 {
		h.engines[i].SetFault(enginetest.Fault{Kind: enginetest.FaultReset, After: 10})
	}
	_, text = h.ask(t, "/api/chat", body)
	if got := listen(t, "/api/chat", text); got.text != want.text || got.ends != 1 {
		t.Errorf("three nodes died one after the other: %+v\nwant %+v", got, want)
	}
	h.engines[3].SetFault(enginetest.Fault{Kind: enginetest.FaultReset, After: 10})
	_, text = h.ask(t, "/api/chat", body)
	if got := listen(t, "/api/chat", text); got.failures != 1 || got.ends != 0 || !strings.HasPrefix(want.text, got.text) || !strings.Contains(text, "already resumed 3 times") {
		t.Errorf("four: %+v\n%s", got, text)
	}
}

func TestALongResponsesMemoryIsBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newSimulatedCluster(t, 2, func(c *Config) { c.Resume.MaxBytes = 100 }, func(c *enginetest.Config) { c.Length = 60 })
		h.engines[0].SetFault(enginetest.Fault{Kind: enginetest.FaultReset, After: 50})
		for _, path := range generating {
			_, text := h.ask(t, path, bodyFor(path, "m", "tell me", `"stream":true`+`,"max_tokens":60`))
			if got := listen(t, path, text); got.failures != 1 || got.ends != 0 || len(got.text) < 100 || !strings.Contains(text, "longer than gateway.resume.max_bytes (100)") {
				t.Errorf("%s: %+v\n%s", path, got, text)
			}
		}
	})
}

func TestARepeatingModelsEndIsPassedOn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newSimulatedCluster(t, 2, nil, nil)
		_, text := h.ask(t, "/api/generate", bodyFor("/api/generate", "m", "REPEAT it", ""))
		if n := strings.Count(text, "\n"); n < maxRepeats || n > maxRepeats+2 || !strings.Contains(text, string(errRepeats)) {
			t.Errorf("%d records: %s", n, text)
		}
		if s := h.engines[1].Stats(); s.Requests != 0 {
			t.Errorf("another node was asked to go on: %+v", s)
		}
	})
}

func TestATerminalRecordReachesTheClientOnce(t *testing.T) {
	h := newTestCluster(t, 2, nil, func(c *enginetest.Config) { c.Length = 20 })
	h.engines[0].SetFault(enginetest.Fault{Kind: enginetest.FaultTwice})
	for _, path := range generating {
		_, text := h.ask(t, path, bodyFor(path, "m", "tell me", `"stream":true`))
		got := listen(t, path, text)
		if got.ends != 1 || got.text == "" {
			t.Errorf("%s: %d ends\n%s", path, got.ends, text)
		}
	}
}

func TestEnginesOfOpenAIsRoutesGoOn(t *testing.T) {
	inEveryLayout(t, enginesOfOpenAIsRoutesGoOn)
}

func enginesOfOpenAIsRoutesGoOn(t *testing.T, l layout) {
	for _, kind := range []enginetest.Kind{enginetest.KindLlamaServer, enginetest.KindOpenAI} {
		h := l.newTestCluster(t, 2, nil, func(c *enginetest.Config) { c.Kind = kind; c.Length = 40 })
		for _, path := range []string{"/v1/chat/completions", "/v1/completions"} {
			body := bodyFor(path, "m", "tell me", `"stream":true,"temperature":0,"max_tokens":40`)
			_, text := h.ask(t, path, body)
			want := listen(t, path, text)
			if want.ends != 1 {
				t.Fatalf("%s %s: %+v\n%s", kind, path, want, text)
			}
			for _, after := range []int{1, 9, 39} {
				h.engines[0].SetFault(enginetest.Fault{Kind: enginetest.FaultReset, After: after})
				_, text := h.ask(t, path, body)
				got := listen(t, path, text)
				if got.text != want.text || got.ends != 1 || got.failures != 0 || got.reason != want.reason {
					t.Errorf("%s %s after %d: %+v\nwant %+v\n%s", kind, path, after, got, want, text)
				}
			}
			h.engines[0].SetFault(enginetest.Fault{})
		}
	}
}
