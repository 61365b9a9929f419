package scenarios

import (
	"fmt"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/clustertest"
)

// probeEnds is longer than a speed probe on the slow node of fastAndSlow, and shorter than a keep_alive.
const probeEnds = time.Minute

// fastAndSlow starts a node with the model loaded, and a slower one that nobody has measured.
func fastAndSlow(c *clustertest.Cluster) (fast, slow *clustertest.Node) {
	labelled := func(s *clustertest.Setup) { s.Config.Node.Labels = map[string]string{"name": s.Config.Node.Name} }
	nodes := c.Start(2, labelled, slots(1), loadsIn(5*time.Second), tokenGap(50*time.Millisecond),
		clustertest.Only("b", tokenGap(500*time.Millisecond)))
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

func TestASpeedProbeIsListedCountsForNobodyAndUnloadsItsModel(t *testing.T) {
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

func TestASpeedProbeKeepsAPin(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		fast, slow := fastAndSlow(c)
		askEngine(slow, "POST", "/api/generate", `{"model":"m","keep_alive":-1}`)
		time.Sleep(6 * time.Minute)
		c.Load("m", fast)
		askUntilProbed(t, c, fast, slow)
		time.Sleep(6 * time.Minute)
		if !hasLoadedModel(slow) {
			t.Error("the pinned model was unloaded")
		}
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
