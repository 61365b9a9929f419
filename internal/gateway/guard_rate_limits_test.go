package gateway

import (
	"context"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/engine/enginetest"
)

// book lets prompts begin unless it has an error, and keeps what the last one has cost.
type book struct {
	refuses error
	client  string
	model   string
	spent   cluster.Spent
	ended   int
}

func (b *book) Begin(context.Context, cluster.Caller, string) (cluster.Quota, error) {
	return cluster.Quota{Limit: cluster.Limit{Of: cluster.LimitedRequests, Count: 600, Per: time.Minute}, Remaining: 9}, b.refuses
}

func (*book) Check(cluster.Caller, string) (time.Duration, error) { return 0, nil }

func (b *book) End(_ cluster.Caller, client, model string, spent cluster.Spent) {
	b.client = client
	b.model, b.spent = model, spent
	b.ended++
}

func TestWhoHasReachedALimitIsToldInHisDialect(t *testing.T) {
	limit := cluster.Limit{Of: cluster.LimitedRequests, Count: 5, Per: cluster.PerDay}
	for path, want := range map[string]string{
		"/api/chat": `{"error":"alice has reached`, "/v1/chat/completions": `{"error":{"message":"alice has reached`, "/v1/messages": `"type":"rate_limit_error"`,
	} {
		for reset, retry := range map[time.Duration]string{90 * time.Minute: "false", 1500 * time.Millisecond: ""} {
			g := newGateway(t, inOrder(testNodes("a")), testNodes("a"), func(string, *http.Request) (*http.Response, error) {
				t.Error("the engine was asked")
				return respond(200, "{}"), nil
			})
			b := &book{refuses: &cluster.LimitError{Limit: limit, Reset: reset, Who: "alice"}}
			g.deps.Ledger = b
			mux := http.NewServeMux()
			g.Register(mux)
			w := do(mux, "POST", path, `{"model":"m","messages":[{"role":"user","content":"x"}],"max_tokens":1}`)
			if w.Code != 429 || !strings.Contains(w.Body.String(), want) || w.Header().Get("Retry-After") == "" || w.Header().Get("X-Should-Retry") != retry || b.ended != 0 {
				t.Errorf("%s, more in %s: %d %v %s", path, reset, w.Code, w.Header(), w.Body)
			}
		}
	}
}

func TestTokensAreCountedWhoeverTellsThem(t *testing.T) {
	h := newTestCluster(t, 1, nil, func(c *enginetest.Config) { c.Length = 20 })
	b := &book{}
	h.gateway.deps.Ledger = b
	mux := http.NewServeMux()
	h.gateway.Register(mux)
	prompt := strings.Repeat("four ", 800)
	for name, tc := range map[string]struct{ path, body string }{
		"Ollama's stream":               {"/api/generate", `{"model":"m","prompt":"` + prompt + `"}`},
		"a stream that does not say it": {"/v1/chat/completions", `{"model":"m","stream":true,"messages":[{"role":"user","content":"` + prompt + `"}]}`},
	} {
		w := do(mux, "POST", tc.path, tc.body)
		if w.Code != 200 || w.Header().Get("X-RateLimit-Limit") != "600" || w.Header().Get("X-RateLimit-Remaining") != "9" {
			t.Errorf("%s: %d %v", name, w.Code, w.Header())
		}
		if b.model != "m:latest" || b.spent.PromptTokens < 100 || b.spent.OutputTokens < 20 {
			t.Errorf("%s: %s has cost %+v", name, b.model, b.spent)
		}
	}
	if do(mux, "POST", "/api/generate", `{"model":"nobody's","prompt":"`+prompt+`"}`); b.model != "" || b.spent.PromptTokens != 0 {
		t.Errorf("what no engine was asked for has cost %+v of %q", b.spent, b.model)
	}
}

func TestTheLedgerGetsAClientsAddressWithoutPortAndBrackets(t *testing.T) {
	h := newTestCluster(t, 1, nil, nil)
	b := &book{}
	h.gateway.deps.Ledger = b
	mux := http.NewServeMux()
	h.gateway.Register(mux)

	for remote, want := range map[string]string{"[::1]:50000": "::1", "[fd00::7]:50000": "fd00::7", "10.0.0.7:50000": "10.0.0.7"} {
		r := httptest.NewRequest("POST", "/api/generate", strings.NewReader(`{"model":"m","prompt":"Hi","stream":false}`))
		r.RemoteAddr = remote
		mux.ServeHTTP(httptest.NewRecorder(), r)
		if b.client != want {
			t.Errorf("got the client %q for %s, want %q", b.client, remote, want)
		}
	}
}
