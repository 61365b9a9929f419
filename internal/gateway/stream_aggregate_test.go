package gateway

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/dialect"
	"github.com/ollamamax/ollamamax/internal/engine/enginetest"
	"github.com/ollamamax/ollamamax/internal/lib/testenv"
)

var aggregatedRoutes = []string{"/api/generate", "/api/chat", "/v1/chat/completions", "/v1/completions"}

// wholeBody reads a body without what differs between two responses to the same request: ids and times,
// and what only the engine that began a response could tell of its cache.
func wholeBody(t *testing.T, text string) any {
	t.Helper()
	v, err := enginetest.RewriteJSON([]byte(text), func(key string, _ any) (any, bool) {
		switch key {
		case "created_at", "created", "completed_at", "id", "call_id", "total_duration", "load_duration", "prompt_eval_duration",
			"eval_duration", "timings", "prompt_tokens_details":
			return nil, true
		}
		return nil, false
	})
	if err != nil {
		t.Fatalf("no JSON: %s", text)
	}
	return v
}

// resumed is how many responses went on by a method.
func (h *testCluster) resumed(t *testing.T, method string) (n float64) {
	t.Helper()
	registry := prometheus.NewRegistry()
	registry.MustRegister(h.gateway.metrics.resumes)
	families, err := registry.Gather()
	if err != nil {
		t.Fatal(err)
	}
	for _, family := range families {
		for _, m := range family.GetMetric() {
			for _, label := range m.GetLabel() {
				if label.GetName() == "method" && label.GetValue() == method {
					n += m.GetCounter().GetValue()
				}
			}
		}
	}
	return n
}

func TestABrokenResponseThatIsWantedWholeGoesOnElsewhere(t *testing.T) {
	testenv.Tier(t, "long")
	h := newTestCluster(t, 3, nil, func(c *enginetest.Config) { c.Length = 40 })
	for _, path := range aggregatedRoutes {
		body := bodyFor(path, "m", "tell me", `"stream":false`)
		_, text := h.ask(t, path, body)
		want := wholeBody(t, text)
		before := h.resumed(t, "raw") + h.resumed(t, "prefill")
		for _, kind := range []enginetest.FaultKind{enginetest.FaultReset, enginetest.FaultTruncate, enginetest.FaultError500, enginetest.FaultGarbage, enginetest.FaultFreeze} {
			for _, after := range []int{1, 2, 17, 39, 40} {
				t.Run(fmt.Sprint(path, " ", kind, " after ", after), func(t *testing.T) {
					h.engines[0].SetFault(enginetest.Fault{Kind: kind, After: after})
					defer h.engines[0].SetFault(enginetest.Fault{})
					status, text := h.ask(t, path, body)
					if diff := cmp.Diff(want, wholeBody(t, text)); status != 200 || diff != "" {
						t.Errorf("status %d (-unbroken +broken): %s", status, diff)
					}
				})
			}
		}
		if n := h.resumed(t, "raw") + h.resumed(t, "prefill") - before; n < 20 {
			t.Errorf("%s: %v of 25 answers went on behind their text", path, n)
		}
	}
}

func TestABrokenWholeResponseOfEnginesOfOpenAIsRoutesGoesOn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, kind := range []enginetest.Kind{enginetest.KindLlamaServer, enginetest.KindOpenAI} {
			h := newSimulatedCluster(t, 2, nil, func(c *enginetest.Config) { c.Kind = kind; c.Length = 40 })
			for _, path := range []string{"/v1/chat/completions", "/v1/completions"} {
				body := bodyFor(path, "m", "tell me", `"temperature":0,"max_tokens":40`)
				_, text := h.ask(t, path, body)
				want := wholeBody(t, text)
				if !strings.Contains(text, `"usage":{`) {
					t.Errorf("%s %s tells no counts: %s", kind, path, text)
				}
				for _, after := range []int{1, 9, 39} {
					h.engines[0].SetFault(enginetest.Fault{Kind: enginetest.FaultReset, After: after})
					status, text := h.ask(t, path, body)
					if diff := cmp.Diff(want, wholeBody(t, text)); status != 200 || diff != "" {
						t.Errorf("%s %s after %d: %d (-unbroken +broken): %s", kind, path, after, status, diff)
					}
				}
				h.engines[0].SetFault(enginetest.Fault{})
			}
			if n := h.resumed(t, "prefill"); n != 6 {
				t.Errorf("%s: %v of 6 answers went on behind their text", kind, n)
			}
		}
	})
}

// TestAWholeResponseThatCannotGoOnIsMadeAnew breaks responses after a call, and sampled ones without a seed: of a
// stream neither can go on.
func TestAWholeResponseThatCannotGoOnIsMadeAnew(t *testing.T) {
	h := newTestCluster(t, 2, func(c *Config) { c.Resume.Seed = false; c.Resume.Thinking = thinkingError }, func(c *enginetest.Config) { c.Length = 40; c.Sampling = true })
	for _, tc := range []struct{ path, model, more, want string }{
		{"/api/chat", "tools", `"options":{"temperature":1},"tools":[{"type":"function","function":{"name":"weather","parameters":{"type":"object"}}}]`, `"tool_calls":[{`},
		{"/v1/chat/completions", "tools", `"tools":[{"type":"function","function":{"name":"weather","parameters":{"type":"object"}}}]`, `"finish_reason":"tool_calls"`},
		{"/v1/chat/completions", "thinks", `"temperature":1`, `"reasoning":"`},
	} {
		before := h.resumed(t, "replay")
		for after := 1; after < 8; after++ {
			h.engines[0].SetFault(enginetest.Fault{Kind: enginetest.FaultReset, After: after})
			status, text := h.ask(t, tc.path, bodyFor(tc.path, tc.model, "CALL it", tc.more+`,"stream":false`))
			if status != 200 || strings.Count(text, tc.want) != 1 {
				t.Errorf("%s %s after %d: %d %s", tc.path, tc.model, after, status, text)
			}
		}
		if h.resumed(t, "replay") == before {
			t.Errorf("%s %s: nothing was made anew: the test shows nothing", tc.path, tc.model)
		}
	}
}

func TestOllamaWritesItsOwnBodiesOnTheRoutesOfAgents(t *testing.T) {
	const whole = `{"written":"by Ollama"}`
	for _, form := range []dialect.Form{dialect.Messages, dialect.Responses} {
		synctest.Test(t, func(t *testing.T) {
			b := newErrorBench(t, cluster.Ollama, func(_ int, stream bool) *http.Response {
				if stream {
					t.Errorf("%s: the engine was asked for a stream, want the client's request", form.Route())
				}
				return respond(http.StatusOK, whole)
			})
			if status, got := b.ask(t, form, false, 1); status != http.StatusOK || got != whole {
				t.Errorf("%s: got %d %s, want %s", form.Route(), status, got, whole)
			}
		})
	}
}

// On /api/generate, Ollama names the charset of an error only for a request without a stream.
func TestAnAddedStreamDoesNotChangeTheContentTypeOfAnError(t *testing.T) {
	for _, tc := range []struct {
		form   dialect.Form
		stream bool
		want   string
	}{
		{dialect.Generate, false, jsonType},
		{dialect.Generate, true, "application/json"},
		{dialect.Chat, false, "application/json"},
	} {
		w := way{kind: cluster.Ollama, client: tc.form, engine: tc.form, stream: tc.stream, engines: 1}
		got := w.askWith(t, script{}, func(bool) *http.Response {
			return respond(http.StatusBadRequest, `{"error":"invalid format"}`, "Content-Type", "application/json")
		})
		if kind := got.Header().Get("Content-Type"); got.Code != http.StatusBadRequest || kind != tc.want {
			t.Errorf("%v: got %d with %q, want 400 with %q", w, got.Code, kind, tc.want)
		}
	}
}

func TestWhatCannotBeAggregatedIsAskedForAsItCame(t *testing.T) {
	h := newTestCluster(t, 2, nil, func(c *enginetest.Config) { c.Kind = enginetest.KindLlamaServer; c.Length = 40 })
	h.engines[0].SetFault(enginetest.Fault{Kind: enginetest.FaultReset, After: 5})
	for form, want := range map[dialect.Form]bool{dialect.Chat: true, dialect.ChatCompletions: true, dialect.Completions: true, dialect.Messages: false, dialect.Responses: false} {
		if h.gateway.canAggregate("m", form) != want {
			t.Errorf("form %d of a llama-server is folded: %v", form, !want)
		}
	}
	for _, more := range []string{`"n":2`, `"max_tokens":32`, `"store":true`} {
		if status, text := h.ask(t, "/v1/chat/completions", bodyFor("/v1/chat/completions", "m", "tell me", more)); status != 200 {
			t.Errorf("%s: %d %s", more, status, text)
		}
	}
	for _, method := range []string{"raw", "prefill", "replay"} {
		if n := h.resumed(t, method); n != 0 {
			t.Errorf("%v streams went on by %s: nobody had asked for one", n, method)
		}
	}
}

// TestARepeatingModelsWholeResponseIsWhatItsEngineSays: the engine aborts it with an error.
func TestARepeatingModelsWholeResponseIsWhatItsEngineSays(t *testing.T) {
	h := newTestCluster(t, 3, nil, nil)
	for _, path := range generating {
		body := strings.Replace(bodyFor(path, "m", "REPEAT it", `"stream":false`), `"max_tokens":40`, `"max_tokens":400`, 1)
		status, text := h.ask(t, path, body)
		if status != http.StatusInternalServerError || !strings.Contains(text, string(errRepeats)) {
			t.Errorf("%s: got %d %s, want 500 with %q", path, status, text, errRepeats)
		}
	}
}

func TestWhatAnAggregatedResponseTookIsLearned(t *testing.T) {
	h := newTestCluster(t, 1, nil, func(c *enginetest.Config) { c.Length, c.TokenGap = 40, time.Millisecond }) // all at once would have no gaps
	for _, path := range aggregatedRoutes {
		h.ask(t, path, bodyFor(path, "m", "tell me", `"stream":false`))
		if o := h.outcome.Load(); o == nil || o.Result != cluster.Answered || o.First == 0 || o.PromptTokens != 4 || o.OutputTokens != 40 || o.MeanGap == 0 {
			t.Errorf("%s: %+v", path, o)
		}
	}
}
