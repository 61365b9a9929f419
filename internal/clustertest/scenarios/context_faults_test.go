package scenarios

import (
	"bytes"
	"context"
	"io"
	"net/http"
	"reflect"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/clustertest"
	"github.com/ollamamax/ollamamax/internal/engine/enginetest"
	"github.com/ollamamax/ollamamax/internal/machine/machinetest"
)

// beforeWindow calls a function before the engine gets a request with a num_ctx.
func beforeWindow(call func(r *http.Request, numCtx int64)) clustertest.Option {
	return func(s *clustertest.Setup) {
		s.WrapEngine = func(next http.Handler) http.Handler {
			return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				body, _ := io.ReadAll(r.Body)
				r.Body = io.NopCloser(bytes.NewReader(body))
				if numCtx := gjson.GetBytes(body, "options.num_ctx").Int(); numCtx > 0 {
					call(r, numCtx)
				}
				if r.Context().Err() == nil {
					next.ServeHTTP(w, r)
				}
			})
		}
	}
}

// askAtOnce sends prompts of so many tokens within a few milliseconds, in their order.
func askAtOnce(t *testing.T, nodes []*clustertest.Node, lengths ...int) {
	var asking sync.WaitGroup
	for i, tokens := range lengths {
		asking.Go(func() {
			if r := askLong(nodes[i%len(nodes)], i, tokens); r.Status != 200 {
				t.Errorf("%d tokens: %v", tokens, r)
			}
		})
		time.Sleep(atOnce)
	}
	asking.Wait()
}

func TestTenPromptsOfDifferentLengthsCauseOneLoadForEachStep(t *testing.T) {
	overtaking := beforeWindow(func(_ *http.Request, numCtx int64) { time.Sleep(time.Hour / time.Duration(numCtx)) })
	for name, engine := range map[string][]clustertest.Option{
		"one slot":                    {truncating},
		"ten slots":                   {truncating, slots(10)},
		"later ones overtake the old": {truncating, slots(10), overtaking},
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T, c *clustertest.Cluster) {
				nodes := c.Start(1, engine...)
				expect(t, 200, askLong(nodes[0], 0, 20))
				time.Sleep(news)
				askAtOnce(t, nodes, 5000, 5000, 9000, 5000, 20_000, 9000, 40_000, 5000, 20_000, 9000)
				if stats := nodes[0].Engine.Stats(); stats.Loads > 5 || stats.Truncated > 0 {
					t.Errorf("four steps of growth: %d loads and %d truncations", stats.Loads, stats.Truncated)
				}
			})
		})
	}
}

func TestTenPromptsTryAWindowThatDoesNotFitOnce(t *testing.T) {
	for name, tc := range tightGPUs {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T, c *clustertest.Cluster) {
				nodes := c.Start(1, truncating, slots(10), tc.limit)
				expect(t, 200, askLong(nodes[0], 0, 20))
				time.Sleep(news)
				askAtOnce(t, nodes, 9000, 9000, 9000, 9000, 9000, 9000, 9000, 9000, 9000, 9000)
				expectEngine(t, nodes[0], tc.loads, 10*tc.cut, tc.window)
			})
		})
	}
}

// The kernel may kill Ollama itself when a window takes too much memory. Its service then starts it again.
func TestAWindowThatKillsTheEngineIsTriedOnce(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		var a *clustertest.Node
		var deaths atomic.Int64
		var restarts sync.WaitGroup
		a = c.Start(1, truncating, beforeWindow(func(r *http.Request, numCtx int64) {
			if numCtx <= 8192 {
				return
			}
			time.Sleep(time.Second)
			deaths.Add(1)
			a.StopEngine()
			restarts.Go(func() { time.Sleep(news); a.StartEngine() })
			<-r.Context().Done()
		}))[0]
		expect(t, 200, askLong(a, 0, 20))
		time.Sleep(news)
		before := goroutines()
		askLong(a, 0, 9000) // it fails, because there is no other engine
		for i := range chatRoutes {
			time.Sleep(time.Minute)
			if r := askLong(a, i, 9000); r.Status != 200 || r.Header.Get("X-Ollamamax-Cut") != "8192" {
				t.Errorf("%s: %v", chatRoutes[i].path, r)
			}
		}
		if restarts.Wait(); deaths.Load() != 1 {
			t.Errorf("the engine has died %d times", deaths.Load())
		}
		awaitNothingLeft(t, c, before)
	})
}

func TestPromptsGoToAnotherNodeIfTheEngineDiesWhileItReloads(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		nodes := c.Start(2, truncating, slots(10))
		c.Load("m", nodes[0])
		before := goroutines()
		time.AfterFunc(2*time.Second, nodes[0].StopEngine)
		askAtOnce(t, nodes[:1], 9000, 9000, 9000, 9000)
		if loads := nodes[0].Engine.Stats().Loads; loads != 2 {
			t.Errorf("the engine has died after %d loads", loads)
		}
		expectEngine(t, nodes[1], 2, 0, 16384)
		awaitNothingLeft(t, c, before)
	})
}

func TestAWindowStillGrowsAfterItsClientOrItsEngineWasGone(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		a := c.Start(1, truncating)[0]
		expect(t, 200, askLong(a, 0, 20))
		time.Sleep(news)
		impatient, leave := context.WithTimeout(t.Context(), time.Second)
		defer leave()
		a.AskContext(impatient, "POST", "/api/generate", `{"model":"m","prompt":"`+strings.Repeat("and ", 9000)+`"}`)
		time.Sleep(news)
		a.StopEngine()
		askLong(a, 0, 9000)
		a.StartEngine()
		time.Sleep(time.Minute)
		expect(t, 200, askLong(a, 0, 9000))
		if cut := a.Engine.Stats().Truncated; cut > 0 {
			t.Errorf("%d prompts were truncated", cut)
		}
	})
}

func TestAWindowGrowsAsLittleAsItMustBesideAPinnedModelIfTheVRAMIsUnknown(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		a := c.Start(1, truncating, func(s *clustertest.Setup) {
			s.Machine = machinetest.New("a", "linux", "amd64", 64).Disk(500).PCI("0000:01:00.0", "0x8086", "xe").System()
			s.Engine.Models = []enginetest.Model{{Name: "m", Size: 5 << 30}, {Name: "small", Size: 300 << 20}}
		})[0]
		expect(t, 200, askLong(a, 0, 20))
		askDirectly(t, a, "/api/generate", `{"model":"small","keep_alive":-1}`)
		time.Sleep(2 * time.Minute)
		expect(t, 200, askLong(a, 0, 9000))
		expectEngine(t, a, 3, 0, 10240)
		askDirectly(t, a, "/api/generate", `{"model":"small","keep_alive":0}`)
		time.Sleep(2 * time.Minute)
		expect(t, 200, askLong(a, 0, 9000))
		expectEngine(t, a, 4, 0, 16384)
	})
}

// busyForOneLoad returns a status to the first request that asks for a window, and to no other request.
func busyForOneLoad(window int64, status int) clustertest.Option {
	var hasRefused atomic.Bool
	return func(s *clustertest.Setup) {
		s.WrapEngine = func(next http.Handler) http.Handler {
			return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				body, _ := io.ReadAll(r.Body)
				r.Body = io.NopCloser(bytes.NewReader(body))
				if gjson.GetBytes(body, "options.num_ctx").Int() != window || hasRefused.Swap(true) {
					next.ServeHTTP(w, r)
					return
				}

				w.WriteHeader(status)
				_, _ = io.WriteString(w, `{"error":"server busy, please try again.  maximum pending requests exceeded"}`)
			})
		}
	}
}

func TestAnEngineThatIsBusyForAMomentNeitherShrinksAWindowNorTruncates(t *testing.T) {
	for i, route := range chatRoutes {
		t.Run(route.path, func(t *testing.T) {
			simulate(t, func(t *testing.T, c *clustertest.Cluster) {
				a := c.Start(1, truncating, busyForOneLoad(32768, 503))[0]
				expect(t, 200, askLong(a, i, 9000))
				time.Sleep(news)

				expect(t, 503, askLong(a, i, 20_000))
				expectEngine(t, a, 2, 0, 16384)
				expect(t, 200, askLong(a, i, 20_000))
				expectEngine(t, a, 3, 0, 32768)
			})
		})
	}
}

func TestAProxysRateLimitNeitherShrinksAWindowNorTruncates(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		a := c.Start(1, truncating, busyForOneLoad(32768, 429))[0]
		expect(t, 200, askLong(a, 0, 9000))
		time.Sleep(news)

		refused := askLong(a, 0, 20_000)
		expectEngine(t, a, 2, 0, 16384)
		expect(t, 429, refused)
		expect(t, 200, askLong(a, 0, 20_000))
		expectEngine(t, a, 3, 0, 32768)
	})
}

// Ollama alone would not have tried that window, and would have responded.
func TestALongPromptIsServedIfItsWindowFailsBehindAProxy(t *testing.T) {
	for _, status := range []int{502, 504} {
		t.Run(strconv.Itoa(status), func(t *testing.T) {
			simulate(t, func(t *testing.T, c *clustertest.Cluster) {
				a := c.Start(1, truncating, busyForOneLoad(32768, status))[0]
				expect(t, 200, askLong(a, 0, 9000))
				time.Sleep(news)
				expect(t, 200, askLong(a, 0, 20_000))
			})
		})
	}
}

func TestALongPromptGetsTheSameErrorFromABusyEngineAsAShortOne(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		a := c.Start(1, truncating)[0]
		expect(t, 200, askLong(a, 0, 20))
		a.Engine.SetFault(enginetest.Fault{Kind: enginetest.FaultBusy})

		const fields = "[type,error]"
		for i, route := range chatRoutes {
			time.Sleep(news)
			want := askLong(a, i, 20)
			time.Sleep(news)
			got := askLong(a, i, 9000)
			if got.Status != want.Status || !reflect.DeepEqual(gjson.Get(got.Body, fields).Value(), gjson.Get(want.Body, fields).Value()) {
				t.Errorf("%s: got %v, want %v", route.path, got, want)
			}
		}
	})
}

func TestATruncationAfterTheFirstKeepAliveIsReportedInATrailer(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		a := c.Start(1, truncating, func(s *clustertest.Setup) {
			s.Engine.LoadTime = 40 * time.Second
			s.Engine.Context = 8192
		})[0]

		body := strings.NewReader(longChat(12_000, `"stream":true,"max_tokens":2,`))
		r, _ := http.NewRequestWithContext(t.Context(), "POST", a.URL()+"/v1/messages", body)
		resp, err := a.HTTP().Do(r)
		if err != nil {
			t.Fatal(err)
		}
		defer resp.Body.Close()

		_, _ = io.Copy(io.Discard, resp.Body)
		if got := resp.Trailer.Get("X-Ollamamax-Cut"); got != "8192" {
			t.Errorf("got the trailer %q after the header %v, want 8192", got, resp.Header)
		}
	})
}
