package storm_test

import (
	"slices"
	"testing"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/clustertest"
)

func TestASeedFixesTheIdentitiesOfItsNodes(t *testing.T) {
	identities := func(seed uint64) (ids []cluster.NodeID) {
		clustertest.Run(t, func(t *testing.T, c *clustertest.Cluster) {
			s := &storm{t: t, cluster: c, plan: drawPlan(seed)}
			s.startCluster()
			for _, m := range s.inCluster() {
				ids = append(ids, m.ID())
			}
		})
		return ids
	}

	first := identities(2)
	if again := identities(2); !slices.Equal(again, first) {
		t.Errorf("the replay got the nodes %v, want %v", again, first)
	}
	if other := identities(3); slices.Contains(other, first[0]) {
		t.Errorf("another seed got the nodes %v, want others than %v", other, first)
	}
}
