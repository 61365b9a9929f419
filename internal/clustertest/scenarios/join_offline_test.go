package scenarios

import (
	"strings"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/clustertest"
	"github.com/ollamamax/ollamamax/internal/netx/memnet"
)

// startWithOneOff starts three nodes, and switches off the only one that has the model "rare".
func startWithOneOff(c *clustertest.Cluster) []*clustertest.Node {
	nodes := c.Start(3, clustertest.Only("c", clustertest.Models("rare")))
	time.Sleep(news)
	nodes[2].PowerOff()
	time.Sleep(time.Minute)
	return nodes
}

func TestANewNodeLearnsTheModelsOfANodeThatIsOff(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		nodes := startWithOneOff(c)
		newcomer := c.Add()
		expect(t, 503, newcomer.Generate("rare", "x"))
		time.Sleep(200 * time.Millisecond)

		check := func(when string) {
			t.Helper()
			if r := newcomer.Generate("rare", "x"); r.Status != 503 || !strings.Contains(r.Body, " on c") {
				t.Errorf("%s: got %v, want a 503 that names the model's node", when, r)
			}
			if r := newcomer.Ask("POST", "/api/show", `{"model":"unknown"}`); r.Status != 404 {
				t.Errorf("%s: got %v for an unknown model, want 404", when, r)
			}
		}
		check("after the join")

		time.Sleep(news)
		nodes[0].PowerOff()
		nodes[1].PowerOff()
		newcomer.Restart()
		time.Sleep(time.Minute)
		check("after a restart without peers")
	})
}

func TestANodeWhosePeersDoNotReplySays503OnlyBriefly(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		nodes := c.Start(3)
		absent := c.Add()
		c.AwaitSettled()

		// The node misses the whole life of another one, and is cut off as soon as it has heard of it.
		absent.Stop()
		brief := c.Add(clustertest.Models("rare"))
		c.AwaitSettled()
		briefID := brief.ID()
		brief.PowerOff()
		time.Sleep(time.Minute)
		for _, n := range nodes {
			c.Net.SetLink(absent.Host, n.Host, memnet.Link{Latency: 30 * time.Millisecond})
		}
		absent.Start()
		expect(t, 200, absent.Generate("m", "x"))
		c.Await("the news of the other node", func() bool { return absent.View().Node(briefID) != nil })
		absent.Isolate()

		show := func(model string) clustertest.Response {
			return absent.Ask("POST", "/api/show", `{"model":"`+model+`"}`)
		}
		if r := show("rare"); r.Status != 503 {
			t.Errorf("got %v before any peer has replied, want 503", r)
		}
		time.Sleep(6 * time.Second)
		expect(t, 404, show("unknown"))

		absent.Rejoin()
		c.AwaitWithin(time.Minute, "the late replies", func() bool { return show("rare").Status != 404 })
	})
}
