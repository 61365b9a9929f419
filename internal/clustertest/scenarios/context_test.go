package scenarios

import (
	"bytes"
	"cmp"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/clustertest"
	"github.com/ollamamax/ollamamax/internal/engine/enginetest"
	"github.com/ollamamax/ollamamax/internal/machine/machinetest"
)

// This file has the machines, prompts and checks that the tests of context windows share.

// truncating gives a node an Ollama with one slot and a context window of 4,096 tokens.
func truncating(s *clustertest.Setup) {
	s.Engine.Truncates, s.Engine.Slots, s.Engine.Length, s.Engine.LoadTime = true, 1, 2, 5*time.Second
}

// withGPU gives a node 12 GiB of VRAM.
func withGPU(s *clustertest.Setup) {
	s.Machine = machinetest.New(s.Config.Node.Name, "linux", "amd64", 64).Disk(500).PCI("0000:01:00.0", "0x10de", "nvidia").
		Install("nvidia-smi", machinetest.Prints("GPU-1, NVIDIA GeForce RTX 3060, 12288, 12000, 0, 33\n", nil)).System()
}

// onGPU gives a node a GPU of so many GiB, and one slot. The model m takes 4.4 GiB, and 1 GiB for
// each 8,192 tokens. So Ollama fits about 19,000 tokens into 8 GiB, and 52,000 into 12 GiB.
func onGPU(gib int64) clustertest.Option {
	return func(s *clustertest.Setup) {
		truncating(s)
		clustertest.GPU(gib)(s)
		s.Engine.Models = []enginetest.Model{{Name: "m", Size: 4418 << 20}, {Name: "other", Size: 3 << 30, PerToken: 16 << 10}}
	}
}

// desktop is onGPU with Ollama's own choice of slots and two small models. If the model "title" is
// loaded first on 12 GiB, it takes 131,072 tokens and leaves m fewer than 7,000.
func desktop(gib int64) clustertest.Option {
	return func(s *clustertest.Setup) {
		onGPU(gib)(s)
		s.Engine.Slots = 0
		s.Engine.Models = append(s.Engine.Models,
			enginetest.Model{Name: "title", Size: 1300 << 20, PerToken: 32 << 10},
			enginetest.Model{Name: "embedder", Size: 600 << 20, PerToken: 1 << 10, ContextLength: 2048, Embedding: true})
	}
}

// contextLength sets OLLAMA_CONTEXT_LENGTH.
func contextLength(tokens int) clustertest.Option {
	return func(s *clustertest.Setup) { s.Engine.Context = tokens }
}

// onlyAnEntry makes the node b one that lacks the model m.
var onlyAnEntry = clustertest.Only("b", clustertest.Models("other"))

func slowLoads(s *clustertest.Setup) { s.Engine.LoadTime = 40 * time.Second }

// unknownVRAM hides the size of the GPU from its node.
func unknownVRAM(s *clustertest.Setup) {
	s.Machine = machinetest.New(s.Config.Node.Name, "linux", "amd64", 32).Disk(500).PCI("0000:01:00.0", "0x8086", "xe").System()
}

// inFrontOfEngine has a function serve the engine's requests. It gets their bodies too.
func inFrontOfEngine(serve func(engine http.Handler, w http.ResponseWriter, r *http.Request, body []byte)) clustertest.Option {
	return func(s *clustertest.Setup) {
		s.WrapEngine = func(engine http.Handler) http.Handler {
			return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				body, err := io.ReadAll(r.Body)
				if err != nil { // the node has left
					return
				}
				r.Body = io.NopCloser(bytes.NewReader(body))
				serve(engine, w, r, body)
			})
		}
	}
}

// countingCalls counts the requests to the engine whose body has a text.
func countingCalls(calls *atomic.Int64, text string) clustertest.Option {
	return inFrontOfEngine(func(engine http.Handler, w http.ResponseWriter, r *http.Request, body []byte) {
		if strings.Contains(string(body), text) {
			calls.Add(1)
		}
		engine.ServeHTTP(w, r)
	})
}

// chatRoute is a route that generates, with a body for a text.
type chatRoute struct {
	path, body string
	refuses    bool // Ollama refuses a prompt that is too long, instead of truncating it
}

var (
	chatCompletions = chatRoute{"/v1/chat/completions", `{"model":"m","messages":[{"role":"user","content":"%s"}]}`, false}
	agentMessages   = chatRoute{"/v1/messages", `{"model":"m","stream":true,"max_tokens":2,"messages":[{"role":"user","content":"%s"}]}`, true}
	nativeChat      = chatRoute{"/api/chat", `{"model":"m","messages":[{"role":"user","content":"%s"}]}`, false}

	chatRoutes = []chatRoute{
		chatCompletions,
		{"/v1/completions", `{"model":"m","stream":true,"prompt":"%s"}`, false},
		agentMessages,
		{"/v1/responses", `{"model":"m","input":"%s"}`, true},
		nativeChat,
		{"/api/generate", `{"model":"m","stream":false,"prompt":"%s"}`, false},
	}
)

// bodyOf returns a body with a prompt of about so many tokens.
func (r chatRoute) bodyOf(tokens int) string {
	return fmt.Sprintf(r.body, strings.Repeat("and ", tokens))
}

// with returns the route with more fields in its body. Each ends in a comma.
func (r chatRoute) with(fields string) chatRoute {
	r.body = "{" + fields + r.body[1:]
	return r
}

// ask sends a prompt, and waits until all nodes know what it has changed.
func (r chatRoute) ask(n *clustertest.Node, tokens int) clustertest.Response {
	defer time.Sleep(news)
	return n.Ask("POST", r.path, r.bodyOf(tokens))
}

// expectWhole fails the test unless the engine of the node `on` reads the whole prompt.
func (r chatRoute) expectWhole(t *testing.T, entry, on *clustertest.Node, tokens int) {
	t.Helper()
	before := on.Engine.Stats().PromptTokens
	got := r.ask(entry, tokens)
	read := on.Engine.Stats().PromptTokens - before
	if got.Status != 200 || read < int64(tokens) || truncationOf(got) != "" {
		t.Errorf("%s: %s has read %d tokens, want all %d; truncation %q, loads %v, response %.300v",
			r.path, on.Name, read, tokens, truncationOf(got), loadsOf(on), got)
	}
}

// expectTooLong fails the test unless Ollama refuses the prompt, or the node reports its truncation.
func (r chatRoute) expectTooLong(t *testing.T, entry, on *clustertest.Node, tokens int) {
	t.Helper()
	got := r.ask(entry, tokens)
	window := fmt.Sprint(windowsOf(on)[len(windowsOf(on))-1])
	if r.refuses && (got.Status != 400 || !strings.Contains(got.Body, window)) {
		t.Errorf("%s: got %v, want a refusal that names %s tokens", r.path, got, window)
	}
	if !r.refuses && (got.Status != 200 || truncationOf(got) != window) {
		t.Errorf("%s: got the truncation %q, want %s; response %.300v", r.path, truncationOf(got), window, got)
	}
}

// onEachRoute runs a test for each of the chatRoutes.
func onEachRoute(t *testing.T, test func(t *testing.T, c *clustertest.Cluster, route chatRoute)) {
	for _, route := range chatRoutes {
		t.Run(route.path, func(t *testing.T) {
			simulate(t, func(t *testing.T, c *clustertest.Cluster) { test(t, c, route) })
		})
	}
}

// askLong sends a prompt of about so many tokens on one of the chatRoutes.
func askLong(n *clustertest.Node, route, tokens int) clustertest.Response {
	r := chatRoutes[route%len(chatRoutes)]
	return n.Ask("POST", r.path, r.bodyOf(tokens))
}

const withTools = `"stream":false,"tools":[{"type":"function","function":{"name":"f"}}],`

// longChat returns a body for /api/chat and /v1/chat/completions with about so many tokens, in messages of 100.
func longChat(tokens int, fields string) string {
	var messages []string
	for i := range tokens/100 | 1 {
		role := []string{"user", "assistant"}[i%2]
		messages = append(messages, fmt.Sprintf(`{"role":%q,"content":" %d%s"}`, role, i, strings.Repeat(" the", 98)))
	}
	return `{"model":"m",` + fields + `"messages":[` + strings.Join(messages, ",") + `]}`
}

// expectReadWhole sends a longChat, and fails the test unless the model reads all of it.
func expectReadWhole(t *testing.T, n *clustertest.Node, tokens int) {
	t.Helper()
	r := expect(t, 200, n.Ask("POST", "/api/chat", longChat(tokens, `"stream":false,`)))
	if read := int(gjson.Get(r.Body, "prompt_eval_count").Int()); read < tokens || truncationOf(r) != "" {
		t.Errorf("%d tokens were read, want all %d; truncation %q, loads %v", read, tokens, truncationOf(r), loadsOf(n))
	}
	time.Sleep(news)
}

// truncationOf returns what a header or trailer says about a truncated prompt.
func truncationOf(r clustertest.Response) string {
	return cmp.Or(r.Trailer.Get("X-Ollamamax-Cut"), r.Header.Get("X-Ollamamax-Cut"))
}

// askDirectly sends a request to a node's Ollama, as a program that does not use the cluster.
func askDirectly(t *testing.T, n *clustertest.Node, path, body string) string {
	t.Helper()
	method := http.MethodPost
	if body == "" {
		method = http.MethodGet
	}
	r, _ := http.NewRequestWithContext(t.Context(), method, "http://127.0.0.1:11434"+path, strings.NewReader(body))
	resp, err := n.HTTP().Do(r)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	text, _ := io.ReadAll(resp.Body)
	return string(text)
}

// windowsOf returns the windows with which the engine has tried to load the model m.
func windowsOf(n *clustertest.Node) (windows []int) {
	for _, l := range n.Engine.Loads() {
		if l.Model == "m:latest" {
			windows = append(windows, l.Context)
		}
	}
	return windows
}

// loadsOf returns the engine's loads, each as a model's name and its window.
func loadsOf(n *clustertest.Node) (loads []string) {
	for _, l := range n.Engine.Loads() {
		loads = append(loads, fmt.Sprint(strings.TrimSuffix(l.Model, ":latest"), ":", l.Context))
	}
	return loads
}

// expectLoads compares the engine's loads with a list such as "title title:16384 m". A load without
// a window stands for any.
func expectLoads(t *testing.T, n *clustertest.Node, want string) {
	t.Helper()
	matches := func(got, want string) bool { return got == want || strings.HasPrefix(got, want+":") }
	if got := loadsOf(n); !slices.EqualFunc(got, strings.Fields(want), matches) {
		t.Errorf("%s has loaded %v, want [%s]", n.Name, got, want)
	}
}

func expectFewLoads(t *testing.T, n *clustertest.Node, most int) {
	t.Helper()
	if windows := windowsOf(n); len(windows) > most {
		t.Errorf("more than %d loads: %v", most, windows)
	}
}

// listedAs returns a model's entry in the engine's /api/ps.
func listedAs(t *testing.T, n *clustertest.Node, model string) gjson.Result {
	t.Helper()
	return gjson.Get(askDirectly(t, n, "/api/ps", ""), `models.#(name=="`+model+`:latest")`)
}

func expectPinned(t *testing.T, n *clustertest.Node, model string) {
	t.Helper()
	if l := listedAs(t, n, model); time.Until(l.Get("expires_at").Time()) < 24*time.Hour {
		t.Errorf("%s is listed as %q after the loads %v, want it pinned", model, l.Raw, loadsOf(n))
	}
}

// truncationFault returns the cause and the advice of the fault that a truncated prompt makes, or "".
func truncationFault(t *testing.T, n *clustertest.Node) string {
	t.Helper()
	faults := expect(t, 200, n.Ask("GET", "/api/v1/faults", "")).Body
	return gjson.Get(faults, `faults.#(class=="prompt_cut").[cause,person]`).Raw
}
