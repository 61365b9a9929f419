package scenarios

import (
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/clustertest"
	"github.com/ollamamax/ollamamax/internal/engine/enginetest"
)

func windowUpTo(node string, tokens int) clustertest.Option {
	return clustertest.Only(node, func(s *clustertest.Setup) { s.Engine.Context = tokens })
}

func TestADeadNodesWindowIsNotAdvertised(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		nodes := c.Start(2, truncating, windowUpTo("a", 8192), windowUpTo("b", 32768))
		a := nodes[0]
		expectTold := func(want int64) {
			t.Helper()
			shown := gjson.Get(a.Ask("POST", "/api/show", `{"model":"m"}`).Body, `model_info.fake\.context_length`).Int()
			listed := gjson.Get(a.Ask("GET", "/v1/models", "").Body, "data.0.context_length").Int()
			tagged := gjson.Get(a.Ask("GET", "/api/tags", "").Body, "models.0.details.context_length").Int()
			if shown != want || listed != want || tagged != want {
				t.Errorf("/api/show has %d, /v1/models %d and /api/tags %d; want %d", shown, listed, tagged, want)
			}
		}
		expectTold(32768)
		nodes[1].PowerOff()
		c.Await("b is dead", func() bool { return a.Sees("b").Condition == cluster.Dead })
		expectTold(8192)
	})
}

func TestAnAliasIsUnloadedOnEveryNode(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		nodes := c.Start(2, func(s *clustertest.Setup) { s.Config.Schedule.Aliases = map[string][]string{"best": {"big", "m"}} })
		c.Load("m", nodes...)
		expect(t, 200, nodes[0].Ask("POST", "/api/generate", `{"model":"best","keep_alive":0}`))
		for _, n := range nodes {
			expectEngine(t, n, 1, 0, 0)
		}
	})
}

func TestAPromptThatFitsNowhereGoesToTheLargestWindow(t *testing.T) {
	for _, warm := range []string{"a", "b"} {
		t.Run(warm, func(t *testing.T) {
			simulate(t, func(t *testing.T, c *clustertest.Cluster) {
				nodes := c.Start(2, truncating, windowUpTo("a", 8192), windowUpTo("b", 16384))
				c.Load("m", c.Node(warm))
				for i := range chatRoutes {
					servedBy(t, "b", askLong(nodes[0], i, 30_000))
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
				nodes := c.Start(2, truncating, withGPU, windowUpTo("b", 32768), func(s *clustertest.Setup) { s.Engine.Prefill = 2000 })
				askDirectly(t, nodes[0], "/api/generate", `{"model":"m","options":{"num_ctx":32768}}`)
				c.Load("m", nodes[1])
				time.Sleep(news)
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
				if onB, cut := strings.Count(fmt.Sprint(served), "b"), total(nodes...).Truncated; onB < 4 || onB > 8 || cut > 0 {
					t.Errorf("the prompts went to %v, and %d were truncated", served, cut)
				}
			})
		})
	}
}

func TestAPromptJustBeyondTheAdvertisedLengthTriesTheGPUBeforeACPU(t *testing.T) {
	for want, tokens := range map[string]int{"a": 17_000, "b": 40_000} {
		t.Run(want, func(t *testing.T) {
			simulate(t, func(t *testing.T, c *clustertest.Cluster) {
				pc := c.Start(1, onGPU(8))[0]
				expectReadWhole(t, pc, 100)
				c.Add(truncating, func(s *clustertest.Setup) { s.Engine.Models = []enginetest.Model{{Name: "m", Size: 4418 << 20}} })
				c.AwaitSettled()

				r := pc.Ask("POST", "/api/chat", longChat(tokens, `"stream":false,`))
				servedBy(t, want, r)
				if cut := truncationOf(r); cut != "" {
					t.Errorf("the prompt was truncated to %s tokens, want it whole", cut)
				}
			})
		})
	}
}
