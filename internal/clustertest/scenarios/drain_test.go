package scenarios

import (
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/clustertest"
	"github.com/ollamamax/ollamamax/internal/clustertest/clienttest"
	"github.com/ollamamax/ollamamax/internal/engine/enginetest"
)

func drainGrace(grace time.Duration) clustertest.Option {
	return func(s *clustertest.Setup) { s.Config.Gateway.Resume.DrainGrace = grace }
}

func TestStreamsOfADrainedNodeAreResumedElsewhere(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		const grace = time.Second
		nodes := c.Start(3, teller, drainGrace(grace), weighted(map[string]float64{"a": 1e-9, "c": 1e-9})) // b is asked first
		a, b := nodes[0], nodes[1]
		c.Load("m", nodes...)
		all := []*streams{begin(t, a, clienttest.Mixed(12, "m", 80)), begin(t, b, clienttest.Mixed(12, "m", 80))}
		// The grace begins on each node when it hears of the drain. The command returns only when the last one has.
		beforeTheEnd := make(chan enginetest.Stats, 1)
		time.AfterFunc(grace-tokenTime, func() { beforeTheEnd <- b.Engine.Stats() })
		expect(t, 200, nodes[2].Ask("POST", "/api/v1/nodes/b/drain", ""))
		if left := (<-beforeTheEnd).InFlight; left != 24 {
			t.Errorf("before the end of the grace, b has only %d streams", left)
		}
		c.AwaitWithin(news, "b is drained while its streams go on", func() bool {
			return a.Sees("b").State == cluster.Drained && b.Sees("b").State == cluster.Drained && b.Engine.Stats().InFlight == 0
		})
		for _, s := range all {
			listed := requests(t, s.entry)
			for _, p := range s.prompts {
				if r := listed[p.ID]; r.Node == "b" || r.Resumes != 1 || r.Broke != "drained" {
					t.Errorf("listed at %s: %+v", s.entry.Name, r)
				}
			}
		}
		for _, s := range all {
			s.check(t, resumePause)
			if left := resumes(t, s.entry, "drained"); left != len(s.prompts) {
				t.Errorf("%d streams of %s were on b, and %d have left", len(s.prompts), s.entry.Name, left)
			}
		}
	})
}

func TestADrainedNodeWithoutOthersLosesNothing(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		n := c.Start(1, teller, drainGrace(0))[0]
		c.Load("m", n)
		s := begin(t, n, clienttest.Mixed(12, "m", 50))
		expect(t, 200, n.Ask("POST", "/api/v1/nodes/a/drain", ""))
		s.check(t, tokenTime+atOnce)
		c.AwaitWithin(news, "it is drained", func() bool { return n.Sees("a").State == cluster.Drained })
		if count := n.Metric("ollamamax_resumes_total"); count != 0 {
			t.Errorf("%v resumes are counted", count)
		}
	})
}
