package scenarios

import (
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/clustertest"
)

func paging(s *clustertest.Setup) { s.Engine.GPU.Pages = true }

func TestAWindowThatTheDriverPagesIsGivenUp(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		n := c.Start(1, onGPU(12), paging)[0]
		n.Engine.TakeVRAM(3584 << 20)
		expectReadWhole(t, n, 100)
		expectReadWhole(t, n, 36000)

		self := n.View().SelfNode()
		if l := self.Loaded[0]; l.Fit != cluster.Spilled || !l.Paged {
			t.Errorf("got %+v, want a paged model", l)
		}

		time.Sleep(2 * time.Minute)
		expectReadWhole(t, n, 100)
		if l := n.View().SelfNode().Loaded[0]; l.Fit != cluster.Fitted {
			t.Errorf("after a short prompt: got %+v, want a fit; loads: %v", l, windowsOf(n))
		}
	})
}
