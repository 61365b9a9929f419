package placement

import (
	"cmp"
	"slices"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// A model should have a replica on a node that stays on, so that it can be used while the others are off. That is the last of the desired
// replicas if it is still to be made (lastReplica), and else an extra one (addNightReplica). No plan removes it (coversNights).

const whyNights = "no other node with the model is always on"

// lastReplica returns the node for the last of the desired replicas: one that stays on if all chosen ones are intermittent, and else best.
// It never gives up a replica that exists or is on its way, a node that somebody has named, or the best GPU.
func lastReplica(best *candidate, chosen, able []*candidate) *candidate {
	isSettled := best.required || best.holding <= fetchesModel
	if isSettled || len(chosen) == 0 || slices.ContainsFunc(chosen, isSteady) {
		return best
	}
	alike := slices.DeleteFunc(slices.Clone(able), func(c *candidate) bool { return c.holding != best.holding })
	steady := bestForNights(alike)
	if steady == nil {
		return best
	}
	isBestGPU := !slices.ContainsFunc(chosen, func(c *candidate) bool { return c.rating.compareGPU(best.rating) >= 0 })
	if isBestGPU && best.rating.speed > steady.rating.speed {
		return best
	}
	return steady
}

// addNightReplica plans an extra replica on a node that stays on, if only intermittent nodes have the desired ones. If that node is
// at least as fast as one of them, a later plan removes the other replica as a surplus.
func (p *planner) addNightReplica(key string, w cluster.Desired) {
	replicas := p.in.View.Replicas(key)
	isCovered := slices.ContainsFunc(replicas, func(r cluster.Replica) bool { return !r.Node.Intermittent })
	isUsersChoice := w.Replicas < 2 || len(w.Nodes) > 0
	if isCovered || isUsersChoice || len(replicas) < minReplicas(w) || !p.mayCopyNow(key, w) {
		return
	}
	var takers []*candidate
	for _, c := range p.candidates(key, w) {
		if isSteady(c) && c.node.Deletion(key).Kind != "" {
			return // a user has removed such a replica
		}
		since := c.node.CoversNightsSince
		isNewer := func(r cluster.Replica) bool { return r.Model.ModifiedAt.After(since) }
		if !since.IsZero() && slices.ContainsFunc(replicas, isNewer) && p.isFree(c) {
			takers = append(takers, c)
		}
	}
	if best := bestForNights(takers); best != nil {
		p.addAction(Action{Kind: Fetch, Node: best.node.ID, Name: w.Name, Digest: w.Digest, Why: whyNights})
	}
}

// bestForNights returns the best of the nodes that stay on and can run the model; nil if there is none. A new node counts as one
// that stays on until it has been absent, so those that are known to stay on come first.
func bestForNights(able []*candidate) *candidate {
	steady := slices.DeleteFunc(slices.Clone(able), func(c *candidate) bool {
		return !isSteady(c) || !c.available || c.unplugged || !c.rating.fits
	})
	if len(steady) == 0 {
		return nil
	}
	var rank ranking
	return slices.MinFunc(steady, func(a, b *candidate) int {
		return cmp.Or(trueFirst(a.node.StaysOn, b.node.StaysOn), rank.compare(a, b))
	})
}

// coversNights reports whether a replica on a node that stays on stands in for a chosen node that does not.
// It would be copied again in each long absence or failure.
func coversNights(c *candidate, chosen, all []*candidate) bool {
	steady := slices.DeleteFunc(slices.Clone(all), func(c *candidate) bool {
		return c.holding != holdsModel || c.excluded || !isSteady(c)
	})
	goes := func(c *candidate) bool { return !isSteady(c) }
	return slices.Contains(steady, c) && len(steady) <= len(chosen) && slices.ContainsFunc(chosen, goes)
}

func isSteady(c *candidate) bool { return !c.node.Intermittent }
