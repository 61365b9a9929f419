package main

import (
	"regexp"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/clustertest"
)

// simulateOwners starts the leader a, which has the model m, and the node b, which does not.
func simulateOwners(t *testing.T, test func(t *testing.T, c manualCluster)) {
	simulate(t, func(t *testing.T, simulated *clustertest.Cluster) {
		c := manualCluster{Cluster: simulated, t: t}
		c.publish("m", 1)
		nodes := c.Start(2, c.withStore)
		c.a, c.b = nodes[0], nodes[1]
		command(t, c.a, "pull m --nodes a", 0)
		test(t, c)
	})
}

func TestOnlyItsOwnerSetsAndLiftsANodesManualModels(t *testing.T) {
	simulateOwners(t, func(t *testing.T, c manualCluster) {
		command(t, c.b, "config set models.manual true", 0, "set models.manual for this node")
		key := regexp.MustCompile(`omx_\S+`).FindString(command(t, c.a, "key create boss --role admin", 0))
		time.Sleep(news)
		command(t, c.b, "config set models.manual false --token "+key, 1, "only the owner of this machine")
		command(t, c.b, "config unset models.manual --token "+key, 1, "only the owner of this machine")
		command(t, c.a, "config set models.manual false --node b", 1, "on that machine")
		command(t, c.a, "config set models.manual false", 0)

		c.b.Restart()
		c.AwaitSettled()
		command(t, c.a, "place m --also b", 1, "b: has models.manual")
		command(t, c.b, "config show", 0, "manual: true # owner")

		command(t, c.b, "config unset models.manual --node b", 0)
		c.Await("a knows", func() bool { return !c.a.View().Node(c.b.ID()).ManualModels })
		command(t, c.a, "place m --also b", 0)
		c.Await("b has the model", func() bool { return len(c.a.View().Holders("m:latest")) == 2 })
	})
}

func TestTheLeaderPlansWithEachNodesOwnDiskReserve(t *testing.T) {
	simulateOwners(t, func(t *testing.T, c manualCluster) {
		command(t, c.b, "config set models.disk_reserve_bytes 900TB", 0)
		time.Sleep(news)
		newTranscript(t).run(c.a, "place m --also b", 1)

		command(t, c.b, "config unset models.disk_reserve_bytes", 0)
		command(t, c.a, "config set models.disk_reserve_bytes 900TB", 0)
		time.Sleep(news)
		command(t, c.a, "place m --also b", 0)
		c.Await("b has the model", func() bool { return len(c.a.View().Holders("m:latest")) == 2 })
	})
}

func TestRemovingAnUnknownUserSaysOnlyThat(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		tr := newTranscript(t)
		for _, n := range c.Start(2) {
			tr.run(n, "user remove eve", 1)
		}
	})
}
