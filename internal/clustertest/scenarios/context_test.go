package scenarios

import (
	"bytes"
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/clustertest"
	"github.com/ollamamax/ollamamax/internal/engine/enginetest"
	"github.com/ollamamax/ollamamax/internal/machine/machinetest"
)

// truncating gives a node an Ollama at its defaults: one slot, and a context window of 4,096 tokens.
func truncating(s *clustertest.Setup) {
	s.Engine.Truncates, s.Engine.Slots, s.Engine.Length, s.Engine.LoadTime = true, 1, 2, 5*time.Second
}

// withGPU gives a node 12 GiB of VRAM.
func withGPU(s *clustertest.Setup) {
	s.Machine = machinetest.New(s.Config.Node.Name, "linux", "amd64", 64).Disk(500).PCI("0000:01:00.0", "0x10de", "nvidia").
		Install("nvidia-smi", machinetest.Prints("GPU-1, NVIDIA GeForce RTX 3060, 12288, 12000, 0, 33\n", nil)).System()
}

// chatRoutes have bodies for a text.
var chatRoutes = []struct{ path, body string }{
	{"/v1/chat/completions", `{"model":"m","messages":[{"role":"user","content":"%s"}]}`},
	{"/v1/completions", `{"model":"m","stream":true,"prompt":"%s"}`},
	{"/v1/messages", `{"model":"m","stream":true,"max_tokens":2,"messages":[{"role":"user","content":"%s"}]}`},
	{"/v1/responses", `{"model":"m","input":"%s"}`},
	{"/api/chat", `{"model":"m","messages":[{"role":"user","content":"%s"}]}`},
	{"/api/generate", `{"model":"m","stream":false,"prompt":"%s"}`},
}

// askLong sends a prompt of about so many tokens on one of the chatRoutes.
func askLong(n *clustertest.Node, route, tokens int) clustertest.Response {
	r := chatRoutes[route%len(chatRoutes)]
	return n.Ask("POST", r.path, fmt.Sprintf(r.body, strings.Repeat("and ", tokens)))
}

// askDirectly sends a request to a node's Ollama, as a program that does not use the cluster.
func askDirectly(t *testing.T, n *clustertest.Node, path, body string) string {
	t.Helper()
	method := http.MethodPost
	if body == "" {
		method = http.MethodGet
	}
	r, _ := http.NewRequestWithContext(t.Context(), method, "http://127.0.0.1:11434"+path, strings.NewReader(body))
	resp, err := n.HTTP().Do(r)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	text, _ := io.ReadAll(resp.Body)
	return string(text)
}

// expectEngine checks the loads and truncations of a node's engine, and the window of the model m there.
func expectEngine(t *testing.T, n *clustertest.Node, loads, cut, window int64) {
	t.Helper()
	stats := n.Engine.Stats()
	loaded := gjson.Get(askDirectly(t, n, "/api/ps", ""), `models.#(name=="m:latest").context_length`).Int()
	if stats.Loads != loads || stats.Truncated != cut || loaded != window {
		t.Errorf("%s: %d loads, %d truncations and a window of %d; want %d, %d and %d", n.Name, stats.Loads, stats.Truncated, loaded, loads, cut, window)
	}
}

func TestAGrowingConversationLoadsItsModelFiveTimes(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		nodes := c.Start(2, truncating, clustertest.Only("b", clustertest.Models("other")))
		for turn, tokens := 0, 2000; tokens <= 60_000; turn, tokens = turn+1, tokens+2000 {
			servedBy(t, "a", askLong(nodes[turn/7%2], turn, tokens))
			servedBy(t, "a", askLong(nodes[turn%2], turn, 20)) // a title
		}
		expectEngine(t, nodes[0], 5, 0, 65536)
		if requests := nodes[0].Engine.Stats().Requests; requests != 64 {
			t.Errorf("60 prompts and four steps of growth made %d requests", requests)
		}
		for _, n := range nodes {
			recent := decode[api.Requests](t, n.Ask("GET", "/api/v1/requests?recent=true", "")).Requests
			if last := recent[len(recent)-1]; last.Context != 65536 {
				t.Errorf("%s lists %+v", n.Name, last)
			}
		}
	})
}

func TestAFirstLongPromptIsReadWholeOnEveryRoute(t *testing.T) {
	for i, route := range chatRoutes {
		t.Run(route.path, func(t *testing.T) {
			simulate(t, func(t *testing.T, c *clustertest.Cluster) {
				a := c.Start(1, truncating)[0]
				if r := expect(t, 200, askLong(a, i, 9000)); r.Header.Get("X-Ollamamax-Cut") != "" {
					t.Error(r.Header)
				}
				expectEngine(t, a, 2, 0, 16384) // the first load has shown the default
				time.Sleep(10 * time.Minute)
				expect(t, 200, askLong(a, i, 9000))
				expectEngine(t, a, 3, 0, 16384)
				time.Sleep(10 * time.Minute)
				expect(t, 200, askLong(a, i, 20))
				expectEngine(t, a, 4, 0, 4096)
			})
		})
	}
}

func TestAGrowingWindowCostsOneLoadAndNoOtherWait(t *testing.T) {
	for i, route := range chatRoutes {
		t.Run(route.path, func(t *testing.T) {
			simulate(t, func(t *testing.T, c *clustertest.Cluster) {
				a := c.Start(1, truncating)[0]
				load := expect(t, 200, askLong(a, i, 20)).Took
				time.Sleep(news)
				if took := expect(t, 200, askLong(a, i, 9000)).Took; took > load+time.Second {
					t.Errorf("the long prompt has taken %v, and the first load %v", took, load)
				}
				expectEngine(t, a, 2, 0, 16384)
			})
		})
	}
}

func TestAPromptThatSurelyFitsPassesAsItCame(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		var got []string
		a := c.Start(1, truncating, func(s *clustertest.Setup) {
			s.Config.Gateway.Resume.Attempts = 0 // no seed is added
			s.WrapEngine = func(next http.Handler) http.Handler {
				return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
					if r.Header.Get("X-Request-Id") != "" {
						body, _ := io.ReadAll(r.Body)
						got, r.Body = append(got, r.URL.Path+string(body)), io.NopCloser(bytes.NewReader(body))
					}
					next.ServeHTTP(w, r)
				})
			}
		})[0]
		for _, tokens := range []int{20, 600} {
			for i, route := range chatRoutes {
				got = nil
				expect(t, 200, askLong(a, i, tokens))
				if want := route.path + fmt.Sprintf(route.body, strings.Repeat("and ", tokens)); len(got) != 1 || got[0] != want {
					t.Errorf("%s, %d tokens: the engine got %.100q", route.path, tokens, got)
				}
			}
		}
	})
}

func TestTenPromptsThatNeedALargerWindowCauseOneLoad(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		nodes := c.Start(2, truncating, slots(10), clustertest.Only("b", clustertest.Models("other")))
		expect(t, 200, askLong(nodes[0], 0, 20))
		var asking sync.WaitGroup
		for i := range 10 {
			asking.Go(func() {
				if r := askLong(nodes[i%2], i, 9000); r.Status != 200 {
					t.Error(r)
				}
			})
		}
		asking.Wait()
		expectEngine(t, nodes[0], 2, 0, 16384)
	})
}

func TestClientsShareTheLargerWindow(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		a := c.Start(1, truncating)[0]
		ask := func(options string) {
			expect(t, 200, a.Ask("POST", "/api/generate", `{"model":"m","prompt":"a","options":{`+options+`}}`))
			time.Sleep(atOnce)
		}
		for range 4 {
			ask(`"num_ctx":2048`)
			ask(``)
			ask(`"num_ctx":8192`)
		}
		expectEngine(t, a, 3, 0, 8192)
		for _, odd := range []string{"0", "-5", "1000000000"} {
			ask(`"num_ctx":` + odd)
		}
		expectEngine(t, a, 5, 0, 131072)
	})
}

func TestAClientThatChoosesGetsItsPromptTruncated(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		a := c.Start(1, truncating)[0]
		for _, choice := range []string{`"truncate":true`, `"options":{"num_ctx":4096}`} {
			r := a.Ask("POST", "/api/generate", `{"model":"m","prompt":"`+strings.Repeat("and ", 9000)+`",`+choice+`}`)
			if expect(t, 200, r).Header.Get("X-Ollamamax-Cut") != "4096" {
				t.Errorf("%s: %v", choice, r.Header)
			}
		}
		expectEngine(t, a, 1, 2, 4096)
	})
}

func TestAPromptThatNoWindowHoldsGetsTheLargestOne(t *testing.T) {
	for name, limit := range map[string]clustertest.Option{
		"the training": func(s *clustertest.Setup) { s.Engine.Models = []enginetest.Model{{Name: "m", ContextLength: 8192}} },
		"max":          func(s *clustertest.Setup) { s.Engine.Context = 8192 },
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T, c *clustertest.Cluster) {
				a := c.Start(1, truncating, limit)[0]
				loads, window := int64(1), int64(4096)
				if name == "the training" || name == "max" {
					loads, window = 2, 8192
				}
				if told := gjson.Get(a.Ask("GET", "/api/tags", "").Body, "models.0.details.context_length").Int(); told < 4096 {
					t.Errorf("clients are told of %d tokens", told)
				}
				for i := range chatRoutes {
					if r := expect(t, 200, askLong(a, i, 9000)); r.Header.Get("X-Ollamamax-Cut") != fmt.Sprint(window) {
						t.Errorf("%s: %v", chatRoutes[i].path, r.Header)
					}
				}
				expectEngine(t, a, loads, 6, window)
			})
		})
	}
}

// tightGPUs hold a window of 8,192 tokens, and say what follows for a prompt of 9,000. After the default, the node tries 16,384 and
// 10,240. It has advertised more, so it accepts the spill.
var tightGPUs = map[string]struct {
	limit              clustertest.Option
	loads, cut, window int64
}{
	"it spills":        {func(s *clustertest.Setup) { s.Engine.MaxContextOnGPU = 8192 }, 3, 0, 10240},
	"it fails to load": {func(s *clustertest.Setup) { s.Engine.MaxLoadableContext = 8192 }, 4, 1, 7168},
}

func TestAWindowThatDoesNotFitIsTriedOnce(t *testing.T) {
	for name, tc := range tightGPUs {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T, c *clustertest.Cluster) {
				a := c.Start(1, truncating, tc.limit)[0]
				for i := range chatRoutes {
					expect(t, 200, askLong(a, i, 9000))
				}
				expectEngine(t, a, tc.loads, 6*tc.cut, tc.window)
				if told := gjson.Get(a.Ask("GET", "/api/tags", "").Body, "models.0.details.context_length").Int(); told > 8192 {
					t.Errorf("clients are still told of %d tokens", told)
				}
			})
		})
	}
}

func TestALongPromptGoesToTheNodeWhoseWindowCanGrow(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		nodes := c.Start(2, truncating, clustertest.Only("a", func(s *clustertest.Setup) { s.Engine.MaxContextOnGPU = 8192 }))
		c.Load("m", nodes[0])
		for i := range chatRoutes {
			servedBy(t, "b", askLong(nodes[0], i, 9000))
		}
		if cut := total(nodes...).Truncated; cut > 0 {
			t.Errorf("%d prompts were truncated", cut)
		}
	})
}

func TestALongPromptPrefersTheNodeThatHasTheRoom(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		nodes := c.Start(2, truncating)
		expect(t, 200, askLong(nodes[0], 0, 20))
		askDirectly(t, nodes[0], "/api/generate", `{"model":"m"}`)
		askDirectly(t, nodes[1], "/api/generate", `{"model":"m","options":{"num_ctx":16384}}`)
		time.Sleep(news)
		servedBy(t, "b", askLong(nodes[0], 0, 9000))
		expectEngine(t, nodes[0], 1, 0, 4096)
	})
}

func TestOnlyAPinnedModelKeepsAWindowFromGrowing(t *testing.T) {
	for name, tc := range map[string]struct {
		keep   string
		idle   time.Duration
		window int64
	}{"pinned": {"-1", 2 * time.Minute, 4096}, "in use": {"300", news, 10240}, "idle": {"300", 2 * time.Minute, 16384}} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T, c *clustertest.Cluster) {
				a := c.Start(1, truncating, withGPU, func(s *clustertest.Setup) {
					s.Engine.Models = []enginetest.Model{{Name: "m", Size: 5 << 30}, {Name: "other", Size: 23 << 28}}
				})[0]
				expect(t, 200, askLong(a, 0, 20))
				askDirectly(t, a, "/api/generate", `{"model":"other","keep_alive":`+tc.keep+`}`)
				time.Sleep(tc.idle)
				expect(t, 200, askLong(a, 0, 9000))
				if got := gjson.Get(askDirectly(t, a, "/api/ps", ""), `models.#(name=="m:latest").context_length`).Int(); got != tc.window {
					t.Errorf("the window has %d tokens, want %d", got, tc.window)
				}
			})
		})
	}
}

func TestAModelKeepsItsKeepAliveWhenItIsReloaded(t *testing.T) {
	for name, tc := range map[string]struct {
		keep               string
		onGPU              int
		loads, cut, window int64
	}{"pinned": {"-1", 0, 2, 0, 16384}, "for hours": {`"8h"`, 0, 2, 0, 16384}, "after a spill": {"-1", 8192, 3, 0, 10240}} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T, c *clustertest.Cluster) {
				a := c.Start(1, truncating, func(s *clustertest.Setup) { s.Engine.MaxContextOnGPU = tc.onGPU })[0]
				expect(t, 200, a.Ask("POST", "/api/generate", `{"model":"m","prompt":"a","keep_alive":`+tc.keep+`}`))
				time.Sleep(news)
				expect(t, 200, askLong(a, 0, 9000))
				time.Sleep(6 * time.Minute)
				expectEngine(t, a, tc.loads, tc.cut, tc.window)
			})
		})
	}
}

func TestPreloadingLeavesAWindowThatGrowsAlone(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		a := c.Start(1, truncating, func(s *clustertest.Setup) { s.Config.Models.Preload, s.Engine.LoadTime = []string{"m"}, 40*time.Second })[0]
		for i := range 3 {
			time.Sleep(time.Minute)
			expect(t, 200, askLong(a, i, 9000))
		}
		expectEngine(t, a, 2, 0, 16384)
	})
}

func TestAnEngineThatKeepsNoModelLoadsItOnceForALongPrompt(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		a := c.Start(1, truncating, withGPU, func(s *clustertest.Setup) { s.Engine.Unloads = true })[0]
		for i := range 4 {
			expect(t, 200, askLong(a, i, 9000))
			time.Sleep(news)
		}
		expectEngine(t, a, 6, 0, 0) // the first prompt has shown the default, and tried the window
	})
}

func TestShortPromptsDoNotFailWithAWindowThatTheyShare(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		a := c.Start(1, truncating, slots(4), clustertest.Models("m", "other"), func(s *clustertest.Setup) { s.Engine.MaxLoadableContext = 8192 })[0]
		expect(t, 200, askLong(a, 0, 20))
		time.Sleep(news)
		var asking sync.WaitGroup
		asking.Go(func() { askDirectly(t, a, "/api/generate", `{"model":"other"}`) }) // the failing load waits for this one
		for _, tokens := range []int{9000, 20, 20} {
			time.Sleep(time.Second)
			asking.Go(func() {
				if r := askLong(a, 0, tokens); r.Status != 200 {
					t.Errorf("%d tokens: %v", tokens, r)
				}
			})
		}
		asking.Wait()
	})
}

func TestAProgramThatUsesOllamaDirectlyCausesFewReloads(t *testing.T) {
	for name, program := range map[string]struct {
		options string
		ahead   time.Duration // of the long prompt
		takes   time.Duration // to generate a response
	}{
		"in turns":                   {`{}`, 20 * time.Second, time.Second},
		"while it loads":             {`{}`, 3 * time.Second, time.Second},
		"while it loads, briefly":    {`{}`, 3 * time.Second, 330 * time.Millisecond},
		"in turns, with its num_ctx": {`{"num_ctx":8192}`, 20 * time.Second, time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T, c *clustertest.Cluster) {
				a := c.Start(1, truncating, tokenGap(program.takes))[0]
				for i := range 8 {
					var direct sync.WaitGroup
					direct.Go(func() { askDirectly(t, a, "/api/generate", `{"model":"m","prompt":"a","options":`+program.options+`}`) })
					time.Sleep(program.ahead)
					expect(t, 200, askLong(a, i, 9000))
					direct.Wait()
					time.Sleep(news)
				}
				if loads := a.Engine.Stats().Loads; loads > 9 || !strings.Contains(a.Log(), "keeps reloading") {
					t.Errorf("%d loads, and the log has:\n%s", loads, a.Log())
				}
			})
		})
	}
}
