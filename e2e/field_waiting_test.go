package e2e

import (
	"bufio"
	"bytes"
	"context"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os/exec"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/dialect"
	"github.com/ollamamax/ollamamax/internal/lib/testenv"
)

const (
	// proxyPatience is the silence after which the proxy before the cluster gives up. The engines are silent for longer.
	proxyPatience = 36 * time.Second
	engineSilence = 40 * time.Second
)

// The clients ask through a proxy that gives up after a silence. Words in their prompts make the engine slow: see slowEngine.
// The model busy has one slot, which the test takes at first.
func TestFieldWaitingClientsStay(t *testing.T) {
	testenv.Tier(t, "e2e")
	fieldDir(t)
	roomy, busy := fakeMember(t, "roomy", "m"), fakeMember(t, "busy", "busy")
	engine, busyEngine := newSlowEngine(t, roomy.engine), newSlowEngine(t, busy.engine)
	roomy.args = []string{"--engine-url", engine.url, "--config", configured(t, "engine: {slots: 64}\n")}
	busy.args = []string{"--engine-url", busyEngine.url, "--config", configured(t, "engine: {slots: 1}\n")}
	form(t, roomy, busy)
	eventually(t, "both models are known", func() bool { return len(heldBy(t, roomy, "busy")) == 1 })
	webui := startOpenWebUI(t, fieldServer{url: roomy.url, key: "ollama"})
	entry := impatientProxy(t, roomy.url)
	npm := newNPMClients(t)

	free := takeSlot(t, roomy, busyEngine)

	atOnce(t, map[string]func(*testing.T){
		"queue": func(t *testing.T) {
			defer free()
			const clients = 7 + 6 + 2 // the ways of npm and of Python, and the two commands
			for end := time.Now().Add(2 * time.Minute); time.Now().Before(end); time.Sleep(time.Second) {
				if _, text := ask(t, "GET", roomy.url+"/api/v1/requests", ""); strings.Count(text, `"waiting"`) == clients {
					time.Sleep(engineSilence)
					return
				}
			}
			t.Errorf("not all %d clients wait for the model busy", clients)
		},
		"without signs of life the proxy gives up": func(t *testing.T) {
			status, text := ask(t, "POST", impatientProxy(t, engine.url)+"/api/generate", `{"model":"m","prompt":"SLOW"}`)
			if status != http.StatusBadGateway {
				t.Errorf("%d %s", status, text)
			}
		},
		"npm": func(t *testing.T) {
			passed, _, text := npm.run(t, "waiting.mjs", map[string]string{"NODE_URL": entry})
			if passed != countChecks(t, "waiting.mjs") {
				t.Error(text)
			}
		},
		"python":     func(t *testing.T) { runChecks(t, "clients", "with_waiting.py", fieldServer{url: entry, key: "ollama"}) },
		"open-webui": func(t *testing.T) { runChecks(t, "webui", "with_webui_waiting.py", webui) },
		"ollama":     func(t *testing.T) { ollamaCommandWaits(t, newest(t), entry) },
		"codex": func(t *testing.T) {
			hasty := codex
			hasty.moreSettings = "stream_idle_timeout_ms = 36000\n" // instead of 300 s
			agentWaits(t, hasty, entry, engine)
		},
		"pi": func(t *testing.T) { agentWaits(t, pi, entry, engine) },
	})
}

// takeSlot sends a prompt for the model busy that runs until free is called.
func takeSlot(t *testing.T, at *member, engine *slowEngine) (free func()) {
	ctx, free := context.WithCancel(t.Context())
	body := `{"model":"busy","prompt":"` + strings.Repeat("SLOW ", 10) + `"}`
	r := httptest.NewRequestWithContext(ctx, "POST", at.url+"/api/generate", strings.NewReader(body))
	go quietProxy(t, at.url).ServeHTTP(httptest.NewRecorder(), r)
	eventually(t, "the slot is taken", func() bool { return engine.count("SLOW") == 1 })
	return free
}

func ollamaCommandWaits(t *testing.T, ollama, url string) {
	run := func(t *testing.T, model, prompt string) (string, error) {
		command := append(emptyEnvironment(t, t.TempDir()), "OLLAMA_HOST="+url, "OLLAMA_NO_CLOUD=1", ollama, "run", model, prompt)
		text, err := exec.CommandContext(t.Context(), "env", command...).CombinedOutput()
		return string(text), err
	}
	cases := map[string]func(*testing.T){"FAIL": func(t *testing.T) {
		if text, err := run(t, "m", "FAIL"); err == nil || !strings.Contains(text, "out of memory (status 500)") {
			t.Errorf("%v: %q", err, text)
		}
	}}
	for prompt, model := range map[string]string{"SLOW": "m", "PAUSE": "m", "Hello": "busy"} {
		cases[prompt] = func(t *testing.T) {
			if text, err := run(t, model, prompt); err != nil || len(strings.Fields(text)) < 10 {
				t.Errorf("%v: %q", err, text)
			}
		}
	}
	atOnce(t, cases)
}

func agentWaits(t *testing.T, agent codingAgent, url string, engine *slowEngine) {
	// The names of the cases are in lower case, because an agent tells the model the name of its folder.
	cases := map[string]func(*testing.T){"long": func(t *testing.T) {
		late, direct := "LONG at the cluster for "+agent.name, "LONG at the engine for "+agent.name
		var got, want agentRun
		atOnce(t, map[string]func(*testing.T){
			"cluster": func(t *testing.T) { got = agent.work(t, url, "m", late) },
			"engine":  func(t *testing.T) { want = agent.work(t, engine.url, "m", direct) },
		})
		// A node may send a request twice: to learn whether it fits, and then for the engine to truncate or refuse.
		requests, sent := engine.countIDs(late), engine.count(late)
		if requests != engine.count(direct) || sent > 2*requests || (got.err == nil) != (want.err == nil) {
			t.Errorf("%d requests, sent %d times: %v\nbut after status 400, %d: %v", requests, sent, got, engine.count(direct), want)
		}
	}}
	for _, tc := range []struct {
		words    string
		requests int
		failure  string // in the log; "" if the agent must get a response
	}{
		{"SLOW SLOW", 1, ""},
		{"PAUSE PAUSE", 1, ""},
		{"FAIL once", 2, ""},
		{"WRONG", 1, "has no tools (status 400)"},
	} {
		cases[strings.ToLower(tc.words)] = func(t *testing.T) {
			task := tc.words + " for " + agent.name
			run := agent.work(t, url, "m", task)
			answered := run.err == nil && len(strings.Fields(run.response)) > 10
			if answered != (tc.failure == "") || !strings.Contains(run.log, tc.failure) || engine.count(task) != tc.requests {
				t.Errorf("%d requests, want %d: %v", engine.count(task), tc.requests, run)
			}
		}
	}
	atOnce(t, cases)
}

// slowEngine stands before an engine, and acts on words in a prompt. The engine gets "Hello" in their place.
//
//   - SLOW and PAUSE: each means a silence, before the first record and after it.
//   - FAIL, WRONG and LONG: a silence, and then an error. "FAIL once" fails only the first such prompt of each agent.
type slowEngine struct {
	url     string
	mu      sync.Mutex
	prompts [][]byte
	ids     []string // the X-Request-Id of each prompt
}

var slowErrors = map[string]struct {
	status  int
	message string
}{
	"FAIL":  {500, "out of memory"},
	"WRONG": {400, "this model has no tools"},
	"LONG":  {400, "request (900000 tokens) exceeds the available context size (4096 tokens), try increasing it"},
}

func newSlowEngine(t *testing.T, behind string) *slowEngine {
	e := &slowEngine{}
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body) // the engine refuses a part
		proxy := quietProxy(t, behind)
		if r.URL.Path != "/api/embed" { // with which a node measures a prompt
			if e.hold(w, r, body) {
				return
			}
			proxy.ModifyResponse = pauseAfterFirstRecord(time.Duration(bytes.Count(body, []byte("PAUSE"))) * engineSilence)
		}
		text := strings.NewReplacer("SLOW", "Hello", "PAUSE", "Hello").Replace(string(body))
		r.Body, r.ContentLength = io.NopCloser(strings.NewReader(text)), int64(len(text))
		proxy.ServeHTTP(w, r)
	}))
	t.Cleanup(server.Close)
	e.url = server.URL
	return e
}

// hold waits as long as a prompt says, and returns whether it has answered with an error.
func (e *slowEngine) hold(w http.ResponseWriter, r *http.Request, body []byte) bool {
	e.mu.Lock()
	e.prompts, e.ids = append(e.prompts, body), append(e.ids, r.Header.Get("X-Request-Id"))
	e.mu.Unlock()
	for _, agent := range []codingAgent{codex, pi} {
		if once := "FAIL once for " + agent.name; bytes.Contains(body, []byte(once)) && e.count(once) > 1 {
			return false
		}
	}
	for word, failure := range slowErrors {
		if bytes.Contains(body, []byte(`"`+word)) {
			sleepUnlessGone(r.Context(), engineSilence)
			w.Header().Set("Content-Type", "application/json")
			w.WriteHeader(failure.status)
			_, _ = w.Write(dialect.DialectOf(r.URL.Path).AppendError(nil, failure.status, failure.message, ""))
			return true
		}
	}
	sleepUnlessGone(r.Context(), time.Duration(bytes.Count(body, []byte("SLOW")))*engineSilence)
	return false
}

// count returns how many prompts had these words.
func (e *slowEngine) count(words string) (n int) {
	e.mu.Lock()
	defer e.mu.Unlock()
	for _, prompt := range e.prompts {
		if bytes.Contains(prompt, []byte(words)) {
			n++
		}
	}
	return n
}

// countIDs returns how many different requests of a node had these words.
func (e *slowEngine) countIDs(words string) int {
	e.mu.Lock()
	defer e.mu.Unlock()
	ids := map[string]bool{}
	for i, prompt := range e.prompts {
		if bytes.Contains(prompt, []byte(words)) {
			ids[e.ids[i]] = true
		}
	}
	return len(ids)
}

func pauseAfterFirstRecord(pause time.Duration) func(*http.Response) error {
	return func(resp *http.Response) error {
		if pause == 0 {
			return nil
		}
		lines := bufio.NewReader(resp.Body)
		first, err := lines.ReadString('\n')
		for err == nil && !strings.HasPrefix(first, "{") && !strings.HasSuffix(first, "\n\n") {
			var line string
			line, err = lines.ReadString('\n')
			first += line
		}
		silence := readerOf(func([]byte) (int, error) {
			sleepUnlessGone(resp.Request.Context(), pause)
			return 0, io.EOF
		})
		resp.ContentLength = -1 // so the proxy flushes each write
		resp.Body = bodyOf{io.MultiReader(strings.NewReader(first), silence, lines), resp.Body}
		return err
	}
}

// impatientProxy starts a proxy that ends a request when the server sends nothing for proxyPatience, as nginx does after 60 s.
func impatientProxy(t *testing.T, behind string) string {
	server := httptest.NewServer(readFirst(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		ctx, giveUp := context.WithCancel(r.Context())
		defer giveUp()
		timer := time.AfterFunc(proxyPatience, giveUp)
		defer timer.Stop()
		proxy := quietProxy(t, behind)
		proxy.ModifyResponse = func(resp *http.Response) error {
			body := resp.Body
			resp.Body = bodyOf{readerOf(func(p []byte) (int, error) {
				timer.Reset(proxyPatience)
				return body.Read(p)
			}), body}
			return nil
		}
		proxy.ServeHTTP(w, r.WithContext(ctx))
	})))
	t.Cleanup(server.Close)
	return server.URL
}

func quietProxy(t *testing.T, behind string) *httputil.ReverseProxy {
	to, err := url.Parse(behind)
	if err != nil {
		t.Error(err)
	}
	return &httputil.ReverseProxy{Rewrite: func(r *httputil.ProxyRequest) { r.SetURL(to) }, ErrorLog: log.New(io.Discard, "", 0)}
}

func sleepUnlessGone(ctx context.Context, d time.Duration) {
	select {
	case <-time.After(d):
	case <-ctx.Done():
	}
}

type readerOf func([]byte) (int, error)

func (f readerOf) Read(p []byte) (int, error) { return f(p) }

type bodyOf struct {
	io.Reader
	io.Closer
}
