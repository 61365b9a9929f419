package scenarios

import (
	"fmt"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/clustertest"
	"github.com/ollamamax/ollamamax/internal/engine/enginetest"
)

// naming returns /api/chat with a num_ctx.
func naming(tokens int) chatRoute {
	return nativeChat.with(fmt.Sprintf(`"options":{"num_ctx":%d},`, tokens))
}

func TestClientsWithDifferentWindowsShareTheLoadedOne(t *testing.T) {
	for name, tc := range map[string]struct {
		engine clustertest.Option
		want   string
	}{
		"a fitted window": {desktop(12), "m"},
		"an old Ollama":   {oldOllama, "m:4096 m:8192 m:32768 m:4096"},
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T, c *clustertest.Cluster) {
				nodes := c.Start(2, desktop(12), tc.engine, onlyAnEntry)
				for i, route := range []chatRoute{
					nativeChat, naming(2048), chatCompletions, naming(8192), naming(4096), naming(32768), naming(8192), nativeChat, naming(2048),
				} {
					route.expectWhole(t, nodes[i%2], nodes[0], 100)
				}
				expectLoads(t, nodes[0], tc.want)
			})
		})
	}
}

func TestANamedWindowIsLoadedIfSharingCouldChangeTheResult(t *testing.T) {
	for name, tc := range map[string]struct {
		loaded chatRoute
		then   string // a request that another program sends to Ollama
		route  chatRoute
		tokens int
	}{
		"the prompt is too long":       {loaded: nativeChat, route: naming(2048), tokens: 6000},
		"the prompt may be too long":   {loaded: nativeChat, route: naming(2048), tokens: 1000},
		"the window has spilled":       {loaded: naming(100_000), route: naming(2048), tokens: 100},
		"the window was just unloaded": {loaded: nativeChat, then: `{"model":"m","keep_alive":0}`, route: naming(2048), tokens: 100},
		"other options reload anyway":  {loaded: nativeChat, route: nativeChat.with(`"options":{"num_ctx":2048,"num_batch":64},`), tokens: 100},
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T, c *clustertest.Cluster) {
				a := c.Start(1, desktop(12))[0]
				expect(t, 200, tc.loaded.ask(a, 100))
				time.Sleep(news / 7) // between two probes
				if tc.then != "" {
					askDirectly(t, a, "/api/generate", tc.then)
				}
				expect(t, 200, tc.route.ask(a, tc.tokens))
				expectLoads(t, a, "m m:2048")
			})
		})
	}
}

func TestSharingAWindowKeepsItsPin(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		a := c.Start(1, desktop(12))[0]
		expect(t, 200, nativeChat.with(`"keep_alive":-1,`).ask(a, 100))
		expect(t, 200, naming(2048).ask(a, 100))
		expectPinned(t, a, "m")
		expectLoads(t, a, "m")
	})
}

func TestPreloadingLeavesALoadedWindowAlone(t *testing.T) {
	for name, tc := range map[string]struct {
		route chatRoute
		want  string
	}{"a fitted one": {nativeChat, "m"}, "a named one": {naming(60_000), "m m:60000"}} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T, c *clustertest.Cluster) {
				a := c.Start(1, desktop(12), preloadsM, slowLoads)[0]
				for range 3 {
					time.Sleep(2 * time.Minute)
					tc.route.expectWhole(t, a, a, 9000)
				}
				time.Sleep(10 * time.Minute)
				expectLoads(t, a, tc.want)
				expectPinned(t, a, "m")
			})
		})
	}
}

// The node reloads a model that generates garbage. A game has begun since the first load.
func TestTheNodesOwnReloadKeepsOnlyANamedWindow(t *testing.T) {
	for name, tc := range map[string]struct {
		route chatRoute
		want  string
	}{"a fitted one": {nativeChat, "m:51712 m:19200"}, "a named one": {naming(8192), "m:8192 m:8192"}} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T, c *clustertest.Cluster) {
				nodes := c.Start(2, desktop(12), prefersB, func(s *clustertest.Setup) { s.Engine.Length = 200 })
				a, b := nodes[0], nodes[1]
				c.Load("m", a)
				servedBy(t, "b", tc.route.ask(a, 100))
				b.Engine.TakeVRAM(4 << 30)
				b.Engine.SetFault(enginetest.Fault{Kind: enginetest.FaultRepeatUntilLoad})
				for range 6 {
					a.Ask("POST", tc.route.path, fmt.Sprintf(tc.route.body, "Why is the sky blue?"))
					time.Sleep(20 * time.Second)
				}
				expectLoads(t, b, tc.want)
			})
		})
	}
}
