package gateway

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/engine/enginetest"
)

// booked returns the handler of a gateway with a ledger.
func booked(g *Gateway, l Ledger) http.Handler {
	g.deps.Ledger = l
	mux := http.NewServeMux()
	g.Register(mux)
	return mux
}

func TestPastALimitOnlyAnUnloadReachesAnEngine(t *testing.T) {
	for _, tc := range []struct {
		path, fields string
		free         bool
	}{
		{"/api/generate", `"keep_alive":0`, true},
		{"/api/generate", `"prompt":"","suffix":"","system":"","template":"","keep_alive":"0s","options":null`, true},
		{"/api/v1/chat", `"messages":[],"tools":[],"stream":false,"keep_alive":0.0`, true},
		{"/api/generate", `"keep_alive":0,"keep_alive":null`, false},
		{"/api/generate", `"keep_alive":0,"PROMPT":"x","prompt":null`, false},
		{"/api/generate", `"keep_alive":0,"pr\u006fmpt":"x"`, false},
		{"/api/generate", `"keep_alive":0,"of_next_year":"write"`, false},
		{"/api/generate", `"keep_alive":0,"model":"m:cloud"`, false},
		{"/api/chat", `"keep_alive":0,"meſſageſ":[{"role":"user","content":"x"}]`, false},
		{"/api/embed", `"keep_alive":0`, false},
		{"/v1/responses", `"keep_alive":0,"instructions":"write","input":[]`, false},
		{"/v1/responses/compact", `"keep_alive":0`, false},
		{"/v1/completions", `"keep_alive":0,"suffix":"x"`, false},
		{"/v1/messages", `"keep_alive":0,"system":"write"`, false},
		{"/api/experimental/web_search", `"query":"x"`, false},
	} {
		var asked atomic.Int32
		g := newGateway(t, inOrder(testNodes("a")), testNodes("a", "b"), func(string, *http.Request) (*http.Response, error) {
			asked.Add(1)
			return respond(200, "{}"), nil
		})
		w := do(booked(g, &book{refuses: &cluster.LimitError{}}), "POST", tc.path, `{"model":"m",`+tc.fields+`}`)
		if n := asked.Load(); tc.free && (w.Code != 200 || n != 2) || !tc.free && (w.Code != 429 || n != 0) {
			t.Errorf("%s %s: %d, and %d engines were asked", tc.path, tc.fields, w.Code, n)
		}
	}
}

// oneSlot is a scheduler with a queue before one slot.
type oneSlot struct {
	inOrder
	taken chan struct{}
}

func (s oneSlot) Acquire(context.Context, *cluster.Claim, []cluster.EngineID) (*cluster.Lease, error) {
	s.taken <- struct{}{}
	return &cluster.Lease{Target: s.inOrder[0].Main(), Done: func(cluster.Outcome) {
		<-s.taken
		time.Sleep(time.Millisecond) // the next request runs before this one goes on
	}}, nil
}

// purse is a ledger with some tokens. With refill, it has them again after so long.
type purse struct {
	mu     sync.Mutex
	tokens int64
	refill time.Duration
	empty  time.Time
}

func (*purse) Begin(context.Context, cluster.Caller, string) (cluster.Quota, error) {
	return cluster.Quota{}, nil
}

func (p *purse) Check(cluster.Caller, string) (time.Duration, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	switch {
	case p.tokens > 0:
		return 0, nil
	case p.refill > 0:
		return max(0, p.refill-time.Since(p.empty)), nil
	}
	return 0, &cluster.LimitError{Limit: cluster.Limit{Of: cluster.LimitedTokens, Count: 100, Per: cluster.PerDay}}
}

func (p *purse) End(_ cluster.Caller, _, _ string, spent cluster.Spent) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.tokens, p.empty = p.tokens-spent.OutputTokens, time.Now()
}

func TestLimitsAreCheckedAgainWhenARequestLeavesTheQueue(t *testing.T) {
	for refill, want := range map[time.Duration]int{0: 1, 10 * time.Second: 50} {
		synctest.Test(t, func(t *testing.T) {
			nodes := testNodes("a")
			var began []time.Time
			g := newGateway(t, oneSlot{nodes, make(chan struct{}, 1)}, nodes, func(string, *http.Request) (*http.Response, error) {
				began = append(began, time.Now())
				time.Sleep(time.Second)
				return respond(200, `{"done":true,"eval_count":100}`), nil
			})
			h := booked(g, &purse{tokens: 100, refill: refill})
			var clients sync.WaitGroup
			var refused atomic.Int32
			for range 50 {
				clients.Go(func() {
					if w := do(h, "POST", "/api/generate", `{"model":"m","prompt":"x"}`); w.Code == 429 && w.Header().Get("X-RateLimit-Remaining") == "0" {
						refused.Add(1)
					}
				})
			}
			clients.Wait()
			if len(began) != want || int(refused.Load()) != 50-want || began[want-1].Sub(began[0]) < time.Duration(want-1)*refill {
				t.Errorf("refill %v: %d were answered in %v, and %d refused", refill, len(began), began[len(began)-1].Sub(began[0]), refused.Load())
			}
		})
	}
}

func TestAContinuedResponseIsBookedAsAWholeOne(t *testing.T) {
	h := newTestCluster(t, 2, nil, func(c *enginetest.Config) { c.Length = 40 })
	b := &book{}
	mux := booked(h.gateway, b)
	for _, path := range generating {
		for _, more := range []string{`"stream":false`, `"stream":true,"stream_options":{"include_usage":true}`} {
			h.engines[0].SetFault(enginetest.Fault{})
			body := bodyFor(path, "m", "one two three", more)
			do(mux, "POST", path, body)
			want := b.spent
			h.engines[0].SetFault(enginetest.Fault{Kind: enginetest.FaultReset, After: 20})
			do(mux, "POST", path, body)
			if got := b.spent; want.OutputTokens != 40 || got.OutputTokens != 40 || got.PromptTokens != want.PromptTokens || b.model != "m:latest" {
				t.Errorf("%s %s: %+v of %q, want %+v", path, more, got, b.model, want)
			}
		}
	}
}

// silentAfter is a body that has a text, and then nothing until the request ends.
func silentAfter(r *http.Request, text string) io.ReadCloser {
	out, in := io.Pipe()
	go func() {
		_, _ = io.WriteString(in, text) // fails if the gateway has left
		<-r.Context().Done()
		in.CloseWithError(r.Context().Err())
	}()
	return out
}

func TestAResponseThatWasLeftIsBooked(t *testing.T) {
	const word = `{"model":"m","response":"word %d","done":false}` + "\n"
	var words string
	for i := range 40 {
		words += fmt.Sprintf(word, i)
	}
	call := `{"model":"m","message":{"tool_calls":[{"function":{"name":"f","arguments":{"a":"` + strings.Repeat("x", 392) + `"}}}]},"done":false}` + "\n"
	for _, tc := range []struct {
		name, path, more, written string
		deadline                  bool
		output                    int64
	}{
		{"a stream", "/api/generate", "", words, false, 40},
		{"an answer in one body", "/api/generate", `"stream":false`, words, false, 40},
		{"an answer in one body, by its deadline", "/api/generate", `"stream":false`, words, true, 40},
		{"before the first token", "/api/generate", "", "", false, 0},
		{"after a tool call", "/api/chat", "", call, false, 100},
	} {
		synctest.Test(t, func(t *testing.T) {
			g := newGateway(t, inOrder(testNodes("a")), testNodes("a"), func(_ string, r *http.Request) (*http.Response, error) {
				return &http.Response{StatusCode: 200, Header: http.Header{"Content-Type": {"application/x-ndjson"}}, Body: silentAfter(r, tc.written)}, nil
			})
			ctx, leave := context.WithCancel(t.Context())
			defer leave()
			r := httptest.NewRequestWithContext(ctx, "POST", tc.path, strings.NewReader(bodyFor(tc.path, "m", strings.Repeat("four", 500), tc.more)))
			if tc.deadline {
				r.Header.Set("X-Deadline", "2s")
			} else {
				time.AfterFunc(2*time.Second, leave)
			}
			b := &book{}
			booked(g, b).ServeHTTP(httptest.NewRecorder(), r)
			if b.ended != 1 || b.model != "m:latest" || b.spent.OutputTokens != tc.output || b.spent.PromptTokens/10 != 50 {
				t.Errorf("%s: %+v of %q, booked %d times", tc.name, b.spent, b.model, b.ended)
			}
		})
	}
}

func TestTheTokensOfAVeryLongBodyAreBooked(t *testing.T) {
	for path, end := range map[string]string{
		"/v1/chat/completions":  `"usage":{"prompt_tokens":7,"completion_tokens":9000,"total_tokens":9007}`,
		"/v1/responses/compact": `"usage":{"input_tokens":7,"output_tokens":9000}`,
		"/api/generate":         `"prompt_eval_count":7,"eval_count":9000,"logprobs":"` + strings.Repeat("x", 1<<20) + `"`,
	} {
		for _, length := range []int{10, 2<<20 - 40, 3 << 20} {
			g := newGateway(t, inOrder(testNodes("a")), testNodes("a"), func(string, *http.Request) (*http.Response, error) {
				return respond(200, `{"text":"`+strings.Repeat("x", length)+`",`+end+`}`), nil
			})
			b := &book{}
			do(booked(g, b), "POST", path, bodyFor(path, "m", "x", `"store":true,"stream":false`))
			if b.spent.PromptTokens != 7 || b.spent.OutputTokens != 9000 {
				t.Errorf("%s, %d bytes: %+v", path, length, b.spent)
			}
		}
	}
}
