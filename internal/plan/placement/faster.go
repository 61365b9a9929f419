package placement

import (
	"slices"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

const whyFaster = "the model is in use, and runs much faster on this node"

// Repairs reports whether the action fetches a replica that is missing, and does not just put one on a better node.
func (a Action) Repairs() bool { return a.Kind == Fetch && a.Why != whyFaster && a.Why != whyNights }

// followHardware plans to copy a model in use to a much faster node. A later plan removes the slowest replica as a surplus.
func (p *planner) followHardware(key string, w cluster.Desired) {
	if w.Pin || w.Split || !p.inUse(key) || !p.mayCopyNow(key, w) {
		return
	}
	all := p.candidates(key, w)
	holders := slices.DeleteFunc(slices.Clone(all), func(c *candidate) bool { return c.holding != holdsModel || c.refusal != "" })
	wasDeleted := func(c *candidate) bool {
		return c.node.Deletion(key).Kind == cluster.ByOwner && p.muchFaster(c.node, holders, w.Digest)
	}
	if slices.ContainsFunc(all, wasDeleted) {
		return // a replica on another fast node would replace the replica that an owner has deleted
	}
	faster := slices.DeleteFunc(all, func(c *candidate) bool {
		mayHaveDeleted := c.node.Deletion(key).Kind != "" || c.node.PresenceFrom == "" // 0.4.0 reports neither
		return !p.isFree(c) || mayHaveDeleted || !p.muchFaster(c.node, holders, w.Digest)
	})
	if len(faster) == 0 || len(holders) == 0 {
		return
	}
	best := slices.MinFunc(faster, new(ranking).compare)

	// The new replica must not be the surplus itself, also when all holders are back.
	best.holding = holdsModel
	best.score = p.keepScore(&cluster.Replica{Target: best.node.Main(), Model: cluster.Model{Digest: w.Digest, Placed: true}})
	for _, c := range holders {
		c.available = true
	}
	if slices.Contains(pick(append(holders, best), w), best) {
		p.addAction(Action{Kind: Fetch, Node: best.node.ID, Name: w.Name, Digest: w.Digest, Why: whyFaster})
	}
}

// mayCopyNow reports whether a replication that is not a repair can begin: nothing else happens to the model, and a node can send it.
func (p *planner) mayCopyNow(key string, w cluster.Desired) bool {
	sources, _ := p.sources(w.Digest)
	if len(sources) == 1 && p.isBusySource(sources[0], w.Digest) {
		return false
	}
	return len(sources) > 0 && !p.changing[key]
}

// isFree reports whether the node has nothing under the model's name, and can fetch the model now.
func (p *planner) isFree(c *candidate) bool {
	return c.refusal == "" && c.available && c.replica == nil && p.node(c.node.ID).fetches < maxFetches
}

func (p *planner) inUse(key string) bool {
	return slices.ContainsFunc(p.in.View.Replicas(key), func(r cluster.Replica) bool {
		return r.Loaded != nil && r.Node.Condition != cluster.Dead
	})
}

// muchFaster reports whether the whole model fits on the node's accelerator, and less than half of it on that of each other node.
func (p *planner) muchFaster(n *cluster.Node, others []*candidate, digest string) bool {
	need := p.memoryNeeded(digest)
	share, _ := n.FastShare(need)
	return share == 1 && !slices.ContainsFunc(others, func(c *candidate) bool {
		share, known := c.node.FastShare(need)
		return !known || share >= 0.5
	})
}
