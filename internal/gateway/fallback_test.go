package gateway

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/iotest"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/fallback"
	"github.com/ollamamax/ollamamax/internal/schedule"
)

// fallbackCluster is a cluster of two gateways with real schedulers. The node a has an Ollama with the model m, and one slot. The node b
// has only the fallback provider "office", behind a real guard. The office has the same m, and the model far.
type fallbackCluster struct {
	t     *testing.T
	muxes map[cluster.NodeID]*http.ServeMux // for clients
	a     *Gateway
	views map[cluster.NodeID]*atomic.Pointer[cluster.View]
	plans []*schedule.Scheduler
	guard *fallback.Guard
	slot  chan struct{} // of a's engine

	homeTakes, officeTakes time.Duration
	// home and office may answer in place of the engines. If they return nil twice, the engines respond as usual.
	home, office func(*http.Request) (*http.Response, error)

	mu      sync.Mutex
	change  func(a, b *cluster.Node)
	outside []string // path and body of each request to the office
	booked  []cluster.Spent
}

const homeLimit = 30 * time.Second

// inFallbackCluster runs a test in a bubble.
func inFallbackCluster(t *testing.T, test func(*testing.T, *fallbackCluster)) {
	file := filepath.Join(t.TempDir(), "reserves.json")
	synctest.Test(t, func(t *testing.T) {
		h := &fallbackCluster{
			t: t, slot: make(chan struct{}, 1), muxes: map[cluster.NodeID]*http.ServeMux{},
			views: map[cluster.NodeID]*atomic.Pointer[cluster.View]{"a": {}, "b": {}},
		}
		log := slog.New(slog.DiscardHandler)
		h.guard = fallback.Open(fallback.Deps{
			Log: log, File: file, Engines: transport(h.serveOffice), Changed: func() {},
			Fallback: func(string) (*cluster.Engine, int) { return h.views["b"].Load().Fallbacks()[0].Engine, 0 },
		})
		h.set(func(_, _ *cluster.Node) {})
		peers := map[string]*http.ServeMux{"a": http.NewServeMux(), "b": http.NewServeMux()}
		for id, engines := range map[cluster.NodeID]http.RoundTripper{"a": transport(h.serveHome), "b": h.guard} {
			cfg := schedule.Default()
			cfg.Aliases = map[string][]string{"best": {"far", "m"}, "gpt": {"m"}}
			s, err := schedule.New(cfg, schedule.DefaultQueue(), schedule.Deps{View: h.views[id].Load, Wake: func(*cluster.Node) {}})
			if err != nil {
				t.Fatal(err)
			}
			g, err := New(Default(), Deps{
				Log: log, Registry: prometheus.NewRegistry(), View: h.views[id].Load, Scheduler: s, Waiting: s.Waiting, Ledger: h,
				Engines: transport(engines.RoundTrip), Refresh: func(context.Context, cluster.Target) {}, Stopping: func() bool { return false },
				Peers: transport(func(r *http.Request) (*http.Response, error) {
					return servePeer(peers[r.URL.Host], r), r.Context().Err()
				}),
			})
			if err != nil {
				t.Fatal(err)
			}
			h.muxes[id], h.plans = http.NewServeMux(), append(h.plans, s)
			g.Register(h.muxes[id])
			g.RegisterPeerRoutes(peers[string(id)])
			if id == "a" {
				h.a = g
			}
		}
		test(t, h)
	})
}

// servePeer returns another node's response. If the handler aborts, the body breaks off, as with a real server.
func servePeer(node http.Handler, r *http.Request) (resp *http.Response) {
	w := httptest.NewRecorder()
	defer func() {
		resp = w.Result()
		if why := recover(); why == http.ErrAbortHandler {
			resp.Body = io.NopCloser(io.MultiReader(resp.Body, iotest.ErrReader(io.ErrUnexpectedEOF)))
		} else if why != nil {
			panic(why)
		}
	}()
	node.ServeHTTP(w, r.WithContext(withoutValues{r.Context()}))
	return nil
}

// withoutValues is a context as it arrives at another node.
type withoutValues struct{ context.Context }

func (withoutValues) Value(any) any { return nil }

// set publishes the usual nodes with a change, and with the fallback provider's present state.
func (h *fallbackCluster) set(change func(a, b *cluster.Node)) {
	model := func(name, digest string) cluster.Model {
		return cluster.Model{
			Name: name, Digest: digest, Context: 4096,
			Tags: fmt.Appendf(nil, `{"name":%q}`, name), V1: fmt.Appendf(nil, `{"id":%q}`, name),
		}
	}
	for _, id := range []cluster.NodeID{"a", "b"} { // a knows its own engine first, as a real node does
		nodes := testNodes("a", "b")
		a, b := nodes[0], nodes[1]
		a.Models, a.Loaded, a.Slots.Total = []cluster.Model{model("m", "1")}, []cluster.Loaded{{Name: "m", ContextLength: 4096}}, 1
		b.EngineState = cluster.EngineState{}
		b.OtherEngines = []cluster.EngineState{{
			Engine: &cluster.Engine{
				Name: "office", Kind: cluster.OpenAI, Condition: cluster.EngineReady,
				Routes:    []string{"/api/generate", "/api/chat", "/api/embed", "/api/show"},
				Abilities: &cluster.Abilities{Stores: true, Continues: cluster.ByRendering},
				Fallback:  &cluster.Fallback{DailyTokens: 1e6, MaxWaitSeconds: homeLimit.Seconds(), TimeoutSeconds: 120},
			},
			Models: []cluster.Model{model("m", "1"), model("far", "2"), model("gpt", "3")},
		}}
		change(a, b)
		h.guard.Describe(b.OtherEngines)
		h.views[id].Store(cluster.NewView(id, time.Now(), nodes))
	}
	h.change = change
	for _, s := range h.plans {
		s.Notify()
	}
}

func homeIsDown(a, _ *cluster.Node) { a.Engine.Condition = cluster.EngineDown }

func writtenBy(who string, took time.Duration) *http.Response {
	return respond(200, fmt.Sprintf(`{"model":"m","response":%q,"done":true,"prompt_eval_count":5,"eval_count":10,"prompt_eval_duration":1,`+
		`"eval_duration":%d,"total_duration":%d}`+"\n", who, took, took+1), "Content-Type", "application/x-ndjson")
}

func take(ctx context.Context, d time.Duration) error {
	select {
	case <-time.After(d):
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (h *fallbackCluster) serveHome(r *http.Request) (*http.Response, error) {
	if h.home != nil {
		if resp, err := h.home(r); resp != nil || err != nil {
			return resp, err
		}
	}
	if body, _ := io.ReadAll(r.Body); !strings.Contains(string(body), `"m"`) {
		return respond(404, `{"error":"model not found"}`), nil
	}
	select {
	case h.slot <- struct{}{}:
		defer func() { <-h.slot }()
	case <-r.Context().Done():
	}
	if err := take(r.Context(), h.homeTakes+time.Millisecond); err != nil {
		return nil, err
	}
	return writtenBy("home", h.homeTakes), nil
}

func (h *fallbackCluster) serveOffice(r *http.Request) (*http.Response, error) {
	body, _ := io.ReadAll(r.Body)
	h.mu.Lock()
	h.outside = append(h.outside, r.URL.Path+" "+string(body))
	h.mu.Unlock()
	if h.office != nil {
		if resp, err := h.office(r); resp != nil || err != nil {
			return resp, err
		}
	}
	if r.URL.Path == "/api/show" {
		return respond(200, `{"model_info":{"general.architecture":"llama"},"capabilities":["completion"]}`), nil
	}
	if err := take(r.Context(), h.officeTakes); err != nil {
		return nil, err
	}
	return writtenBy("office", h.officeTakes), nil
}

func (*fallbackCluster) Begin(context.Context, cluster.Caller, string) (cluster.Quota, error) {
	return cluster.Quota{}, nil
}

func (*fallbackCluster) Check(cluster.Caller, string) (time.Duration, error) { return 0, nil }

func (h *fallbackCluster) End(_ cluster.Caller, _, model string, spent cluster.Spent) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if model != "" {
		h.booked = append(h.booked, spent)
	}
}

// clientRequest is a client's request to a fallbackCluster.
type clientRequest struct {
	at           cluster.NodeID // default a
	method, path string         // default POST /api/generate
	body         string         // default a prompt for the model
	model        string         // default m
	who          cluster.Caller
	header       []string
}

func (h *fallbackCluster) ask(e clientRequest) *httptest.ResponseRecorder {
	or := func(a, b string) string {
		return slices.DeleteFunc([]string{a, b}, func(s string) bool { return s == "" })[0]
	}
	body := or(e.body, `{"model":"`+or(e.model, "m")+`","prompt":"secret"}`)
	r := httptest.NewRequestWithContext(cluster.WithCaller(h.t.Context(), e.who), or(e.method, "POST"), or(e.path, "/api/generate"),
		strings.NewReader(body))
	for pair := range slices.Chunk(e.header, 2) {
		r.Header.Set(pair[0], pair[1])
	}
	w := httptest.NewRecorder()
	h.muxes[cluster.NodeID(or(string(e.at), "a"))].ServeHTTP(w, r)
	return w
}

// answered is who has written a response, and when.
type answered struct {
	by    string // home, office, or the status and the body of an error
	after time.Duration
	left  string // fallbackHeader
}

// begin sends a request, and returns when it waits.
func (h *fallbackCluster) begin(e clientRequest) <-chan answered {
	done, began := make(chan answered, 1), time.Now()
	go func() {
		w := h.ask(e)
		var response struct{ Response string }
		for line := range strings.Lines(w.Body.String()) { // keep-alives may come first
			_ = json.Unmarshal([]byte(line), &response)
		}
		if response.Response == "" {
			response.Response = fmt.Sprint(w.Code, " ", w.Body)
		}
		done <- answered{response.Response, time.Since(began).Round(time.Second), w.Header().Get(fallbackHeader)}
	}()
	synctest.Wait()
	return done
}

func (h *fallbackCluster) expect(got <-chan answered, want answered) {
	h.t.Helper()
	if got := <-got; got != want {
		h.t.Errorf("got %+v, want %+v", got, want)
	}
}

func (h *fallbackCluster) expectNothingLeft() {
	h.t.Helper()
	if len(h.outside) > 0 {
		h.t.Errorf("the reserve got %q", h.outside)
	}
}

func TestASlowButHealthyClusterSendsNothingOut(t *testing.T) {
	inFallbackCluster(t, func(t *testing.T, h *fallbackCluster) {
		h.homeTakes = time.Hour // one long prompt, read in silence
		h.expect(h.begin(clientRequest{}), answered{"home", time.Hour, ""})
		h.expectNothingLeft()
	})
	inFallbackCluster(t, func(t *testing.T, h *fallbackCluster) {
		h.homeTakes = 9 * time.Second
		for range 3 { // first by guesses, then with measured speeds
			var all []<-chan answered
			for range 4 {
				all = append(all, h.begin(clientRequest{}))
			}
			for i, one := range all {
				h.expect(one, answered{"home", time.Duration(i+1) * h.homeTakes, ""})
			}
		}
		h.expectNothingLeft()
	})
	for name, away := range map[string]func(a, _ *cluster.Node){
		"starting": func(a, _ *cluster.Node) { a.Engine.Condition = cluster.EngineStarting },
		"silent":   func(a, _ *cluster.Node) { a.Engine.Condition = cluster.EngineSilent },
		"suspect":  func(a, _ *cluster.Node) { a.Condition, a.LastSeen = cluster.Suspect, time.Now() },
		"starting, before its first list": func(a, _ *cluster.Node) {
			a.Engine.Condition, a.Models, a.Loaded = cluster.EngineStarting, nil, nil
		},
		"slow with its first list": slowWithFirstList,
		"not asked yet, with the models that its node remembers": func(a, _ *cluster.Node) {
			a.Engine.Condition, a.Engine.Cause = cluster.EngineDown, cluster.CauseNotAsked
		},
		"asleep": func(a, _ *cluster.Node) {
			a.Condition, a.Asleep, a.Sleep = cluster.Dead, true, &cluster.Sleep{WakeSeconds: 60}
		},
	} {
		t.Run(name, func(t *testing.T) {
			inFallbackCluster(t, func(t *testing.T, h *fallbackCluster) {
				h.homeTakes = homeLimit - time.Second
				h.set(away)
				got := h.begin(clientRequest{at: "b"})
				time.Sleep(homeLimit - 2*time.Second)
				h.set(func(_, _ *cluster.Node) {})
				if got := <-got; got.by != "home" {
					t.Errorf("%+v", got)
				}
				h.expectNothingLeft()
			})
		})
	}
}

func slowWithFirstList(a, _ *cluster.Node) {
	a.Engine.Condition, a.Engine.Cause, a.Models, a.Loaded = cluster.EngineDown, cluster.CauseNotAsked, nil, nil
}

func TestAnEngineThatNeverListsItsModelsDelaysOnlyTheFirstRequests(t *testing.T) {
	inFallbackCluster(t, func(t *testing.T, h *fallbackCluster) {
		h.set(slowWithFirstList)
		h.expect(h.begin(clientRequest{model: "far"}), answered{"office", homeLimit, "office"})
		h.expect(h.begin(clientRequest{model: "far"}), answered{"office", 0, "office"})
	})
}

// Clients repeat a request after a 503, and slow down after a 429.
func TestTheStatusTellsWhyAFallbackProviderCannotAnswer(t *testing.T) {
	inFallbackCluster(t, func(t *testing.T, h *fallbackCluster) {
		for path, want := range map[string]int{"/v1/messages/count_tokens": 404, "/v1/audio/speech": 404} {
			if w := h.ask(clientRequest{path: path, model: "far"}); w.Code != want || !strings.Contains(w.Body.String(), "office does not support this API endpoint") {
				t.Errorf("%s: %d %s", path, w.Code, w.Body)
			}
		}
		h.office = func(*http.Request) (*http.Response, error) { return respond(429, "no", "Retry-After", "60"), nil }
		for i := range 2 { // the second is not sent
			if w := h.ask(clientRequest{model: "far"}); w.Code != http.StatusTooManyRequests || len(h.outside) != 1 {
				t.Errorf("request %d: %d %s", i, w.Code, w.Body)
			}
			h.set(h.change)
		}
	})
}

func TestAWaitBeyondTheLimitEndsAtTheFallbackProvider(t *testing.T) {
	for name, slots := range map[string]int{"in the queue": 1, "inside an engine that does not tell its slots": 0} {
		t.Run(name, func(t *testing.T) {
			inFallbackCluster(t, func(t *testing.T, h *fallbackCluster) {
				h.set(func(a, _ *cluster.Node) { a.Slots.Total = slots })
				h.homeTakes = 5 * time.Minute
				first := h.begin(clientRequest{})
				time.Sleep(time.Second)
				h.expect(h.begin(clientRequest{}), answered{"office", homeLimit, "office"})
				h.expect(first, answered{"home", 5 * time.Minute, ""})
				if listed := h.a.Requests(true); listed[0].Fallback != "" || listed[1].Fallback != "office" || !strings.Contains(listed[1].Why, "30s") {
					t.Errorf("%+v", listed)
				}
				if !h.booked[0].SentToFallback || h.booked[1].SentToFallback {
					t.Errorf("%+v", h.booked)
				}
			})
		})
	}
	t.Run("by estimate", func(t *testing.T) {
		inFallbackCluster(t, func(t *testing.T, h *fallbackCluster) {
			h.homeTakes = 20 * time.Second
			<-h.begin(clientRequest{})
			first, second := h.begin(clientRequest{}), h.begin(clientRequest{})
			for _, route := range []string{"/api/generate", "/api/v1/generate"} {
				explained := h.ask(clientRequest{path: "/api/v1/schedule/explain?path=" + route}).Body.String()
				if !strings.Contains(explained, `"chosen":"b/office"`) || !strings.Contains(explained, "would be about 40s") {
					t.Errorf("%s: got %s, want the fallback provider and its wait", route, explained)
				}
			}
			h.expect(h.begin(clientRequest{}), answered{"office", 0, "office"})
			h.expect(first, answered{"home", 20 * time.Second, ""})
			h.expect(second, answered{"home", 40 * time.Second, ""})
		})
	})
	t.Run("for an engine that hangs", func(t *testing.T) {
		inFallbackCluster(t, func(t *testing.T, h *fallbackCluster) {
			h.homeTakes = time.Hour
			h.set(func(a, _ *cluster.Node) { a.Engine.Condition = cluster.EngineSilent })
			if got := <-h.begin(clientRequest{}); got.by != "office" || got.after < homeLimit {
				t.Errorf("%+v", got)
			}
		})
	})
}

func TestWithoutAnOwnNodeARequestFallsBackAtOnce(t *testing.T) {
	inFallbackCluster(t, func(t *testing.T, h *fallbackCluster) {
		h.expect(h.begin(clientRequest{model: "far"}), answered{"office", 0, "office"})
		h.expect(h.begin(clientRequest{model: "far", at: "b", who: cluster.Caller{Models: []string{"far"}}}), answered{"office", 0, "office"})
		h.expect(h.begin(clientRequest{model: "best"}), answered{"home", 0, ""})
		h.expect(h.begin(clientRequest{model: "gpt"}), answered{"home", 0, ""})

		h.home = func(*http.Request) (*http.Response, error) { return respond(500, `{"error":"bad prompt"}`), nil }
		h.expect(h.begin(clientRequest{}), answered{`500 {"error":"bad prompt"}`, 0, ""})
		h.home = refusedDial // before the View knows it
		h.expect(h.begin(clientRequest{}), answered{"office", 0, "office"})
		h.set(homeIsDown)
		for _, model := range []string{"m", "gpt", "best"} {
			h.expect(h.begin(clientRequest{model: model}), answered{"office", 0, "office"})
		}
		h.outside = nil
		h.expect(h.begin(clientRequest{body: `{"model":"m","prompt":"x","keep_alive":0}`}), answered{"office", 0, "office"})
		if strings.Contains(h.outside[0], "keep_alive") {
			t.Errorf("the reserve would unload its model: %s", h.outside)
		}
	})
}

// breaksOff returns a stream that breaks after its first word.
func breaksOff(*http.Request) (*http.Response, error) {
	return respond(200, `{"model":"m","response":"off","done":false}`+"\n", "Content-Type", "application/x-ndjson"), nil
}

func TestNoBarredPromptGoesToAFallbackProvider(t *testing.T) {
	for name, barred := range map[string]clientRequest{
		"by its key":    {who: cluster.Caller{NoFallback: true}, header: []string{cluster.NoFallbackHeader, "yes", cluster.FallbackAllowedHeader, "any"}},
		"by its header": {header: []string{cluster.NoFallbackHeader, "no"}},
		"by a typo":     {header: []string{cluster.NoFallbackHeader, "never"}},
		"by its name":   {body: `{"model":"m:local","prompt":"secret"}`},
		"by a label":    {header: []string{"X-Require-Label", "zone=cellar"}},
	} {
		t.Run(name, func(t *testing.T) {
			inFallbackCluster(t, func(t *testing.T, h *fallbackCluster) {
				askAll := func() {
					for _, barred.at = range []cluster.NodeID{"a", "b"} {
						for _, barred.model = range []string{"m", "far", "best"} {
							<-h.begin(barred)
						}
					}
				}
				h.homeTakes = 5 * time.Minute
				busy := h.begin(clientRequest{})
				askAll()
				<-busy
				h.home = refusedDial
				askAll()
				h.home = func(r *http.Request) (*http.Response, error) { h.set(homeIsDown); return breaksOff(r) }
				askAll()
				h.expectNothingLeft()
			})
		})
	}
}

func TestTheModelsOfAFallbackProviderAreListedToThoseWhoMayUseThem(t *testing.T) {
	inFallbackCluster(t, func(t *testing.T, h *fallbackCluster) {
		for path, field := range map[string]string{"/api/tags": "name", "/v1/models": "id"} {
			for want, e := range map[string]clientRequest{
				"m far": {},
				"far":   {who: cluster.Caller{Models: []string{"far"}}},
				"m":     {who: cluster.Caller{NoFallback: true}},
				"m ":    {header: []string{cluster.NoFallbackHeader, "no"}},
			} {
				e.method, e.path = "GET", path
				records := `[{"` + field + `":"` + strings.Join(strings.Fields(want), `"},{"`+field+`":"`) + `"}]`
				if got := h.ask(e).Body.String(); !strings.Contains(got, records) {
					t.Errorf("%s for %+v: %s", path, e, got)
				}
			}
		}
		for _, path := range []string{"/v1/models/far", "/api/show"} {
			if w := h.ask(clientRequest{method: map[bool]string{true: "GET"}[path != "/api/show"], path: path, model: "far"}); w.Code != 200 {
				t.Errorf("%s: %d %s", path, w.Code, w.Body)
			}
		}
		if len(h.booked) > 0 || h.a.Requests(true) == nil {
			t.Errorf("a description counts as a prompt: %+v", h.booked)
		}
	})
}

func TestNoChangeAndNoOtherEmbeddingGoesToAFallbackProvider(t *testing.T) {
	inFallbackCluster(t, func(t *testing.T, h *fallbackCluster) {
		h.set(func(a, b *cluster.Node) { homeIsDown(a, b); a.Models[0].Digest = "another" })
		for _, e := range []clientRequest{
			{path: "/api/pull", model: "far"},
			{path: "/api/push", model: "far"},
			{path: "/api/delete", method: "DELETE", model: "far"},
			{path: "/api/create", body: `{"model":"new","from":"far"}`},
			{path: "/api/copy", body: `{"source":"far","destination":"new"}`},
			{body: `{"model":"far","keep_alive":0}`},
			{path: "/api/embed", body: `{"model":"m","input":"secret"}`},
		} {
			if w := h.ask(e); w.Code == http.StatusOK {
				t.Errorf("%+v: %s", e, w.Body)
			}
		}
		h.expectNothingLeft()
	})
}

func TestWhatAFallbackProviderRefusesIsServedInTheCluster(t *testing.T) {
	for status, alone := range map[int]string{
		400: "400 no", 500: "500 no",
		401: `502 {"error":"the fallback provider office rejects the configured API key (status 401)"}`,
		429: `429 {"error":"the fallback provider office is rate limiting this cluster (status 429)"}`,
		0:   "hangs: it has sent no response data for 2m0s",
	} {
		inFallbackCluster(t, func(t *testing.T, h *fallbackCluster) {
			h.homeTakes, h.officeTakes = 5*time.Minute, time.Hour
			if status != 0 {
				h.office = func(*http.Request) (*http.Response, error) { return respond(status, "no"), nil }
			}
			first := h.begin(clientRequest{})
			h.expect(h.begin(clientRequest{}), answered{"home", 10 * time.Minute, "office"})
			<-first
			if got := <-h.begin(clientRequest{model: "far"}); !strings.Contains(got.by, alone) || got.left != "office" || !h.booked[2].SentToFallback {
				t.Errorf("status %d, without a home: %+v", status, got)
			}
		})
	}
}

func TestManyRequestsAtOnceUseUpTheLimitAndNoMore(t *testing.T) {
	inFallbackCluster(t, func(t *testing.T, h *fallbackCluster) {
		h.set(func(_, b *cluster.Node) { b.OtherEngines[0].Engine.Fallback.DailyTokens = 15000 })
		h.office = func(r *http.Request) (*http.Response, error) {
			const line = `{"model":"m","response":"office","done":true,"prompt_eval_count":5,"eval_count":1495}`
			return respond(200, line+"\n", "Content-Type", "application/x-ndjson"), take(r.Context(), time.Second)
		}
		var all []<-chan answered
		for i := range 40 {
			all = append(all, h.begin(clientRequest{model: "far", at: []cluster.NodeID{"a", "b"}[i%2]}))
		}
		good := 0
		for _, one := range all {
			if got := <-one; got.by == "office" {
				good++
			} else if got.left != "" || !strings.Contains(got.by, "used up its daily quota of 15000 tokens") {
				t.Errorf("%+v", got)
			}
		}
		if good != 10 || len(h.outside) != 10 { // of 1,500 tokens each
			t.Errorf("%d answers, %d requests to the reserve", good, len(h.outside))
		}
		h.set(h.change)
		if w := h.ask(clientRequest{model: "far"}); w.Code != 429 || w.Header().Get("Retry-After") == "" || !strings.Contains(w.Body.String(), "used up") {
			t.Errorf("%d %s", w.Code, w.Body)
		}
		h.homeTakes = 5 * time.Minute
		first := h.begin(clientRequest{})
		h.expect(h.begin(clientRequest{}), answered{"home", 10 * time.Minute, ""})
		<-first
	})
}

func TestAResponseThatMovesToTheFallbackProviderSaysSoInATrailer(t *testing.T) {
	for digest, want := range map[string]string{"1": "office", "another": ""} {
		inFallbackCluster(t, func(t *testing.T, h *fallbackCluster) {
			other := func(_, b *cluster.Node) { b.OtherEngines[0].Models[0].Digest = digest }
			h.set(other)
			h.home = func(r *http.Request) (*http.Response, error) {
				h.set(func(a, b *cluster.Node) { homeIsDown(a, b); other(a, b) })
				return breaksOff(r)
			}
			w := h.ask(clientRequest{})
			resp := w.Result()
			if resp.Header.Get(fallbackHeader) != "" || resp.Trailer.Get(fallbackHeader) != want || strings.Contains(w.Body.String(), `"ice"`) != (want != "") {
				t.Errorf("digest %s: %v, trailer %v: %s", digest, resp.Header, resp.Trailer, w.Body)
			}
			if _, kept := h.a.modelFacts.Load("1"); kept {
				t.Error("the reserve's description of a model counts for the own engines")
			}
		})
	}
}

func TestAResponseOnADrainedNodeEndsInTheCluster(t *testing.T) {
	inFallbackCluster(t, func(t *testing.T, h *fallbackCluster) {
		go h.a.Run(t.Context())
		h.home = func(*http.Request) (*http.Response, error) {
			h.set(func(a, _ *cluster.Node) { a.State = cluster.Draining })
			resp := writtenBy("home", time.Second)
			last := resp.Body
			body, engine := io.Pipe()
			resp.Body, resp.ContentLength = body, -1
			go func() {
				defer engine.Close()
				for range 2 * h.a.cfg().Resume.DrainGrace / time.Second {
					fmt.Fprintln(engine, `{"model":"m","response":"word ","done":false}`)
					time.Sleep(time.Second)
				}
				_, _ = io.Copy(engine, last)
			}()
			return resp, nil
		}
		if w := h.ask(clientRequest{}); !strings.Contains(w.Body.String(), "home") {
			t.Errorf("%d %s", w.Code, w.Body)
		}
		h.expectNothingLeft()
	})
}

func TestAWholeResponseThatBreaksInTheClusterStartsOverAtTheFallbackProvider(t *testing.T) {
	inFallbackCluster(t, func(t *testing.T, h *fallbackCluster) {
		h.home = func(r *http.Request) (*http.Response, error) {
			h.set(func(a, b *cluster.Node) { homeIsDown(a, b); b.OtherEngines[0].Models[0].Digest = "" })
			return breaksOff(r)
		}
		if got := <-h.begin(clientRequest{body: `{"model":"m","prompt":"secret","stream":false}`}); got.by != "office" || got.left != "office" {
			t.Errorf("%+v", got)
		}
	})
}

func TestARequestOfAnotherClusterGetsOnlyTheModelThatItNames(t *testing.T) {
	inFallbackCluster(t, func(t *testing.T, h *fallbackCluster) {
		for digest, status := range map[string]int{"1": 200, "older": 404} {
			if w := h.ask(clientRequest{header: []string{cluster.NoFallbackHeader, "no", cluster.DigestHeader, digest}}); w.Code != status {
				t.Errorf("%s: %d %s", digest, w.Code, w.Body)
			}
		}
	})
}

func TestAResponseThatNobodyCanResumeEndsAtOnceAndNamesTheProvider(t *testing.T) {
	const (
		first     = `{"model":"m","response":"off","done":false}` + "\n"
		truncated = `{"model":"m","done":true,"done_reason":"length","prompt_eval_count":5,"eval_count":2000}` + "\n"
		usedUp    = `{"error":"the fallback provider office has used up its daily quota`
	)
	for _, tc := range []struct {
		name, digest, response, fields string
		status                         int
		says                           string
	}{
		{"the quota ends a stream", "1", first + truncated, "", 200, usedUp},
		{"the quota ends a whole response", "1", first + truncated, `,"stream":false`, 429, usedUp},
		{"the quota ends hidden reasoning", "1", truncated, "", 429, "and the fallback provider office has used up"},
		{"the prompt exceeds the quota", "1", "", `,"system":"` + strings.Repeat("1", 3000) + `"`, 429, "and the fallback provider office has 2000 tokens left"},
		{"a service breaks off", "", first, "", 200, "the fallback provider office failed in the middle"},
	} {
		for _, at := range []cluster.NodeID{"a", "b"} {
			inFallbackCluster(t, func(t *testing.T, h *fallbackCluster) {
				h.set(func(_, b *cluster.Node) {
					b.OtherEngines[0].Engine.Fallback.DailyTokens, b.OtherEngines[0].Models[1].Digest = 2000, tc.digest
				})
				h.office = func(*http.Request) (*http.Response, error) {
					return respond(200, tc.response, "Content-Type", "application/x-ndjson"), nil
				}
				began := time.Now()
				w := h.ask(clientRequest{at: at, body: `{"model":"far","prompt":"x"` + tc.fields + "}"})
				retries := w.Code == http.StatusTooManyRequests && w.Header().Get("X-Should-Retry") != "false"
				if took := time.Since(began); took > 0 || w.Code != tc.status || retries || !strings.Contains(w.Body.String(), tc.says) {
					t.Errorf("%s, at %s: after %v: %d %s", tc.name, at, took, w.Code, w.Body)
				}
			})
		}
	}
}

func TestAKeyIsChargedTheTokensThatOnlyTheProviderSees(t *testing.T) {
	inFallbackCluster(t, func(t *testing.T, h *fallbackCluster) {
		h.office = func(*http.Request) (*http.Response, error) {
			const end = `{"model":"m","response":"hi","done":true,"prompt_eval_count":300000,"eval_count":120000}` + "\n"
			return respond(200, end, "Content-Type", "application/x-ndjson"), nil
		}
		h.ask(clientRequest{model: "far"})
		if len(h.booked) != 1 || h.booked[0].PromptTokens != 300_000 || h.booked[0].OutputTokens != 120_000 {
			t.Errorf("%+v", h.booked)
		}
	})
}

func TestTheOnlyFallbackProviderIsAskedAgainAfterItsRunnerHasCrashed(t *testing.T) {
	inFallbackCluster(t, func(t *testing.T, h *fallbackCluster) {
		h.office = func(*http.Request) (*http.Response, error) {
			h.office = nil
			return respond(500, `{"error":"llama runner process no longer running"}`), nil
		}
		h.expect(h.begin(clientRequest{model: "far"}), answered{by: "office", left: "office"})
	})
}
