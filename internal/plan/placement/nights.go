package placement

import (
	"cmp"
	"slices"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// A node is intermittent if it comes and goes, like a laptop or a PC that is off at night. A model should have a replica on a node that
// stays on, so that it can be used while the others are off. If the last of the desired replicas is still to be made, it goes to such
// a node (lastReplica). Otherwise the model gets an extra one (addNightReplica), which no plan removes (coversNights).

const whyNights = "no other node with the model is always on"

// lastReplica returns the node for the last of the desired replicas. That is best, the highest ranked of the eligible nodes, unless all
// chosen nodes are intermittent and one that stays on can take its place.
func lastReplica(best *candidate, chosen, eligible []*candidate) *candidate {
	// A node that somebody has named keeps its place, and so does a replica that exists or is on its way.
	isSettled := best.required || best.holding == holdsModel || best.holding == fetchesModel
	if isSettled || len(chosen) == 0 || slices.ContainsFunc(chosen, isAlwaysOn) {
		return best
	}

	// Only a node that has as much of the model as best can take its place.
	alike := slices.DeleteFunc(slices.Clone(eligible), func(c *candidate) bool { return c.holding != best.holding })
	alwaysOn := bestForNights(alike)
	if alwaysOn == nil {
		return best
	}

	// The best GPU is not given up for a slower node.
	isBestGPU := !slices.ContainsFunc(chosen, func(c *candidate) bool { return c.rating.compareGPU(best.rating) >= 0 })
	if isBestGPU && best.rating.speed > alwaysOn.rating.speed {
		return best
	}
	return alwaysOn
}

// addNightReplica plans an extra replica on a node that stays on, if only intermittent nodes have the desired ones. If that node is
// at least as fast as one of them, a later plan removes the other replica as a surplus.
func (p *planner) addNightReplica(model string, desired cluster.Desired) {
	replicas := p.in.View.Replicas(model)
	isCovered := slices.ContainsFunc(replicas, func(r cluster.Replica) bool { return !r.Node.Intermittent })
	isUsersChoice := desired.Replicas < 2 || len(desired.Nodes) > 0
	if isCovered || isUsersChoice {
		return
	}
	if len(replicas) < minReplicas(desired) || !p.mayCopyNow(model, desired) {
		return
	}

	var recipients []*candidate
	for _, c := range p.candidates(model, desired) {
		// If a user has removed the model from a node that stays on, the extra replica is not made again.
		if isAlwaysOn(c) && c.node.Deletion(model).Kind != "" {
			return
		}

		// Only models with a replica that is newer than CoversNightsSince qualify, so that an upgrade alone copies nothing.
		since := c.node.CoversNightsSince
		isNewer := func(r cluster.Replica) bool { return r.Model.ModifiedAt.After(since) }
		if !since.IsZero() && slices.ContainsFunc(replicas, isNewer) && p.canTakeNewReplica(c) {
			recipients = append(recipients, c)
		}
	}

	if best := bestForNights(recipients); best != nil {
		p.addAction(Action{Kind: Fetch, Node: best.node.ID, Name: desired.Name, Digest: desired.Digest, Why: whyNights})
	}
}

// bestForNights returns the best of the nodes that stay on and can run the model, or nil if there is none. A new node counts as one
// that stays on until it has been absent, so those that are known to stay on come first.
func bestForNights(eligible []*candidate) *candidate {
	var alwaysOn []*candidate
	for _, c := range eligible {
		canRunIt := c.available && !c.unplugged && c.rating.fits
		if isAlwaysOn(c) && canRunIt {
			alwaysOn = append(alwaysOn, c)
		}
	}
	if len(alwaysOn) == 0 {
		return nil
	}

	var rank ranking
	return slices.MinFunc(alwaysOn, func(a, b *candidate) int {
		return cmp.Or(trueFirst(a.node.StaysOn, b.node.StaysOn), rank.compare(a, b))
	})
}

// coversNights reports whether a replica on a node that stays on stands in for a chosen node that does not.
// Such a replica is kept, because it would otherwise be copied again in each long absence or failure.
func coversNights(c *candidate, chosen, all []*candidate) bool {
	var alwaysOnHolders []*candidate
	for _, other := range all {
		if other.holding == holdsModel && !other.excluded && isAlwaysOn(other) {
			alwaysOnHolders = append(alwaysOnHolders, other)
		}
	}

	chosenMayBeOff := slices.ContainsFunc(chosen, func(other *candidate) bool { return other.node.Intermittent })
	areTooMany := len(alwaysOnHolders) > len(chosen)
	return slices.Contains(alwaysOnHolders, c) && chosenMayBeOff && !areTooMany
}

func isAlwaysOn(c *candidate) bool { return !c.node.Intermittent }
