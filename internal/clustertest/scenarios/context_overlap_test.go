package scenarios

import (
	"context"
	"fmt"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/clustertest"
	"github.com/ollamamax/ollamamax/internal/engine/enginetest"
)

// chatLasting returns a request whose response takes so many seconds on an engine with withFourSlots.
func chatLasting(seconds int) string {
	return fmt.Sprintf(`{"model":"m","messages":[{"role":"user","content":"Hello"}],"options":{"num_predict":%d}}`, seconds)
}

func withFourSlots(s *clustertest.Setup) {
	truncating(s)
	s.Engine.Slots = 4
	s.Engine.Length = 1000
	s.Engine.TokenGap = time.Second
}

// A log has far more tokens than its length suggests, so only the engine's node finds out that the window must grow.
var longPrompts = map[string]string{"prose": strings.Repeat("and ", 9000), "a log": strings.Repeat("1 ", 5000)}

func longPromptOf(text string) string {
	return fmt.Sprintf(`{"model":"m","messages":[{"role":"user","content":"%s"}],"options":{"num_predict":1}}`, text)
}

// forEachEntryNode runs a test on the engine's own node, and on another one. The model is loaded.
func forEachEntryNode(t *testing.T, test func(t *testing.T, entry, pc *clustertest.Node), setups ...clustertest.Option) {
	for index, name := range []string{"the engine's node", "another node"} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T, c *clustertest.Cluster) {
				nodes := c.Start(2, append(setups, withFourSlots, clustertest.Only("b", clustertest.Models("other")))...)
				expect(t, 200, nodes[index].Ask("POST", "/api/chat", chatLasting(1)))
				time.Sleep(news)
				test(t, nodes[index], nodes[0])
			})
		})
	}
}

func TestQuestionsGoOnWhileALargerWindowWaitsForAResponse(t *testing.T) {
	for name, text := range longPrompts {
		t.Run(name, func(t *testing.T) {
			forEachEntryNode(t, func(t *testing.T, entry, pc *clustertest.Node) {
				var clients sync.WaitGroup
				clients.Go(func() { expect(t, 200, entry.Ask("POST", "/api/chat", chatLasting(120))) })
				time.Sleep(2 * time.Second)
				clients.Go(func() { expect(t, 200, entry.Ask("POST", "/api/chat", longPromptOf(text))) })

				for range 10 {
					time.Sleep(8 * time.Second)
					if took := expect(t, 200, entry.Ask("POST", "/api/chat", chatLasting(1))).Took; took > 3*time.Second {
						t.Errorf("a question of one second has taken %v, want at most 3s", took)
					}
				}
				clients.Wait()
				if stats := pc.Engine.Stats(); stats.Loads != 2 || stats.Truncated != 0 {
					t.Errorf("got %d loads and %d truncations, want 2 and 0", stats.Loads, stats.Truncated)
				}
			})
		})
	}
}

func TestResponsesThatAlwaysOverlapDoNotStarveALargerWindow(t *testing.T) {
	forEachEntryNode(t, func(t *testing.T, entry, _ *clustertest.Node) {
		busy, stop := context.WithTimeout(t.Context(), 10*time.Minute)
		var clients sync.WaitGroup
		defer clients.Wait()
		defer stop()
		for range 2 {
			clients.Go(func() {
				for busy.Err() == nil {
					entry.AskContext(busy, "POST", "/api/chat", chatLasting(20))
				}
			})
			time.Sleep(10 * time.Second)
		}

		took := expect(t, 200, entry.Ask("POST", "/api/chat", longPromptOf(longPrompts["prose"]))).Took
		if want := 90 * time.Second; took > want {
			t.Errorf("the long prompt has taken %v between responses of 20s, want at most %v", took, want)
		}
	})
}

func TestALargerWindowWhoseClientGivesUpNeverReachesOllama(t *testing.T) {
	var mu sync.Mutex
	var windows []int64
	noteWindows := inFrontOfEngine(func(engine http.Handler, w http.ResponseWriter, r *http.Request, body []byte) {
		if tokens := gjson.GetBytes(body, "options.num_ctx").Int(); tokens > 4096 {
			mu.Lock()
			windows = append(windows, tokens)
			mu.Unlock()
		}
		engine.ServeHTTP(w, r)
	})

	forEachEntryNode(t, func(t *testing.T, entry, _ *clustertest.Node) {
		var chat sync.WaitGroup
		chat.Go(func() { expect(t, 200, entry.Ask("POST", "/api/chat", chatLasting(120))) })
		time.Sleep(2 * time.Second)
		impatient, stop := context.WithTimeout(t.Context(), time.Minute)
		defer stop()
		entry.AskContext(impatient, "POST", "/api/chat", longPromptOf(longPrompts["prose"]))
		chat.Wait()

		mu.Lock()
		defer mu.Unlock()
		if windows != nil {
			t.Errorf("Ollama was asked for the windows %v, want none", windows)
		}
	}, noteWindows)
}

func TestALongResponseThatOvertakesALargerWindowHoldsUpNoQuestion(t *testing.T) {
	forEachEntryNode(t, func(t *testing.T, entry, _ *clustertest.Node) {
		var clients sync.WaitGroup
		defer clients.Wait()
		clients.Go(func() { expect(t, 200, entry.Ask("POST", "/api/chat", chatLasting(40))) })
		time.Sleep(2 * time.Second)
		clients.Go(func() { expect(t, 200, entry.Ask("POST", "/api/chat", longPromptOf(longPrompts["prose"]))) })
		time.Sleep(25 * time.Second)
		clients.Go(func() { expect(t, 200, entry.Ask("POST", "/api/chat", chatLasting(300))) })

		for range 10 {
			time.Sleep(15 * time.Second)
			if took, want := expect(t, 200, entry.Ask("POST", "/api/chat", chatLasting(1))).Took, 12*time.Second; took > want {
				t.Errorf("a question of one second has taken %v, want at most %v", took, want)
			}
		}
	})
}

func TestALargerWindowWaitsInTheNodeForAModelThatItWillEvict(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		var otherResponds atomic.Bool
		checksOrder := beforeWindow(func(_ *http.Request, tokens int64) {
			if tokens > 4096 && otherResponds.Load() {
				t.Errorf("Ollama is asked for a window of %d while the other model responds, want it asked afterwards", tokens)
			}
		})
		a := c.Start(1, onGPU(8), checksOrder, func(s *clustertest.Setup) {
			s.Engine.Models[1] = enginetest.Model{Name: "other", Size: 600 << 20, PerToken: 1 << 10}
			s.Engine.Length = 1000
			s.Engine.TokenGap = 200 * time.Millisecond
		})[0]
		askOther := func(tokens int) {
			expect(t, 200, a.Ask("POST", "/api/generate", fmt.Sprintf(`{"model":"other","prompt":"a","options":{"num_predict":%d}}`, tokens)))
		}
		chat := func(tokens int) clustertest.Response {
			defer time.Sleep(news)
			return expect(t, 200, a.Ask("POST", "/api/chat", longChat(tokens, `"stream":false,"options":{"num_predict":1},`)))
		}

		// The window works beside the other model, although loading it evicts that one. Then both expire.
		for range 2 {
			askOther(1)
			chat(7500)
		}
		time.Sleep(10 * time.Minute)

		expect(t, 200, a.Ask("POST", "/api/chat", longChat(100, `"stream":false,"options":{"num_predict":1,"num_ctx":4096},`)))
		time.Sleep(news)
		askOther(1)

		var other sync.WaitGroup
		defer other.Wait()
		otherResponds.Store(true)
		other.Go(func() {
			askOther(1000)
			otherResponds.Store(false)
		})
		time.Sleep(3 * time.Second)
		if cut := chat(7500).Header.Get("X-Ollamamax-Cut"); cut != "" {
			t.Errorf("the long prompt was truncated to %s tokens, want it whole", cut)
		}
	})
}

func TestAPinOutlastsACancelledReloadBesideABusyModel(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		a := c.Start(1, onGPU(24), func(s *clustertest.Setup) {
			s.Engine.Slots = 2
			s.Engine.Length = 1000
			s.Engine.TokenGap = time.Second
		})[0]
		expect(t, 200, a.Ask("POST", "/api/generate", `{"model":"m","prompt":"a","keep_alive":-1,"options":{"num_predict":1}}`))
		time.Sleep(news)
		var other sync.WaitGroup
		other.Go(func() {
			expect(t, 200, a.Ask("POST", "/api/generate", `{"model":"other","prompt":"a","options":{"num_predict":90}}`))
		})
		time.Sleep(20 * time.Second)

		impatient, stop := context.WithTimeout(t.Context(), 2*time.Second)
		defer stop()
		a.AskContext(impatient, "POST", "/api/chat", longChat(20_000, ""))
		time.Sleep(20 * time.Second)
		expect(t, 200, a.Ask("POST", "/api/chat", chatLasting(1)))
		other.Wait()

		time.Sleep(20 * time.Minute)
		if got := residenceOf(t, a, "m"); !got.pinned {
			t.Errorf("the model is %+v, want it pinned", got)
		}
	})
}

// If the keep_alive reached the busy model, Ollama would never load the other one (ollama/ollama#17408).
func TestAKeepAliveDoesNotReachABusyModelThatOllamaIsAboutToEvict(t *testing.T) {
	for name, maxLoaded := range map[string]int{"it is evicted": 1, "both fit": 2} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T, c *clustertest.Cluster) {
				a := c.Start(1, withFourSlots, loadsIn(30*time.Second), func(s *clustertest.Setup) {
					s.Engine.Models = []enginetest.Model{{Name: "m"}, {Name: "other"}}
					s.Engine.MaxLoadedModels = maxLoaded
				})[0]
				chat := send(t, a, "chat", "/api/chat", chatLasting(120))
				time.Sleep(40 * time.Second)
				other := send(t, a, "other", "/api/generate", `{"model":"other","prompt":"a","options":{"num_predict":1}}`)
				time.Sleep(15 * time.Second)

				voice := expect(t, 200, a.Ask("POST", "/api/generate", `{"model":"m","prompt":"a","keep_alive":-1,"options":{"num_predict":1}}`))
				if want := 3 * time.Second; voice.Took > want {
					t.Errorf("the request with keep_alive has taken %v, want at most %v", voice.Took, want)
				}
				expect(t, 200, chat.wait())
				if took, want := expect(t, 200, other.wait()).Took, 3*time.Minute; took > want {
					t.Errorf("the other model has responded after %v, want at most %v", took, want)
				}

				time.Sleep(time.Minute)
				expectResidence(t, a, "other", residence{window: 4096})
				if got, want := residenceOf(t, a, "m").pinned, maxLoaded == 2; got != want {
					t.Errorf("the model is pinned: %t, want %t", got, want)
				}
			})
		})
	}
}

func TestAPromptThatSharesAWindowWhichCameAfterItsRefusalIsNotCalledTruncated(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		entry := c.Start(2, withFourSlots, loadsIn(20*time.Second), clustertest.Only("b", clustertest.Models("other")))[1]
		const body = `{"model":"m","messages":[{"role":"user","content":%q}],"stream":false,"truncate":true,"options":{"num_predict":1%s}}`
		long := send(t, entry, "long", "/api/chat", fmt.Sprintf(body, strings.Repeat("word ", 5000), ""))
		time.Sleep(time.Second)
		expect(t, 200, c.Node("a").Ask("POST", "/api/chat", fmt.Sprintf(body, "Hello", `,"num_ctx":8192`)))

		r := expect(t, 200, long.wait())
		read := decode[struct {
			Tokens int `json:"prompt_eval_count"`
		}](t, r)
		if cut := r.Header.Get("X-Ollamamax-Cut"); read.Tokens < 5000 || cut != "" {
			t.Errorf("the model has read %d tokens, and X-Ollamamax-Cut is %q; want all 5,000 and no header", read.Tokens, cut)
		}
	})
}
