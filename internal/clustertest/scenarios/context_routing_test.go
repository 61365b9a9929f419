package scenarios

import (
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/clustertest"
	"github.com/ollamamax/ollamamax/internal/engine/enginetest"
)

func TestALongPromptMovesToTheNodeThatHoldsIt(t *testing.T) {
	for _, entry := range []string{"a", "b", "c"} {
		t.Run(entry, func(t *testing.T) {
			onEachRoute(t, func(t *testing.T, c *clustertest.Cluster, route chatRoute) {
				nodes := c.Start(3, desktop(8), clustertest.Only("b", desktop(12)), clustertest.Only("c", clustertest.Models("other")))
				c.Load("m", nodes[0])

				// With two bytes for each token, the prompt seems to fit on a.
				r := c.Node(entry).Ask("POST", route.path, fmt.Sprintf(route.body, strings.Repeat("1 ", 22_000)))
				servedBy(t, "b", r)
				if read := nodes[1].Engine.Stats().PromptTokens; read < 22_000 || truncationOf(r) != "" {
					t.Errorf("b has read %d tokens, and the truncation is %q; want all 22,000", read, truncationOf(r))
				}
				expectLoads(t, nodes[0], "m")
				expectLoads(t, nodes[1], "m")
			})
		})
	}
}

func TestAPromptThatFitsNowhereGoesToTheLargestWindow(t *testing.T) {
	for _, warm := range []string{"a", "b"} {
		t.Run(warm, func(t *testing.T) {
			onEachRoute(t, func(t *testing.T, c *clustertest.Cluster, route chatRoute) {
				nodes := c.Start(2, desktop(8), clustertest.Only("b", desktop(12)))
				c.Load("m", c.Node(warm))
				for range 3 {
					route.expectTooLong(t, nodes[0], nodes[1], 60_000)
				}
				expectFewLoads(t, nodes[0], 1)
				expectLoads(t, nodes[1], "m")
			})
		})
	}
}

// The last window only orders the candidates, because each load may get another one.
func TestANodeIsTriedAgainAfterAGameHasShrunkItsLastWindow(t *testing.T) {
	onEachRoute(t, func(t *testing.T, c *clustertest.Cluster, route chatRoute) {
		nodes := c.Start(2, desktop(8), clustertest.Only("b", desktop(12)))
		a, b := nodes[0], nodes[1]
		b.Engine.TakeVRAM(5 << 30)
		route.expectTooLong(t, a, a, 30_000)
		b.Engine.TakeVRAM(0)
		time.Sleep(10 * time.Minute)
		route.expectWhole(t, a, b, 30_000)
	})
}

func TestACPUTakesALongChatButNoAgent(t *testing.T) {
	withoutGPU := func(s *clustertest.Setup) {
		truncating(s)
		s.Engine.GPU = &enginetest.GPU{RAM: 56 << 30, Timed: true}
		s.Engine.Models = []enginetest.Model{{Name: "m", Size: 4418 << 20}}
	}
	for _, entry := range []string{"a", "b"} {
		t.Run(entry, func(t *testing.T) {
			onEachRoute(t, func(t *testing.T, c *clustertest.Cluster, route chatRoute) {
				nodes := c.Start(2, clustertest.Only("a", desktop(8)), clustertest.Only("b", withoutGPU))
				c.Load("m", nodes...)

				// An agent on the CPU's own machine would get that with Ollama alone.
				if route.refuses && entry == "a" {
					route.expectTooLong(t, nodes[0], nodes[0], 40_000)
				} else {
					route.expectWhole(t, c.Node(entry), nodes[1], 40_000)
				}
			})
		})
	}
}

func TestASecondGPUTakesAShareOfLongPrompts(t *testing.T) {
	const body = `{"model":"m","max_tokens":%d,"stop":[" "],"messages":[{"role":"user","content":"%d %d %s"}]}`
	for _, maxTokens := range []int{100, 32_000} {
		t.Run(fmt.Sprint(maxTokens), func(t *testing.T) {
			simulate(t, func(t *testing.T, c *clustertest.Cluster) {
				nodes := c.Start(2, onGPU(12), func(s *clustertest.Setup) { s.Engine.Prefill = 2000 })
				c.Load("m", nodes[0])
				var clients sync.WaitGroup
				var served [3][4]string
				for i := range served {
					clients.Go(func() {
						for j := range served[i] {
							r := nodes[0].Ask("POST", "/v1/chat/completions", fmt.Sprintf(body, maxTokens, i, j, strings.Repeat("and ", 20_000)))
							if r.Status != 200 {
								t.Error(r)
							}
							served[i][j] = r.Header.Get("X-Ollamamax-Node")
						}
					})
				}
				clients.Wait()
				if onB, cut := strings.Count(fmt.Sprint(served), "b"), nodes[0].Engine.Stats().Truncated+nodes[1].Engine.Stats().Truncated; onB < 4 || onB > 8 || cut > 0 {
					t.Errorf("the prompts went to %v, and %d were truncated", served, cut)
				}
			})
		})
	}
}

func TestPromptsGoToAnotherNodeIfTheEngineDiesDuringItsLoad(t *testing.T) {
	onEachRoute(t, func(t *testing.T, c *clustertest.Cluster, route chatRoute) {
		nodes := c.Start(2, desktop(12))
		before := goroutines()
		long := send(t, nodes[0], "long", route.path, route.bodyOf(30_000))
		time.Sleep(2 * time.Second)
		if len(loadsOf(nodes[0])) == 0 {
			slices.Reverse(nodes)
		}
		nodes[0].StopEngine()
		servedBy(t, nodes[1].Name, long.wait())
		expectLoads(t, nodes[1], "m")
		awaitNothingLeft(t, c, before)
	})
}

func TestTheListsHaveOllamasLengthsAndTheLargestLoadedWindow(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		nodes := c.Start(2, desktop(8), clustertest.Only("b", desktop(12)), tokenGap(10*time.Second))
		a := nodes[0]
		c.Load("m", nodes...)
		expectListed := func(status string) {
			t.Helper()
			want := fmt.Sprintf(`[[%d],[%q]]`, windowsOf(nodes[1])[0], status)
			if got := gjson.Get(a.Ask("GET", "/api/ps", "").Body, "[models.#.context_length,models.#.status]").Raw; got != want {
				t.Errorf("/api/ps has %s, want %s", got, want)
			}
		}
		time.Sleep(news)
		expectListed("idle")

		var direct sync.WaitGroup
		direct.Go(func() { askDirectly(t, a, "/api/generate", `{"model":"m","prompt":"a","options":{"num_predict":3}}`) })
		time.Sleep(15 * time.Second)
		expectListed("running")
		direct.Wait()

		shown := gjson.Get(a.Ask("POST", "/api/show", `{"model":"m"}`).Body, `model_info.fake\.context_length`).Int()
		tagged := gjson.Get(a.Ask("GET", "/api/tags", "").Body, `models.#(name=="m:latest").details.context_length`).Int()
		if shown != 131072 || tagged != 131072 {
			t.Errorf("/api/show has %d tokens and /api/tags %d, want the trained 131072", shown, tagged)
		}
	})
}

func TestAnAliasIsUnloadedOnEveryNode(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		nodes := c.Start(2, func(s *clustertest.Setup) { s.Config.Schedule.Aliases = map[string][]string{"best": {"big", "m"}} })
		c.Load("m", nodes...)
		expect(t, 200, nodes[0].Ask("POST", "/api/generate", `{"model":"best","keep_alive":0}`))
		for _, n := range nodes {
			expectInMemory(t, n, "m", false)
		}
	})
}
