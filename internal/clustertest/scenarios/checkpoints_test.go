package scenarios

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/clustertest"
	"github.com/ollamamax/ollamamax/internal/engine/enginetest"
)

// prefixWatch stands before the engines of a test, and sees the requests that the node adds to a client's.
type prefixWatch struct {
	renders, prefixes, prompts atomic.Int64
	// instead handles each prefix, unless it is nil.
	instead func(http.ResponseWriter, *http.Request)
}

// model gives a node the model "m" with a sliding window, or with 0 one like Llama.
func (p *prefixWatch) model(slidingWindow int) clustertest.Option {
	return func(s *clustertest.Setup) {
		truncating(s)
		clustertest.GPU(24)(s)
		s.Engine.GPU.Timed = true
		s.Engine.Context = 32768
		s.Engine.CacheTokens = 1 << 20
		s.Engine.Models = []enginetest.Model{{Name: "m", SlidingWindow: slidingWindow, Pace: enginetest.Pace{Prefill: 1000}}}
		s.WrapEngine = p.wrap
	}
}

func (p *prefixWatch) wrap(engine http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		r.Body = io.NopCloser(bytes.NewReader(body))
		switch {
		case gjson.GetBytes(body, "_count_only").Bool(): // it checks the length, and is no part of a checkpoint
		case gjson.GetBytes(body, "_debug_render_only").Bool():
			p.renders.Add(1)
		case r.URL.Path == "/api/chat":
			p.prompts.Add(1)
		}

		if gjson.GetBytes(body, "raw").Bool() && bytes.Contains(body, []byte("brief")) {
			p.prefixes.Add(1)
			if p.instead != nil {
				p.instead(w, r)
				return
			}
		}
		engine.ServeHTTP(w, r)
	})
}

// behindSystemPrompt returns a question about the text with a number.
func behindSystemPrompt(number int, fields string) string {
	const body = `{"model":"m",%s"messages":[{"role":"system","content":%q},{"role":"user","content":%q}]}`
	return fmt.Sprintf(body, fields, strings.Repeat("Be brief. ", 1000), strings.Repeat(fmt.Sprint(number, " a "), 3000))
}

func askBehindSystemPrompt(t *testing.T, n *clustertest.Node, number int, fields string) clustertest.Response {
	t.Helper()
	got := n.Ask("POST", "/api/chat", behindSystemPrompt(number, fields))
	expect(t, 200, got)
	time.Sleep(time.Second)
	return got
}

// lastRecord returns a field of the record that ends a response.
func lastRecord(r clustertest.Response, name string) gjson.Result {
	lines := strings.Split(strings.TrimSpace(r.Body), "\n")
	return gjson.Get(lines[len(lines)-1], name)
}

func TestOnlyAModelWithCheckpointsGetsAPrefix(t *testing.T) {
	off := func(s *clustertest.Setup) { s.Config.PromptCache.Checkpoints = false }
	for name, tc := range map[string]struct {
		slidingWindow int
		options       []clustertest.Option
		fields        string
		want          int64
	}{
		"a sliding window":     {slidingWindow: 512, want: 1},
		"with runner options":  {slidingWindow: 512, fields: `"keep_alive":-1,"options":{"num_ctx":30000,"num_batch":256},`, want: 1},
		"a model like Llama":   {},
		"the setting is off":   {slidingWindow: 512, options: []clustertest.Option{off}},
		"keep_alive is 0":      {slidingWindow: 512, fields: `"keep_alive":0,`},
		"the prompt is longer": {slidingWindow: 512, fields: `"options":{"num_ctx":4096},`},
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T, c *clustertest.Cluster) {
				var watch prefixWatch
				n := c.Start(1, append(tc.options, watch.model(tc.slidingWindow))...)[0]
				askBehindSystemPrompt(t, n, 0, tc.fields)
				loads := len(n.Engine.Loads())
				for i := range 3 {
					askBehindSystemPrompt(t, n, i+1, tc.fields)
				}

				if got := watch.prefixes.Load(); got != tc.want {
					t.Errorf("got %d prefixes, want %d", got, tc.want)
				}
				if got := watch.renders.Load(); tc.slidingWindow == 0 && got > 0 {
					t.Errorf("got %d renderings, want none", got)
				}
				if got := len(n.Engine.Loads()); tc.want > 0 && got != loads {
					t.Errorf("got %d loads, want only the first request's %d", got, loads)
				}
			})
		})
	}
}

func TestAPrefixChangesNoResponseAndIsBookedOnce(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		var watch prefixWatch
		n := c.Start(1, watch.model(512))[0]
		first := askBehindSystemPrompt(t, n, 0, "")
		withPrefix := askBehindSystemPrompt(t, n, 1, "")
		again := askBehindSystemPrompt(t, n, 1, "")
		if got := watch.prefixes.Load(); got != 1 {
			t.Fatalf("got %d prefixes, want 1", got)
		}

		for _, name := range []string{"prompt_eval_count", "eval_count"} {
			if got, want := lastRecord(withPrefix, name).Int(), lastRecord(again, name).Int(); got != want {
				t.Errorf("got %s %d, want %d as without a prefix", name, got, want)
			}
		}
		if got, want := gjson.Get(withPrefix.Body, "message").Raw, gjson.Get(again.Body, "message").Raw; got != want {
			t.Errorf("got %s, want %s as without a prefix", got, want)
		}

		usage := getAsOwner[api.UsageList](t, n, "/api/v1/usage").Usage[0]
		if want := 3 * lastRecord(first, "prompt_eval_count").Int(); int64(usage.Requests) != 3 || int64(usage.PromptTokens) != want {
			t.Errorf("got the usage %+v, want 3 requests and %d prompt tokens", usage, want)
		}
	})
}

func TestAnEngineThatFailsAPrefixStillServesTheClient(t *testing.T) {
	for name, fail := range map[string]func(http.ResponseWriter, *http.Request){
		"an error": func(w http.ResponseWriter, _ *http.Request) {
			http.Error(w, `{"error":"no"}`, http.StatusInternalServerError)
		},
		"nonsense":            func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, `{"prompt_eval_count":[`) },
		"a broken connection": func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) },
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T, c *clustertest.Cluster) {
				watch := prefixWatch{instead: fail}
				n := c.Start(1, watch.model(512))[0]

				// The transport repeats a request whose connection breaks, so this counts the clients' requests that had a prefix.
				tries := 0
				for i := range 4 {
					before := watch.prefixes.Load()
					if got := askBehindSystemPrompt(t, n, i, ""); !lastRecord(got, "done").Bool() {
						t.Errorf("request %d: got %v, want a whole response", i, got)
					}
					if watch.prefixes.Load() > before {
						tries++
					}
				}
				if tries != 1 {
					t.Errorf("got %d requests with a prefix, want 1", tries)
				}
			})
		})
	}
}

func TestAnEngineThatDiesDuringAPrefixCausesAFailover(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		var watch prefixWatch
		nodes := c.Start(2, watch.model(512))
		victim := c.Node(askBehindSystemPrompt(t, nodes[0], 0, "").Node)
		watch.instead = func(_ http.ResponseWriter, r *http.Request) {
			go victim.StopEngine()
			<-r.Context().Done()
		}

		got := askBehindSystemPrompt(t, nodes[0], 1, "")
		if got.Node == victim.Name || !lastRecord(got, "done").Bool() || watch.prefixes.Load() != 1 {
			t.Errorf("got %v from %s after %d prefixes, want a whole response from the other node after one", got, got.Node, watch.prefixes.Load())
		}
	})
}

// Otherwise a direct request could come between the two, and even evict the model.
func TestAPromptQueuesUpBehindItsPrefixInTheEngine(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		var watch prefixWatch
		n := c.Start(1, watch.model(512))[0]
		askBehindSystemPrompt(t, n, 0, "")

		var prompts atomic.Int64
		watch.instead = func(w http.ResponseWriter, _ *http.Request) {
			time.Sleep(time.Second)
			prompts.Store(watch.prompts.Load())
			fmt.Fprint(w, `{"done":true,"prompt_eval_count":2000,"prompt_eval_cached_count":0,"eval_count":1}`)
		}

		askBehindSystemPrompt(t, n, 1, "")
		if got := prompts.Load(); got != 2 {
			t.Errorf("got %d prompts at the engine before the prefix's end, want 2", got)
		}
	})
}

func TestAfterAClientHasLeftDuringAPrefixTheNextPromptGetsOne(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		var watch prefixWatch
		n := c.Start(1, watch.model(512))[0]
		askBehindSystemPrompt(t, n, 0, "")

		watch.instead = func(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() }
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		n.AskContext(ctx, "POST", "/api/chat", behindSystemPrompt(1, ""))
		time.Sleep(time.Minute)
		watch.instead = nil

		askBehindSystemPrompt(t, n, 2, "")
		if got := watch.prefixes.Load(); got != 2 {
			t.Errorf("got %d prefixes, want 2", got)
		}
	})
}
