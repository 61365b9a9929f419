package workloads

import (
	"testing"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/testenv"
)

// rotate sends each session's requests through all entry nodes in turn, as round-robin DNS or a Kubernetes service does.
func (d *draw) rotate() *draw {
	for _, s := range d.sessions {
		for i, q := range s.requests {
			q.gateway = i % len(d.machines)
		}
	}
	return d
}

func TestOneUserLosesNothingByChangingTheEntryNode(t *testing.T) {
	testenv.Tier(t, "long")
	d := fixedDraw(1, gpus(1, 2, 3)).add(clients{count: 1, requests: 200, pause: 0.05}).rotate()
	alone := *d
	alone.machines = d.machines[:1]
	inEachFormat(t, "an agent", d, func(t *testing.T) {
		wantRatio(t, playSchedulers(t, d).mean, leastConnections(t, &alone), 1.02)
	})
}

func TestAnEntryNodeAppliesSpeedsFromOthersToAnotherModel(t *testing.T) {
	d := fixedDraw(2, gpus(8, 1, 8)).add(clients{count: 3, requests: 5}).add(clients{count: 1, requests: 1, model: 1, begin: 900})
	d.sessions[3].requests[0].gateway = 2
	playTapped(t, d, func(s *schedulers) {
		s.tap = func(r *cluster.Claim, lease *cluster.Lease) {
			if r.Model == d.models[1].name && lease.Node.Name != "1" {
				t.Errorf("the second model went to node %s, which is known to be slow", lease.Node.Name)
			}
		}
	})
}
