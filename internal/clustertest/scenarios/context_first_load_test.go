package scenarios

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/clustertest"
	"github.com/ollamamax/ollamamax/internal/datadir"
)

const withTools = `"stream":false,"tools":[{"type":"function","function":{"name":"f"}}],`

// afterADocument returns a node that has read a document hours ago, and whose model has expired.
func afterADocument(t *testing.T, c *clustertest.Cluster, options ...clustertest.Option) *clustertest.Node {
	n := c.Start(1, append([]clustertest.Option{onGPU(12)}, options...)...)[0]
	expectReadWhole(t, n, 100)
	expectReadWhole(t, n, 20000)
	time.Sleep(90 * time.Minute)
	return n
}

func TestTheFirstWindowDependsOnTheRequestAndTheFreeVRAM(t *testing.T) {
	for name, tc := range map[string]struct {
		tokens  int
		fields  string
		gameGiB int64
		want    int
	}{
		"a short chat":                {100, "", 0, 4096},
		"a short question with tools": {100, withTools, 0, 16384},
		"an agent":                    {3000, withTools, 0, 27648},
		"an agent beside a new game":  {3000, withTools, 4, 11264},
		"an agent that pins":          {100, withTools + `"keep_alive":-1,`, 0, 4096},
		"an agent with num_ctx":       {100, withTools + `"options":{"num_ctx":2048},`, 0, 2048},
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T, c *clustertest.Cluster) {
				n := afterADocument(t, c)
				n.Engine.TakeVRAM(tc.gameGiB << 30)

				before := len(windowsOf(n))
				expect(t, 200, n.Ask("POST", "/api/chat", longChat(tc.tokens, tc.fields)))
				if got := windowsOf(n)[before:]; !slices.Equal(got, []int{tc.want}) {
					t.Errorf("got loads with the windows %v, want only %d", got, tc.want)
				}
			})
		})
	}
}

func TestAnAgentGetsADefaultThatTheNodeHasNeverSeen(t *testing.T) {
	for _, tokens := range []int{100, 9000} {
		t.Run(fmt.Sprint(tokens), func(t *testing.T) {
			simulate(t, func(t *testing.T, c *clustertest.Cluster) {
				n := c.Start(1, onGPU(12), func(s *clustertest.Setup) { s.Engine.Context = 40960 })[0]
				expect(t, 200, n.Ask("POST", "/api/chat", longChat(tokens, withTools)))
				if got := windowsOf(n); !slices.Equal(got, []int{40960}) {
					t.Errorf("got loads with the windows %v, want only the owner's 40960", got)
				}
			})
		})
	}
}

func TestTheUsualWindowThatAnEarlierReleaseHasStoredIsIgnored(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		n := afterADocument(t, c)
		n.Stop()
		const stored = `{"usual":{"m:latest":{"tokens":32768,"vram":12884901888,"needed_at":"2000-01-01T00:00:00Z"}}}`
		if err := os.WriteFile(filepath.Join(n.Config.Node.DataDir, datadir.Loaded), []byte(stored), 0o600); err != nil {
			t.Fatal(err)
		}
		n.Start()
		c.AwaitSettled()

		expectReadWhole(t, n, 100)
		if got := windowsOf(n); got[len(got)-1] != 4096 || strings.Contains(n.Log(), "cannot read which models") {
			t.Errorf("got loads with the windows %v, want Ollama's default at last, and no warning in:\n%s", got, n.Log())
		}
	})
}

func TestAWindowStaysOnTheGPUIfATokenCostsMoreThanEstimated(t *testing.T) {
	for _, fields := range []string{"", withTools} {
		t.Run(fmt.Sprint("tools: ", fields != ""), func(t *testing.T) {
			simulate(t, func(t *testing.T, c *clustertest.Cluster) {
				// The GPU holds 12,288 tokens, but seems to hold eight times as many.
				n := c.Start(1, onGPU(12), func(s *clustertest.Setup) {
					s.Engine.GPU.Timed = true
					s.Engine.Models[0].PerToken = 512 << 10
					s.Engine.Models[0].ShownScale = 1.0 / 8
				})[0]
				expectReadWhole(t, n, 100)
				time.Sleep(90 * time.Minute)

				expect(t, 200, n.Ask("POST", "/api/chat", longChat(9000, fields)))
				loads := n.Engine.Loads()
				if last := loads[len(loads)-1]; last.OnCPU > 0 || last.Context < 9000 {
					t.Errorf("got the loads %+v, want the last one to hold 9,000 tokens wholly on the GPU", loads)
				}
			})
		})
	}
}

func TestANamedNumCtxDecidesWhatTheModelReads(t *testing.T) {
	const named = `"stream":false,"options":{"num_ctx":2048},`
	for name, tc := range map[string]struct {
		body       string
		wantWindow int
	}{
		"a short prompt":                        {longChat(100, named), 16384},
		"one that just fits":                    {longChat(1700, named), 16384},
		"a long one":                            {longChat(6000, named), 2048},
		"a long one that seems short by itself": {strings.ReplaceAll(longChat(2700, named), " the", " a"), 2048},
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T, c *clustertest.Cluster) {
				n := c.Start(1, onGPU(12))[0]
				read := func() int64 {
					return gjson.Get(expect(t, 200, n.Ask("POST", "/api/chat", tc.body)).Body, "prompt_eval_count").Int()
				}
				want := read()
				expect(t, 200, n.Ask("POST", "/api/chat", longChat(100, `"options":{"num_ctx":16384},`)))

				got := read()
				if windows := windowsOf(n); got != want || windows[len(windows)-1] != tc.wantWindow {
					t.Errorf("got %d tokens read after loads of %v, want %d in a window of %d", got, windows, want, tc.wantWindow)
				}
			})
		})
	}
}

func TestADefaultThatWasRaisedForAnyRestartIsNotUndercut(t *testing.T) {
	for _, restartsNode := range []bool{true, false} {
		for _, tokens := range []int{100, 9000} {
			t.Run(fmt.Sprint(tokens, " tokens, with the node: ", restartsNode), func(t *testing.T) {
				simulate(t, func(t *testing.T, c *clustertest.Cluster) {
					n := afterADocument(t, c)
					n.StopEngine()
					time.Sleep(time.Minute)
					if restartsNode {
						n.Restart()
					}
					n.Engine.SetContext(40960)
					n.StartEngine()
					time.Sleep(10 * time.Second)

					before := len(windowsOf(n))
					expect(t, 200, n.Ask("POST", "/api/chat", longChat(tokens, withTools)))
					if got := windowsOf(n)[before:]; !slices.Equal(got, []int{40960}) {
						t.Errorf("got loads with the windows %v, want only the owner's 40960", got)
					}
				})
			})
		}
	}
}

func TestAWindowLeavesNoRoomForAModelThatHasExpired(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		n := c.Start(1, onGPU(12))[0]
		expectReadWhole(t, n, 20000)
		expect(t, 200, n.Generate("other", "Hello"))
		time.Sleep(6 * time.Minute)

		before := len(windowsOf(n))
		expect(t, 200, n.Ask("POST", "/api/chat", longChat(3000, withTools)))
		if got := windowsOf(n)[before:]; !slices.Equal(got, []int{27648}) {
			t.Errorf("got loads with the windows %v, want only 27648, as on an unused GPU", got)
		}
	})
}
