package scenarios

import (
	"fmt"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/clustertest"
	"github.com/ollamamax/ollamamax/internal/engine/enginetest"
	"github.com/ollamamax/ollamamax/internal/machine/machinetest"
)

// probeEnds is longer than a speed probe on the slow node of fastAndSlow, and shorter than a keep_alive.
const probeEnds = time.Minute

// fastAndSlow starts a node with the model loaded, and a slower one that nobody has measured.
func fastAndSlow(c *clustertest.Cluster, options ...clustertest.Option) (fast, slow *clustertest.Node) {
	labelled := func(s *clustertest.Setup) { s.Config.Node.Labels = map[string]string{"name": s.Config.Node.Name} }
	usual := []clustertest.Option{
		labelled, slots(1), loadsIn(5 * time.Second), tokenGap(50 * time.Millisecond),
		clustertest.Only("b", tokenGap(500*time.Millisecond)),
	}
	nodes := c.Start(2, append(usual, options...)...)
	c.Load("m", nodes[0])
	return nodes[0], nodes[1]
}

// askUntilProbed returns while the slow engine responds to a speed probe.
func askUntilProbed(t *testing.T, c *clustertest.Cluster, fast, slow *clustertest.Node) (asked int) {
	t.Helper()
	c.Await("a speed probe", func() bool {
		asked++
		servedBy(t, fast.Name, order(t, fast, fmt.Sprint(asked), 30).wait())
		return slow.Engine.Stats().PromptTokens > 0
	})
	return asked
}

// askEngine sends a request past the node, as the engine's owner does.
func askEngine(n *clustertest.Node, method, path, body string) string {
	w := httptest.NewRecorder()
	n.Engine.ServeHTTP(w, httptest.NewRequest(method, path, strings.NewReader(body)))
	return w.Body.String()
}

func hasLoadedModel(n *clustertest.Node) bool {
	return strings.Contains(askEngine(n, "GET", "/api/ps", ""), "expires_at")
}

func TestASpeedProbeIsListedButCountsAsNobodysUsage(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		fast, slow := fastAndSlow(c)
		counts := func() (usage, metric int) {
			for _, u := range decode[api.UsageList](t, fast.Ask("GET", "/api/v1/usage", "")).Usage {
				usage += int(u.Requests)
			}
			return usage, int(fast.Metric("ollamamax_prompts_total") + slow.Metric("ollamamax_peer_requests_total"))
		}
		usageBefore, metricBefore := counts()
		asked := askUntilProbed(t, c, fast, slow)
		listed := false
		for _, r := range requests(t, fast) {
			listed = listed || r.Caller == "speed probe" && r.Node == slow.Name
		}
		if !listed {
			t.Errorf("no speed probe among %+v", requests(t, fast))
		}
		time.Sleep(probeEnds)
		if usage, metric := counts(); usage-usageBefore != asked || metric-metricBefore != asked {
			t.Errorf("%d requests count as %d in the usage and %d in the metrics", asked, usage-usageBefore, metric-metricBefore)
		}
		time.Sleep(5 * time.Minute)
		if hasLoadedModel(slow) {
			t.Error("the slow node keeps the model")
		}
	})
}

func TestASpeedProbeGivesWayToAClientOfAnyNodeWhoKeepsTheModel(t *testing.T) {
	t.Parallel()
	for _, entry := range []string{"a", "b", "c"} {
		t.Run(entry, func(t *testing.T) {
			simulate(t, func(t *testing.T, c *clustertest.Cluster) {
				fast, slow := fastAndSlow(c)
				c.Start(1, clustertest.Models())
				askUntilProbed(t, c, fast, slow)
				time.Sleep(news)
				r := order(t, c.Node(entry), "client", 1, "X-Require-Label", "name=b").wait()
				servedBy(t, slow.Name, r)
				if r.Took > politeStop+time.Second {
					t.Errorf("the client has waited %v", r.Took)
				}
				time.Sleep(probeEnds)
				if !hasLoadedModel(slow) {
					t.Error("the client's model was unloaded")
				}
			})
		})
	}
}

func TestASpeedProbeLeavesAModelThatTheOwnerUses(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		fast, slow := fastAndSlow(c)
		askUntilProbed(t, c, fast, slow)
		askEngine(slow, "POST", "/api/generate", `{"model":"m","prompt":"mine"}`)
		time.Sleep(probeEnds)
		if !hasLoadedModel(slow) {
			t.Error("the owner's model was unloaded")
		}
	})
}

func TestASpeedProbeKeepsAClientsPin(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		fast, slow := fastAndSlow(c)
		expect(t, 200, slow.Ask("POST", "/api/generate", `{"model":"m","keep_alive":-1}`, "X-Require-Label", "name=b"))
		time.Sleep(6 * time.Minute)
		c.Load("m", fast)
		askUntilProbed(t, c, fast, slow)
		time.Sleep(6 * time.Minute)
		if !hasLoadedModel(slow) {
			t.Error("the pinned model was unloaded")
		}
	})
}

// gpuAt gives the node a GPU with that utilization.
func gpuAt(percent string) clustertest.Option {
	return func(s *clustertest.Setup) {
		smi := machinetest.Prints("GPU-1, A, 24576, 24000, "+percent+", 33\n", nil)
		s.Machine = machinetest.New("b", "linux", "amd64", 32).Disk(500).Install("nvidia-smi", smi).System()
	}
}

// holdsOneModel gives the engine two models, as with OLLAMA_MAX_LOADED_MODELS=1.
func holdsOneModel(s *clustertest.Setup) {
	s.Engine.Models = []enginetest.Model{{Name: "m", Size: 1 << 20}, {Name: "other", Size: 1 << 20}}
	s.Engine.MaxLoadedModels = 1
}

func TestASpeedProbeTakesOnlyWhatIsPlainlyFree(t *testing.T) {
	t.Parallel()
	loads := func(keepAlive string) func(*clustertest.Node) {
		return func(n *clustertest.Node) {
			askEngine(n, "POST", "/api/generate", `{"model":"other","keep_alive":`+keepAlive+`}`)
		}
	}
	onBattery := func(s *clustertest.Setup) {
		s.Machine = machinetest.New("b", "windows", "amd64", 32).Disk(500).Power(0, 1).System()
	}
	for name, row := range map[string]struct {
		setUp    clustertest.Option
		owner    func(*clustertest.Node)
		probed   bool
		explored bool // a client's request may go there, whose prompt is far shorter than a probe's
	}{
		"an idle GPU":        {setUp: gpuAt("3"), probed: true},
		"a busy GPU":         {setUp: gpuAt("97"), explored: true},
		"on battery":         {setUp: onBattery},
		"the owner's pin":    {owner: loads("-1")},
		"the owner's model":  {owner: loads(`"1h"`)},
		"loaded before boot": {owner: func(n *clustertest.Node) { loads("-1")(n); n.Restart() }},
		"a client's model": {owner: func(n *clustertest.Node) {
			n.Ask("POST", "/api/generate", `{"model":"other","keep_alive":"1h"}`, "X-Require-Label", "name=b")
		}},
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T, c *clustertest.Cluster) {
				options := []clustertest.Option{holdsOneModel}
				if row.setUp != nil {
					options = append(options, clustertest.Only("b", row.setUp))
				}
				fast, slow := fastAndSlow(c, options...)
				if row.owner != nil {
					row.owner(slow)
				}
				time.Sleep(time.Minute)
				for i := range 20 {
					if r := order(t, fast, fmt.Sprint(i), 30).wait(); !row.explored {
						servedBy(t, fast.Name, r)
					}
				}
				if probed := slow.Engine.Stats().PromptTokens > 100; probed != row.probed {
					t.Errorf("the slow node has got a probe: %t", probed)
				}
			})
		})
	}
}

func TestASpeedProbeIsNotSentIfItIsTurnedOffOrInDoubt(t *testing.T) {
	t.Parallel()
	off := func(s *clustertest.Setup) { s.Config.Schedule.BackgroundWork = false }
	for name, option := range map[string]clustertest.Option{
		"off on the entry node":    clustertest.Only("a", off),
		"off on the engine's node": clustertest.Only("b", off),
		"an unknown GPU":           clustertest.Only("b", gpuAt("[N/A]")),
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T, c *clustertest.Cluster) {
				fast, _ := fastAndSlow(c, option)
				time.Sleep(time.Minute)
				for i := range 20 {
					order(t, fast, fmt.Sprint(i), 30).wait()
				}
				if list := fast.Ask("GET", "/api/v1/requests?recent=true", "").Body; strings.Contains(list, "speed probe") {
					t.Errorf("a speed probe among %s", list)
				}
			})
		})
	}
}

// The entry node's View is too old to show the model.
func TestASpeedProbeIsRefusedIfTheOwnerHasJustLoadedAModel(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		fast, slow := fastAndSlow(c, holdsOneModel, loadsIn(0))
		servedBy(t, fast.Name, order(t, fast, "makes a probe due", 60).wait())
		askEngine(slow, "POST", "/api/generate", `{"model":"other","keep_alive":-1}`)
		servedBy(t, fast.Name, order(t, fast, "starts it", 60).wait())
		expectInMemory(t, slow, "other", true)
	})
}

func TestASpeedProbeEndsWithEitherNode(t *testing.T) {
	t.Parallel()
	for _, name := range []string{"a", "b"} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T, c *clustertest.Cluster) {
				fast, slow := fastAndSlow(c)
				askUntilProbed(t, c, fast, slow)
				c.Node(name).Stop()
				time.Sleep(politeStop)
				if stats := slow.Engine.Stats(); stats.Cancelled != 1 || stats.InFlight != 0 {
					t.Errorf("the probe was not cancelled: %+v", stats)
				}
			})
		})
	}
}

// Each entry node counts only its own responses, but it hears of the speeds that the others have measured.
func TestASlowResponseThroughOneNodeMakesAnotherProbe(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		slowGPU := func(s *clustertest.Setup) { s.Engine.TokenGap = 500 * time.Millisecond }
		nodes := c.Start(3, clustertest.Only("a", slowGPU))
		c.Load("m", nodes[0])

		var servers []string
		for _, entry := range nodes {
			r := expect(t, 200, order(t, entry, "through "+entry.Name, 50).wait())
			servers = append(servers, r.Header.Get("X-Ollamamax-Node"))
			time.Sleep(5 * time.Second)
		}
		if servers[0] != "a" || servers[2] == "a" {
			t.Errorf("the responses came from %v, want the slow node first, and a fast one last", servers)
		}
	})
}

func TestASpeedProbesModelDoesNotLimitTheWindowOfAnother(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		nodes := c.Start(2, onGPU(12), loadsIn(5*time.Second), tokenGap(50*time.Millisecond))
		used, probed := nodes[0], nodes[1]
		c.Load("other", used)
		c.Await("a speed probe", func() bool {
			expect(t, 200, used.Ask("POST", "/api/generate", `{"model":"other","prompt":"a title"}`))
			return hasLoadedModel(probed)
		})
		time.Sleep(10 * time.Second)

		used.Stop()
		expectReadWhole(t, probed, 30_000)
	})
}
