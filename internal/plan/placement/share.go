package placement

import (
	"fmt"
	"slices"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// A machine's disk is its owner's. So a replica that nobody has asked for goes to a node only if all managed replicas there then take at
// most a quarter of the space that would be free without them. This limits new replicas, and never removes one.
const shareDivisor = 4

// defaultReplicas is the most that a model gets unless a user has asked for more.
const defaultReplicas = 2

// shareRefusal says why a node's managed replicas would take too much of its disk with size more bytes, or returns "". A disk of unknown
// size passes, and so does a node behind a shared address, which is there for the cluster's models.
func (p *planner) shareRefusal(n *cluster.Node, size int64) string {
	work := p.node(n.ID)
	free := n.LeastDiskFree()
	space := addSizes(free, work.managed)
	taken := addSizes(addSizes(work.managed, work.toEngine), size)
	if free == 0 || n.SharedAddress || taken <= space/shareDivisor {
		return ""
	}
	return "the copies would take more than a quarter of its " + cluster.FormatSize(space) + " of free disk space"
}

// managedBytes returns the disk space of a node's managed replicas. Weights count once, and not at all if an original has them too.
func managedBytes(n *cluster.Node) (total int64) {
	counted := map[string]bool{}
	for _, m := range n.Models {
		counted[m.Blob] = counted[m.Blob] || !m.Placed
	}

	for _, m := range n.Models {
		if !m.Placed {
			continue
		}
		size := m.Size
		if counted[m.Blob] {
			size -= m.Shared
		}
		counted[m.Blob] = true
		total = addSizes(total, max(size, 0))
	}
	return total
}

// spareDisks refuses the nodes that get the model only on request, unless a user has given the number of replicas. The best node is
// exempt: it has the model, or gets its first replica.
func spareDisks(all []*candidate, desired cluster.Desired) {
	eligible := eligibleAmong(all)
	if isCounted(desired) || len(eligible) == 0 {
		return
	}

	var rank ranking
	best := slices.MinFunc(eligible, rank.compare)
	for _, c := range eligible {
		if c != best {
			c.refusal = c.onRequest
		}
	}
}

// isCounted reports whether a user has given the number of a model's replicas.
func isCounted(desired cluster.Desired) bool {
	return desired.Counted || desired.Replicas == cluster.EveryNode || desired.Replicas > defaultReplicas
}

// canHoldOnRequest reports whether the node would get the model if a user asked for that.
func (c *candidate) canHoldOnRequest() bool { return c.refusal == "" || c.refusal == c.onRequest }

// shareWarnings says that a model gets no second replica, if it would get one on request.
func (p *planner) shareWarnings(desired cluster.Desired) []string {
	chosen, all := p.choose(cluster.CanonicalModel(desired.Name), desired)
	spared := slices.DeleteFunc(all, func(c *candidate) bool { return c.refusal == "" || !c.canHoldOnRequest() })
	if len(chosen) >= minReplicas(desired) || len(spared) == 0 {
		return nil
	}
	return []string{fmt.Sprintf("%s gets no second replica (%s): to get one anyway, run `ollamamax place %[1]s --replicas 2`",
		desired.Name, refusalsText(spared))}
}
