package scenarios

import (
	"fmt"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/clustertest"
	"github.com/ollamamax/ollamamax/internal/netx/memnet"
)

// With another voter down, the leader needs the removed node's vote until it has become the only voter.
func TestARemovedNodeCanBeSwitchedOffRightAway(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		c.Start(3)
		leader, followers := c.Leader(), c.Followers()
		followers[0].Kill()
		time.Sleep(3 * time.Second)
		if _, err := leader.API().Do(t.Context(), "DELETE", "/api/v1/nodes/"+followers[1].Name, nil); err != nil {
			t.Fatal(err)
		}
		followers[1].PowerOff()
		time.Sleep(10 * time.Second)
		if v := leader.View(); !v.Quorum {
			t.Errorf("the cluster has lost its quorum, with %d voters", v.Voters)
		}
	})
}

// The other nodes refuse a removed node before it has heard of its removal. Its clients must get an error that they retry.
func TestARemovedNodeDoesNotPassOnItsPeersRefusal(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		c.Net.SetDefaultLink(memnet.Link{Latency: 50 * time.Millisecond})
		nodes := c.Start(2, slots(32))
		leader, removed := nodes[0], nodes[1]
		removed.StopEngine()
		c.Await("the loss of the engine", func() bool { return !removed.View().SelfNode().Serves() })
		time.AfterFunc(time.Second, func() {
			if _, err := leader.API().Do(t.Context(), "DELETE", "/api/v1/nodes/"+removed.Name, nil); err != nil {
				t.Error(err)
			}
		})
		var all []pending
		for i := range 70 {
			all = append(all, order(t, removed, fmt.Sprint(i), 1))
			time.Sleep(20 * time.Millisecond)
		}
		for _, request := range all {
			if r := request.wait(); r.Status != 200 && r.Status < 500 {
				t.Errorf("status %d: %s", r.Status, r.Body)
			}
		}
	})
}

func TestARequestThatWaitsWhileItsEntryNodeIsRemovedGetsNo404(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		nodes := c.Start(3, clustertest.Only("b", clustertest.Models("rare"), slots(1), tokenGap(time.Second)))
		entry := nodes[2]
		go nodes[1].Ask("POST", "/api/generate", `{"model":"rare","prompt":"x","options":{"num_predict":20}}`)
		time.Sleep(news)

		waiting := make(chan clustertest.Response, 1)
		go func() { waiting <- entry.Generate("rare", "x") }()
		time.Sleep(time.Second)
		expect(t, 204, nodes[0].Ask("DELETE", "/api/v1/nodes/c", ""))
		expect(t, 503, <-waiting)
		expect(t, 404, entry.Generate("rare", "x"))
	})
}
