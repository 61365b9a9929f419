package scenarios

import (
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/clustertest"
	"github.com/ollamamax/ollamamax/internal/engine/enginetest"
)

// The request has left the scheduler's queue, so only a hedge can bring it to the node that has not loaded the model.
func TestARequestBehindALongResponseMovesToAnIdleNode(t *testing.T) {
	t.Parallel()
	const patience = time.Minute
	for name, version := range map[string]string{
		"in a slot that the gauges disprove": enginetest.NewestVersion,
		"as a trial for a second slot":       enginetest.PreviousVersion,
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T, c *clustertest.Cluster) {
				tenMinutes := func(s *clustertest.Setup) {
					s.Engine.Length = 600
					s.Engine.Version = version
				}
				nodes := c.Start(2, onGPU(12), queuesInside, tenMinutes, tokenGap(time.Second), weighted(map[string]float64{"b": 1e9}))
				idle := nodes[0]
				busy := nodes[1]
				c.Load("m", busy)

				long := order(t, idle, "ten-minutes", 600)
				c.Await("the long request has its slot", func() bool { return busy.Engine.Stats().InFlight == 1 })

				got := idle.Ask("POST", "/api/generate", `{"model":"m","prompt":"x","options":{"num_predict":2}}`)
				if got.Status != 200 || got.Node != idle.Name || got.Took > patience {
					t.Errorf("got status %d from %s after %v, want 200 from %s within %v", got.Status, got.Node, got.Took, idle.Name, patience)
				}
				servedBy(t, busy.Name, long.wait())
			})
		})
	}
}
