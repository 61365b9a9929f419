package checkpoints

import (
	"bytes"
	"io"
	"log"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/lib/testenv"
)

// intercept returns the URL of a proxy for an Ollama. It gives the node's raw requests to a function, with the handler that forwards them.
func intercept(t *testing.T, o *ollama, onRaw func(w http.ResponseWriter, r *http.Request, forward http.Handler)) string {
	forward := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: o.address()})
	forward.ErrorLog = log.New(io.Discard, "", 0)
	forward.ErrorHandler = func(http.ResponseWriter, *http.Request, error) { panic(http.ErrAbortHandler) }

	proxy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body) // Ollama refuses an incomplete one
		r.Body = io.NopCloser(bytes.NewReader(body))
		if gjson.GetBytes(body, "raw").Bool() {
			onRaw(w, r, forward)
		} else {
			forward.ServeHTTP(w, r)
		}
	}))
	t.Cleanup(proxy.Close)
	return proxy.URL
}

// branchingRequests returns some bodies with a shared system prompt, and the responses of Ollama alone.
func branchingRequests(t *testing.T, o *ollama) (bodies []string, alone []response) {
	next := longTexts(dice{rand.New(rand.NewPCG(1, 1))}, conversation{route: chatRoute, streams: true, limit: 4})
	for range 4 {
		c, _ := next()
		body := encode(c.body())
		bodies = append(bodies, body)
		alone = append(alone, post(t, o.url()+chatRoute, "", body))
	}
	o.unload(t)
	return bodies, alone
}

func checkResponses(t *testing.T, n *node, bodies []string, want []response) {
	t.Helper()
	for i, body := range bodies {
		if got := post(t, n.url()+chatRoute, "", body); got != want[i] {
			t.Errorf("request %d got %+v, want %+v", i+1, got, want[i])
		}
	}
}

func TestAnEngineThatFailsTheExtraRequestStillServesTheClient(t *testing.T) {
	testenv.Tier(t, "parity")
	needPrograms(t)
	t.Parallel()

	o := borrowOllama(t, hybrid, oneSlot)
	bodies, want := branchingRequests(t, o)
	var failures atomic.Int32
	n := startNode(t, "pc", intercept(t, o, func(w http.ResponseWriter, _ *http.Request, _ http.Handler) {
		failures.Add(1)
		http.Error(w, `{"error":"failed"}`, http.StatusInternalServerError)
	}))

	checkResponses(t, n, bodies, want)
	if failures.Load() == 0 {
		t.Error("got no extra request, want one")
	}
}

func TestAnEngineThatIsKilledDuringTheExtraRequestCausesAFailover(t *testing.T) {
	testenv.Tier(t, "parity")
	needPrograms(t)
	t.Parallel()

	ollamas := map[string]*ollama{"a": borrowOllama(t, hybrid, oneSlot), "b": borrowOllama(t, hybrid, oneSlot)}
	bodies, want := branchingRequests(t, ollamas["a"])

	// The scheduler chooses the engine, so the first that gets an extra request dies.
	var killed atomic.Pointer[string]
	mortal := func(name string) string {
		return intercept(t, ollamas[name], func(w http.ResponseWriter, r *http.Request, forward http.Handler) {
			if !killed.CompareAndSwap(nil, &name) {
				forward.ServeHTTP(w, r)
				return
			}
			ollamas[name].killDuring(r, forward)
			panic(http.ErrAbortHandler)
		})
	}
	a := startNode(t, "a", mortal("a"))
	startNode(t, "b", mortal("b"), "--join", gjson.Get(a.callAsAdmin(t, http.MethodPost, "/api/v1/tokens", "{}"), "token").Str)
	eventually(t, "both nodes have the model", func() bool {
		return gjson.Get(a.callAsAdmin(t, http.MethodGet, "/api/v1/models", ""), "models.0.replicas.#").Int() == 2
	})

	checkResponses(t, a, bodies, want)
	name := killed.Load()
	if name == nil {
		t.Fatal("got no extra request, want one")
	}
	ollamas[*name].stop(syscall.SIGKILL)

	failovers := 0
	for _, entry := range a.history(t, len(bodies)) {
		if entry.Get("failed_node").Str == *name {
			failovers++
		}
	}
	if failovers == 0 {
		t.Errorf("got no failover from node %s in the history, want one", *name)
	}
}

// killDuring forwards a request, and kills Ollama and its runner as soon as llama.cpp has begun the prompt. It discards any response.
func (o *ollama) killDuring(r *http.Request, forward http.Handler) {
	before := o.promptsBegun()

	ended := make(chan struct{})
	go func() {
		defer close(ended)
		defer func() { _ = recover() }() // the proxy aborts with a panic
		forward.ServeHTTP(httptest.NewRecorder(), r)
	}()

	within(func() bool { return o.promptsBegun() > before })
	_ = syscall.Kill(-o.running.Process.Pid, syscall.SIGKILL)
	<-ended
}
