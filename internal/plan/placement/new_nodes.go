package placement

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// newFor is how long a node counts as new. After that, its owner is assumed to want it as it is.
const newFor = 7 * 24 * time.Hour

// MissingOnNewNodes returns, by canonical name, the models that a user should consider copying to nodes that have joined lately, and
// those nodes. Such a model is on an earlier member, would run on its GPU about as well as anywhere, and is not going to be
// copied there by a plan. All models of a node fit on its disk together. It needs View, State and Now in the Input.
func MissingOnNewNodes(cfg Config, in Input) map[string][]*cluster.Node {
	isNewGPU := func(n *cluster.Node) bool {
		return n.Accelerated() && in.Now.Sub(in.State.Members[n.ID].JoinedAt) < newFor
	}
	if !slices.ContainsFunc(in.View.Nodes, isNewGPU) {
		return nil
	}

	p := newPlanner(cfg, in)
	missing := map[string][]*cluster.Node{}
	for _, key := range modelsByLastUse(in.View) {
		w, canCopy := p.placementToCopy(key)
		if !canCopy {
			continue
		}

		chosen, all := p.choose(key, w)
		holders := holdersAmong(all)
		for _, c := range all {
			if isNewGPU(c.node) && p.isWorthCopying(c, holders, w) && !p.getsItAnyway(c, chosen, key) {
				missing[key] = append(missing[key], c.node)
				p.countBytes(Action{Kind: Fetch, Node: c.node.ID, Name: w.Name, Digest: w.Digest})
			}
		}
	}
	return missing
}

// modelsByLastUse returns the canonical names of the models, the most recently used first.
func modelsByLastUse(v *cluster.View) []string {
	lastUse := map[string]time.Time{}
	for _, n := range v.Nodes {
		for _, m := range n.Models {
			key := cluster.CanonicalModel(m.Name)
			if at := n.LastUse(key); !at.Before(lastUse[key]) {
				lastUse[key] = at
			}
		}
	}
	return slices.SortedFunc(maps.Keys(lastUse), func(a, b string) int {
		return cmp.Or(lastUse[b].Compare(lastUse[a]), cmp.Compare(a, b))
	})
}

// placementToCopy returns a model's placement, or an unrestricted one for a machine's own model, and whether it can be copied now.
func (p *planner) placementToCopy(key string) (w cluster.Desired, canCopy bool) {
	replicas := p.in.View.Replicas(key)
	if len(replicas) == 0 || cluster.CloudModel(key) {
		return w, false
	}

	w, isPlaced := p.in.State.DesiredModel(key)
	if !isPlaced {
		w = cluster.Desired{Name: key, Digest: replicas[0].Model.Digest}
	}

	// Only a user can say which of several models with one name is meant.
	isAmbiguous := !isPlaced && slices.ContainsFunc(replicas, func(r cluster.Replica) bool { return !r.Is(w.Digest) })
	sources, _ := p.sources(w.Digest)
	return w, len(sources) > 0 && !isAmbiguous && !w.Split
}

// isWorthCopying reports whether a new node can take a model of an earlier member, and would then get requests for it.
func (p *planner) isWorthCopying(c *candidate, holders []*candidate, w cluster.Desired) bool {
	lacksIt := c.replica == nil && c.holding != fetchesModel
	canTake := c.refusal == "" && c.available && !c.node.OnBattery
	wasDeleted := c.node.Deletion(cluster.CanonicalModel(w.Name)).Kind != ""
	if !lacksIt || !canTake || wasDeleted {
		return false
	}

	members := p.in.State.Members
	newcomer := members[c.node.ID]
	hadItBefore := func(holder *candidate) bool {
		// For a replica that was placed after the join, the new node has been considered already.
		m := holder.replica.Model
		wasPlacedLater := m.Placed && m.ModifiedAt.After(newcomer.JoinedAt)
		return members[holder.node.ID].Serial < newcomer.Serial && !wasPlacedLater
	}
	isBetter := func(holder *candidate) bool {
		return holder.rating.speed > c.rating.speed || p.advantage(holder.node, []*candidate{c}, w.Digest) > noAdvantage
	}
	return slices.ContainsFunc(holders, hadItBefore) && !slices.ContainsFunc(holders, isBetter)
}

// getsItAnyway reports whether a plan is going to copy the model to the node.
func (p *planner) getsItAnyway(c *candidate, chosen []*candidate, key string) bool {
	w, isPlaced := p.in.State.DesiredModel(key)
	if !isPlaced {
		return false
	}
	return slices.Contains(p.withoutDeleted(key, w, chosen), c) || p.betterNode(key, w) == c.node
}
