package scenarios

import (
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/clustertest"
)

// A UPS shuts down three servers one after another, the leader last, and that one does not boot again.
func TestTwoOfThreeServersHaveAQuorumAfterAShutdown(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		nodes := startServers(c, 3)
		stopApart(10*time.Second, []*clustertest.Node{nodes[2], nodes[1], nodes[0]})
		nodes[1].Start()
		nodes[2].Start()
		time.Sleep(time.Minute)
		if !nodes[1].View().Quorum {
			t.Error("no quorum")
		}
	})
}
