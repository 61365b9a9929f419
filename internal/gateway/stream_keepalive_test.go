package gateway

import (
	"cmp"
	"context"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/dialect"
)

// listener is a client that notes the longest time between two flushes.
type listener struct {
	*httptest.ResponseRecorder
	heard   time.Time
	longest time.Duration
}

func (l *listener) Flush() {
	l.ResponseRecorder.Flush()
	l.longest, l.heard = max(l.longest, time.Since(l.heard)), time.Now()
}

func waitFor(h http.Handler, path, body string, header ...string) *listener {
	r := httptest.NewRequest("POST", path, strings.NewReader(body))
	r.Header.Set("User-Agent", "ollama-python/0.6.1")
	for i := 0; i < len(header); i += 2 {
		r.Header.Set(header[i], header[i+1])
	}
	l := &listener{ResponseRecorder: httptest.NewRecorder(), heard: time.Now()}
	h.ServeHTTP(l, r)
	time.Sleep(2 * keepAliveInterval) // a keep-alive after the end would show
	return l
}

// queued lends slots after a wait, for an engine with this context.
type queued struct {
	inOrder
	wait    time.Duration
	context int
}

func (q queued) Acquire(ctx context.Context, r *cluster.Claim, tried []cluster.EngineID) (*cluster.Lease, error) {
	if err := take(ctx, q.wait); err != nil {
		return nil, err
	}
	lease, err := q.inOrder.Acquire(ctx, r, tried)
	if err == nil && q.context > 0 {
		lease.Context.Tokens, lease.Context.MostTokens = q.context, 2*q.context
		r.NoteRefusal(cluster.WindowRefusal{Engine: lease.ID(), Window: q.context}, q.context)
	}
	return lease, err
}

// oneNode is a gateway with one engine, which responds after a time of reading.
func oneNode(t *testing.T, q queued, reading time.Duration, respond func(*http.Request) *http.Response) *Gateway {
	q.inOrder = testNodes("a")
	return newGateway(t, q, q.inOrder, func(_ string, r *http.Request) (*http.Response, error) {
		if err := take(r.Context(), reading); err != nil {
			return nil, err
		}
		return respond(r), nil
	})
}

func routesOf(g *Gateway) http.Handler {
	mux := http.NewServeMux()
	g.Register(mux)
	return mux
}

const anyStream = `{"model":"m","prompt":"x","input":"x","messages":[{"role":"user","content":"x"}],"max_tokens":9,"stream":true}`

// twoRecords are the beginning and the end of a stream of each form.
var twoRecords = map[dialect.Form][2]string{
	dialect.Generate:        {`{"response":"a","done":false}` + "\n", `{"response":"","done":true}` + "\n"},
	dialect.Chat:            {`{"message":{"content":"a"},"done":false}` + "\n", `{"message":{},"done":true}` + "\n"},
	dialect.ChatCompletions: {chatChunk, chatStop},
	dialect.Completions:     {`data: {"choices":[{"text":"a"}]}` + "\n\n", "data: [DONE]\n\n"},
	dialect.Responses:       {`data: {"type":"response.created"}` + "\n\n", `data: {"type":"response.completed"}` + "\n\n"},
	dialect.Messages:        {`data: {"type":"message_start"}` + "\n\n", `data: {"type":"message_stop"}` + "\n\n"},
}

func inTwoRecords(form dialect.Form, pause time.Duration) func(*http.Request) *http.Response {
	return func(r *http.Request) *http.Response {
		return telling(r, form.StreamType(), []timed{{0, twoRecords[form][0]}, {pause, twoRecords[form][1]}})
	}
}

func TestAStreamIsNeverSilentForLong(t *testing.T) {
	for form, records := range twoRecords {
		t.Run(form.Route(), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				g := oneNode(t, queued{wait: 40 * time.Second}, 30*time.Second, inTwoRecords(form, 70*time.Second))
				l := waitFor(routesOf(g), form.Route(), anyStream)
				sign := string(form.KeepAlive(nil))
				want := sign + sign + records[0] + sign + sign + records[1]
				if got := l.Body.String(); got != want || l.longest != keepAliveInterval {
					t.Errorf("silent for %v, and got\n%s\nwant\n%s", l.longest, got, want)
				}
				resp := l.Result()
				if resp.StatusCode != 200 || resp.Header.Get("Content-Type") != form.StreamType() || resp.Header.Get("X-Request-Id") == "" {
					t.Errorf("status %d, header %v", resp.StatusCode, resp.Header)
				}
				if resp.Header.Get("X-Ollamamax-Node") != "" || resp.Trailer.Get("X-Ollamamax-Node") != "a" {
					t.Errorf("no node had the request after 30 s: header %v, trailer %v", resp.Header, resp.Trailer)
				}
			})
		})
	}
}

func TestAnEarlyResponseHasTheHeadersThatAreKnown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := oneNode(t, queued{context: 4096}, time.Minute+time.Second, inTwoRecords(dialect.Chat, 0))
		resp := waitFor(booked(g, rationed{}), dialect.ChatRoute, anyStream).Result()
		for key, want := range map[string]string{"X-Ollamamax-Node": "a", truncationHeader: "4096", "X-RateLimit-Remaining": "7"} {
			if got := resp.Header.Get(key); got != want {
				t.Errorf("%s is %q, want %q", key, got, want)
			}
		}
		if len(resp.Trailer) != 0 {
			t.Errorf("nothing has changed, but the trailer is %v", resp.Trailer)
		}
	})
}

// rationed is a Ledger that admits everything, and tells a quota.
type rationed struct{}

func (rationed) Begin(context.Context, cluster.Caller, string) (q cluster.Quota, err error) {
	q.Limit.Of, q.Remaining = "requests", 7
	return q, nil
}
func (rationed) Check(cluster.Caller, string) (time.Duration, error) { return 0, nil }
func (rationed) End(cluster.Caller, string, string, cluster.Spent)   {}

func TestALateErrorEndsTheStreamAndCountsAsItsStatus(t *testing.T) {
	for _, tc := range []struct {
		name, engine, deadline string
		status                 int
		want                   string
	}{
		{"a model that does not load", `{"error":"out of memory"}`, "", 500, `"server_error","message":"out of memory (status 500)"`},
		{"a long prompt", `{"error":{"message":"no","type":"exceed_context_size_error"}}`, "", 400, `"context_length_exceeded"`},
		{"a wrong request", `{"error":"no tools"}`, "", 400, `"invalid_prompt","message":"no tools (status 400)"`},
		{"a deadline", "", "35s", 504, `"server_error","message":"the request's deadline passed`},
	} {
		t.Run(tc.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				g := oneNode(t, queued{}, 40*time.Second, func(*http.Request) *http.Response { return respond(tc.status, tc.engine) })
				l := waitFor(routesOf(g), dialect.ChatCompletionsRoute, anyStream, "X-Deadline", tc.deadline)
				last, found := strings.CutPrefix(l.Body.String(), ": keep-alive\n")
				failed := dialect.NewTracker(dialect.ChatCompletions, false).Follow([]byte(last)).Failed
				if l.Code != 200 || !found || !failed || !strings.Contains(last, tc.want) {
					t.Errorf("%d %s", l.Code, l.Body)
				}
				if r := g.Requests(true)[0]; r.Status != tc.status {
					t.Errorf("operators see the status %d", r.Status)
				}
			})
		})
	}
}

func TestOnlyAStreamThatWaitsLongLosesItsStatus(t *testing.T) {
	const refusal = `{"error":"no"}`
	for _, tc := range []struct {
		name, path, body, agent string
		after                   time.Duration
	}{
		{"a quick error", dialect.ChatRoute, anyStream, "", keepAliveInterval - time.Millisecond},
		{"one body", dialect.ChatRoute, strings.Replace(anyStream, "true", "false", 1), "", time.Hour},
		{"one body that is folded", dialect.ChatCompletionsRoute, `{"model":"m","messages":[{"content":"x"}]}`, "", time.Hour},
		{"a request to load the model", dialect.GenerateRoute, `{"model":"m"}`, "", time.Hour},
		{"embeddings", dialect.EmbedRoute, anyStream, "", time.Hour},
		{"Open WebUI", dialect.ChatRoute, anyStream, "Python/3.11 aiohttp/3.13.5", time.Hour},
		{"an unknown client", dialect.GenerateRoute, anyStream, "curl/8.5.0", time.Hour},
		{"a cluster whose reserve this is", dialect.ChatRoute, anyStream, cluster.FallbackAgent, time.Hour},
	} {
		t.Run(tc.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				g := oneNode(t, queued{wait: tc.after}, 0, func(*http.Request) *http.Response { return respond(400, refusal) })
				agent := cmp.Or(tc.agent, "ollama-js/0.6.4")
				if l := waitFor(routesOf(g), tc.path, tc.body, "User-Agent", agent); l.Code != 400 || l.Body.String() != refusal {
					t.Errorf("%d %s", l.Code, l.Body)
				}
			})
		})
	}
}

func TestAKeepAliveNeverCutsARecord(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		first, last := twoRecords[dialect.Chat][0], twoRecords[dialect.Chat][1]
		g := oneNode(t, queued{}, 0, func(r *http.Request) *http.Response {
			return telling(r, lines, []timed{{0, first + last[:9]}, {40 * time.Second, last[9:]}})
		})
		want := first + string(dialect.Chat.KeepAlive(nil)) + last
		if got := waitFor(routesOf(g), dialect.ChatRoute, anyStream).Body.String(); got != want {
			t.Error(got)
		}
	})
}
