package scenarios

import (
	"context"
	"fmt"
	"net/http/httptest"
	"os"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/clustertest"
	"github.com/ollamamax/ollamamax/internal/clustertest/clienttest"
	"github.com/ollamamax/ollamamax/internal/machine/machinetest"
)

// gamingPC is a node that is reserved while its GPU is busy.
type gamingPC struct {
	*clustertest.Node
	percent atomic.Int32
}

func startPC(c *clustertest.Cluster, options ...clustertest.Option) *gamingPC {
	pc := &gamingPC{}
	pc.Node = c.Start(1, append([]clustertest.Option{onGPU(24), pc.setUp}, options...)...)[0]
	return pc
}

func (pc *gamingPC) setUp(s *clustertest.Setup) {
	report := func(context.Context) (string, error) {
		return fmt.Sprintf("GPU-1, A, 24576, 16000, %d, 33\n", pc.percent.Load()), nil
	}
	s.Machine = machinetest.New("a", "linux", "amd64", 32).Disk(500).Install("nvidia-smi", report).System()
	s.Config.Schedule.Availability.NotAboveGPUPercent = 50
}

func (pc *gamingPC) runAt(percent int32, d time.Duration) {
	pc.percent.Store(percent)
	time.Sleep(d)
}

func (pc *gamingPC) askDirectly(model string, tokens int) {
	body := fmt.Sprintf(`{"model":%q,"prompt":"x","options":{"num_predict":%d}}`, model, tokens)
	pc.Engine.ServeHTTP(httptest.NewRecorder(), httptest.NewRequest("POST", "/api/generate", strings.NewReader(body)))
}

func preloadsM(s *clustertest.Setup) { s.Config.Models.Preload = []string{"m"} }

func isInMemory(n *clustertest.Node, model string) bool {
	w := httptest.NewRecorder()
	n.Engine.ServeHTTP(w, httptest.NewRequest("GET", "/api/ps", nil))
	return gjson.Get(w.Body.String(), `models.#(name=="`+model+`:latest")`).Exists()
}

func expectInMemory(t *testing.T, n *clustertest.Node, model string, want bool) {
	t.Helper()
	if got := isInMemory(n, model); got != want {
		t.Errorf("%s is loaded on %s: %v, want %v", model, n.Name, got, want)
	}
}

func TestOwnersOrdinaryUseUnloadsNothing(t *testing.T) {
	for name, use := range map[string]func(*gamingPC){
		"short spikes": func(pc *gamingPC) {
			for range 5 {
				pc.runAt(97, 14*time.Second)
				pc.runAt(0, 7*time.Second)
			}
		},
		"a long response of the same model": func(pc *gamingPC) { pc.askDirectly("m", 60) },
		"a game after a direct prompt": func(pc *gamingPC) {
			pc.askDirectly("m", 2)
			time.Sleep(time.Minute)
		},
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T, c *clustertest.Cluster) {
				pc := startPC(c, tokenGap(time.Second))
				expect(t, 200, pc.Generate("m", "x"))
				pc.runAt(0, 10*time.Second)
				pc.percent.Store(97)
				use(pc)
				pc.runAt(0, 20*time.Second)
				expectInMemory(t, pc.Node, "m", true)
				expectFewLoads(t, pc.Node, 1)
				if !strings.Contains(pc.Log(), "GPU is busy") {
					t.Error("the node was never reserved")
				}
			})
		})
	}
}

func TestOwnersGameUnloadsOnlyTheClustersModels(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		pc := startPC(c)
		entry := c.Add(clustertest.Models())
		c.AwaitSettled()
		c.Load("other", pc.Node)
		for _, model := range []string{"m", "other", "m"} {
			expect(t, 200, entry.Generate(model, "x"))
			time.Sleep(10 * time.Second)
		}
		pc.runAt(97, 22*time.Second)
		expectInMemory(t, pc.Node, "m", false)
		for _, entry := range []*clustertest.Node{entry, pc.Node} {
			time.Sleep(30 * time.Second)
			expectInMemory(t, pc.Node, "other", true)
			expect(t, 200, entry.Ask("POST", "/api/generate", `{"model":"other","keep_alive":0}`))
			expectInMemory(t, pc.Node, "other", false)
			c.Load("other", pc.Node)
		}
	})
}

// loadForADay has a client load m, and keep it for a day.
func (pc *gamingPC) loadForADay(t *testing.T) {
	expect(t, 200, pc.Ask("POST", "/api/generate", `{"model":"m","prompt":"x","keep_alive":"24h","options":{"num_predict":1}}`))
}

func (pc *gamingPC) expectKept(t *testing.T, why string) {
	t.Helper()
	if nodes := pc.Ask("GET", "/api/v1/nodes", "").Body; !strings.Contains(gjson.Get(nodes, "nodes.0.still_loaded").Raw, why) {
		t.Errorf("the node does not say %q: %s", why, gjson.Get(nodes, "nodes.0.still_loaded").Raw)
	}
}

func TestOwnersUseOfAnotherModelDoesNotKeepTheClustersModel(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		pc := startPC(c, tokenGap(time.Second))
		pc.loadForADay(t)
		pc.percent.Store(97)
		pc.askDirectly("other", 60)
		expectInMemory(t, pc.Node, "m", false)
		time.Sleep(10 * time.Second)
		expectInMemory(t, pc.Node, "other", true)
		pc.expectKept(t, "ollamamax stop other:latest")
		pc.runAt(0, time.Minute)
		if nodes := pc.Ask("GET", "/api/v1/nodes", "").Body; strings.Contains(nodes, "still_loaded") {
			t.Errorf("the node still waits after the game: %s", nodes)
		}
	})
}

func TestOwnersPromptsKeepTheClustersModelOnlyWhileTheyGoOn(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		pc := startPC(c, tokenGap(10*time.Second))
		pc.loadForADay(t)
		pc.runAt(0, 10*time.Second)
		pc.percent.Store(97)
		pc.askDirectly("m", 60) // for ten minutes
		for range 3 {
			time.Sleep(4 * time.Minute)
			expectInMemory(t, pc.Node, "m", true)
			pc.expectKept(t, "another program")
			pc.askDirectly("m", 1)
		}
		c.AwaitWithin(6*time.Minute, "the unload", func() bool { return !isInMemory(pc.Node, "m") })
		expectFewLoads(t, pc.Node, 1)
	})
}

func TestOwnersKeepAliveMakesAModelTheirs(t *testing.T) {
	for name, row := range map[string]struct {
		keepAlive string
		after     time.Duration
	}{
		"a pin":                            {"-1", time.Minute},
		"a pin just after a client's call": {"-1", 1500 * time.Millisecond},
		"an hour":                          {`"1h"`, time.Minute},
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T, c *clustertest.Cluster) {
				pc := startPC(c)
				expect(t, 200, pc.Generate("m", "x"))
				time.Sleep(row.after)
				askEngine(pc.Node, "POST", "/api/generate", `{"model":"m","keep_alive":`+row.keepAlive+`}`)
				pc.runAt(97, 10*time.Minute)
				expectInMemory(t, pc.Node, "m", true)
			})
		})
	}
}

func TestOwnersGameUnloadsOnlyTheClustersModelsAfterARestart(t *testing.T) {
	const pin = `{"model":"%s","keep_alive":-1}`
	for name, row := range map[string]struct {
		meanwhile func(*gamingPC)
		stays     bool
	}{
		"nothing happens meanwhile": {func(*gamingPC) {}, false},
		"the owner loads it anew": {func(pc *gamingPC) {
			askEngine(pc.Node, "POST", "/api/generate", `{"model":"m","keep_alive":0}`)
			askEngine(pc.Node, "POST", "/api/generate", `{"model":"m","keep_alive":"24h"}`)
		}, true},
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T, c *clustertest.Cluster) {
				pc := startPC(c)
				askEngine(pc.Node, "POST", "/api/generate", fmt.Sprintf(pin, "other"))
				pc.loadForADay(t)
				pc.Stop()
				time.Sleep(time.Minute)
				row.meanwhile(pc)
				pc.Start()
				pc.runAt(97, time.Minute)
				expectInMemory(t, pc.Node, "m", row.stays)
				expectInMemory(t, pc.Node, "other", true)
			})
		})
	}
}

func TestOwnersModelStaysTheirsIfAClientAsksForItAMomentLater(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		pc := startPC(c)
		expect(t, 200, pc.Generate("other", "x"))
		askEngine(pc.Node, "POST", "/api/generate", `{"model":"m","keep_alive":-1}`)
		expect(t, 200, pc.Generate("m", "x"))
		pc.runAt(97, time.Minute)
		expectInMemory(t, pc.Node, "m", true)
		expectInMemory(t, pc.Node, "other", false)
	})
}

func TestOwnersGameWithPausesCostsAPreloadOneLoad(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		pc := startPC(c, preloadsM)
		for range 2 {
			pc.runAt(0, time.Minute)
			expectInMemory(t, pc.Node, "m", true)
			for range 3 {
				pc.runAt(97, time.Minute)
				pc.runAt(0, 30*time.Second)
				expectInMemory(t, pc.Node, "m", false)
			}
		}
		expectFewLoads(t, pc.Node, 2)
	})
}

func TestOwnersGPUThatIsBusyWithAnIdleModelCausesFewLoads(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		pc := startPC(c, preloadsM)
		for range 15 * 60 {
			percent := int32(0)
			if isInMemory(pc.Node, "m") {
				percent = 100
			}
			pc.runAt(percent, time.Second)
		}
		expectFewLoads(t, pc.Node, 3)
	})
}

// reservedSoon begins the owner's hours in at most a minute.
func reservedSoon(s *clustertest.Setup) {
	from := time.Now().Add(time.Minute)
	s.Config.Schedule.Availability.NotDuring = []string{from.Format("15:04-") + from.Add(time.Hour).Format("15:04")}
}

func TestOwnersHoursMoveResponsesOrLetThemFinish(t *testing.T) {
	for size, moves := range map[int]int{1: 0, 2: 2} {
		t.Run(fmt.Sprint(size, " nodes"), func(t *testing.T) {
			simulate(t, func(t *testing.T, c *clustertest.Cluster) {
				prefersA := weighted(map[string]float64{"b": 1e-9})
				a := c.Start(size, teller, tokenGap(time.Second), prefersA, clustertest.Only("a", reservedSoon))[0]
				begin(t, a, clienttest.Mixed(2, "m", 120)).check(t, 5*time.Second)
				if moved := resumes(t, a, "drained"); moved != moves {
					t.Errorf("%d responses have moved, want %d", moved, moves)
				}
				time.Sleep(10 * time.Second)
				expectInMemory(t, a, "m", false)
			})
		})
	}
}

func TestOwnersGameKeepsTheKVCache(t *testing.T) {
	folder := t.TempDir()
	if err := os.Chmod(folder, 0o700); err != nil {
		t.Fatal(err)
	}
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		pc := startPC(c, func(s *clustertest.Setup) { s.Config.PromptCache.Folder, s.Engine.Prefill = folder, 300 })
		chat := func() time.Duration {
			return expect(t, 200, pc.Ask("POST", "/api/chat", longChat(9000, `"stream":false,`))).Took
		}
		cold := chat()
		pc.runAt(97, time.Minute)
		expectInMemory(t, pc.Node, "m", false)
		pc.runAt(0, time.Minute)
		if took := chat(); took > cold/2 {
			t.Errorf("the prompt took %v after the game, and %v without a cache", took, cold)
		}
	})
}

func TestOwnersReservationNeedsNoQuorumAndSurvivesARestart(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		nodes := c.Start(3)
		a := nodes[0]
		c.Await("three voters", func() bool { return a.View().Voters == 3 })
		nodes[1].PowerOff()
		nodes[2].PowerOff()
		c.AwaitWithin(time.Minute, "no quorum", func() bool { return !a.View().Quorum })
		for _, bad := range []string{"", "3", "0s", "-1h", "31d"} {
			expect(t, 400, a.Ask("POST", "/api/v1/nodes/a/reserve", `{"for":"`+bad+`"}`))
		}
		expect(t, 404, a.Ask("POST", "/api/v1/nodes/z/reserve", `{"for":"3h"}`))
		expect(t, 409, a.Ask("POST", "/api/v1/nodes/b/reserve", `{"for":"3h"}`))
		expect(t, 200, a.Ask("POST", "/api/v1/nodes/a/reserve", `{"for":"3h"}`))
		expect(t, 200, a.Ask("POST", "/api/v1/nodes/a/undrain", ""))
		expect(t, 200, a.Generate("m", "x"))

		end := time.Now().Add(2 * time.Minute)
		expect(t, 200, a.Ask("POST", "/api/v1/nodes/a/reserve", `{"for":"2m"}`))
		time.Sleep(10 * time.Second)
		expectInMemory(t, a, "m", false)
		if refused := expect(t, 503, a.Generate("m", "x")); strings.Contains(refused.Body, "schedule.availability") {
			t.Errorf("the error blames the settings: %v", refused)
		}
		a.Restart()
		time.Sleep(time.Until(end) - 2*time.Second)
		if why := a.Sees("a").Unavailable; !strings.HasPrefix(why, "reserved until") {
			t.Errorf("shortly before the end, the node is unavailable because of %q", why)
		}
		c.AwaitWithin(8*time.Second, "the end", func() bool { return a.Sees("a").Unavailable == "" })
		expect(t, 200, a.Generate("m", "x"))
	})
}

// forEachOwnersReason runs a test in which take has the owner of node a need the machine, from at most a minute later on.
func forEachOwnersReason(t *testing.T, option clustertest.Option, test func(t *testing.T, c *clustertest.Cluster, take func())) {
	for _, reason := range []string{"hours", "battery", "game", "command"} {
		t.Run(reason, func(t *testing.T) {
			simulate(t, func(t *testing.T, c *clustertest.Cluster) {
				laptop := machinetest.New("a", "windows", "amd64", 32).Disk(500).Power(1, 1)
				pc := startPC(c, option, func(s *clustertest.Setup) {
					s.Config.PromptCache.Folder = t.TempDir()
					if err := os.Chmod(s.Config.PromptCache.Folder, 0o700); err != nil {
						t.Fatal(err)
					}
					switch reason {
					case "hours":
						reservedSoon(s)
					case "battery":
						s.Machine, s.Config.Schedule.Availability.NotOnBattery = laptop.System(), true
					}
				})
				test(t, c, func() {
					switch reason {
					case "battery":
						laptop.Power(0, 1)
					case "game":
						pc.percent.Store(97)
					case "command":
						last := c.Nodes()[len(c.Nodes())-1]
						expect(t, 200, last.Ask("POST", "/api/v1/nodes/a/reserve", `{"for":"3h"}`))
					}
				})
			})
		})
	}
}

func TestOwnersReasonsMoveResponses(t *testing.T) {
	slow := func(s *clustertest.Setup) {
		teller(s)
		tokenGap(time.Second)(s)
		weighted(map[string]float64{"b": 1e-9})(s)
	}
	forEachOwnersReason(t, slow, func(t *testing.T, c *clustertest.Cluster, take func()) {
		a := c.Node("a")
		c.Add(onGPU(24), slow)
		c.AwaitSettled()
		running := begin(t, a, clienttest.Mixed(1, "m", 120))
		take()
		running.check(t, 10*time.Second)
		want := 1
		if strings.HasSuffix(t.Name(), "/game") { // the GPU's utilization cannot tell a game from the response itself
			want = 0
		}
		if moved := resumes(t, a, "drained"); moved != want {
			t.Errorf("%d responses have moved, want %d", moved, want)
		}
		time.Sleep(30 * time.Second)
		expectInMemory(t, a, "m", false)
	})
}

func TestOwnersReasonsSaveTheKVCache(t *testing.T) {
	slow := func(s *clustertest.Setup) { s.Engine.Prefill = 300 }
	forEachOwnersReason(t, slow, func(t *testing.T, c *clustertest.Cluster, take func()) {
		a := c.Node("a")
		expect(t, 200, a.Ask("POST", "/api/chat", longChat(9000, `"stream":false,`)))
		take()
		c.AwaitWithin(90*time.Second, "the unload", func() bool { return !isInMemory(a, "m") })
		c.AwaitWithin(news, "the saved KV cache", func() bool { return a.Sees("a").PromptCache.Files == 1 })
	})
}
