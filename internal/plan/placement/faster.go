package placement

import (
	"cmp"
	"slices"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// A model in use gets a replica on a clearly better GPU (followHardware), and no plan removes that replica (hasBestGPU). Both compare
// only the hardware, and count the nodes that are off or reserved, so that a night or a game moves nothing back and forth.

const whyFaster = "the model is in use, and this node has a clearly better GPU for it"

// Repairs reports whether the action fetches a replica that is missing, and does not just put one on a better node.
func (a Action) Repairs() bool { return a.Kind == Fetch && a.Why != whyFaster && a.Why != whyNights }

// followHardware plans to copy a model in use to a clearly better GPU. A later plan removes the slowest replica as a surplus, unless
// all of them have a reason to stay.
func (p *planner) followHardware(key string, w cluster.Desired) {
	if !p.mayCopyNow(key, w) {
		return
	}
	if n := p.betterNode(key, w); n != nil {
		p.addAction(Action{Kind: Fetch, Node: n.ID, Name: w.Name, Digest: w.Digest, Why: whyFaster})
	}
}

// betterNode returns the node that should get a replica because of its GPU; nil if there is none.
func (p *planner) betterNode(key string, w cluster.Desired) *cluster.Node {
	if w.Pin || w.Split || !p.inUse(key) {
		return nil
	}
	all := p.candidates(key, w)
	holders := holdersAmong(all)
	if len(holders) == 0 {
		return nil
	}

	// A GPU's size only suggests its speed, so it counts only where an earlier replica remains. A leader of 0.6.0 or older would
	// remove the new replica again, so that copy also waits for the end of an upgrade.
	cameThroughCluster := slices.ContainsFunc(holders, func(c *candidate) bool { return c.replica.Model.Placed })
	mayAdd := allowsExtraReplica(w) && cameThroughCluster && p.allRunOneVersion()
	needed := muchFaster
	if mayAdd {
		needed = clearlyBetter
	}

	var takers []*candidate
	for _, c := range all {
		if p.advantage(c.node, holders, w.Digest) < needed {
			continue
		}

		// A replica on another fast node would replace the one that an owner has deleted.
		deletion := c.node.Deletion(key).Kind
		if deletion == cluster.ByOwner {
			return nil
		}

		// A node of 0.4.0 reports neither its deletions nor its presence.
		mayHaveDeleted := deletion != "" || c.node.PresenceFrom == ""
		if p.isFree(c) && !c.unplugged && !mayHaveDeleted {
			takers = append(takers, c)
		}
	}
	if len(takers) == 0 {
		return nil
	}

	best := slices.MinFunc(takers, largestGPUFirst)
	if !mayAdd && p.wouldBeSurplus(best, holders, w) {
		return nil
	}
	return best.node
}

// wouldBeSurplus reports whether a new replica would be the surplus itself, once all holders are back. It changes the candidates.
func (p *planner) wouldBeSurplus(taker *candidate, holders []*candidate, w cluster.Desired) bool {
	taker.holding = holdsModel
	taker.score = p.keepScore(&cluster.Replica{Target: taker.node.Main(), Model: cluster.Model{Digest: w.Digest, Placed: true}})
	for _, c := range holders {
		c.available = true
	}
	return !slices.Contains(pick(append(holders, taker), w), taker)
}

// hasBestGPU reports whether a replica that was not chosen stays, because followHardware would copy it back.
func (p *planner) hasBestGPU(c *candidate, chosen, all []*candidate, w cluster.Desired) bool {
	// Hardware that is unknown may turn out to be slow, so it is no reason to give up a replica.
	chosen = slices.DeleteFunc(slices.Clone(chosen), func(other *candidate) bool {
		_, known := other.node.FastShare(p.memoryNeeded(w.Digest))
		return !known
	})

	// A much faster node is chosen again as soon as it is free.
	isBusyForNow := !c.excluded && !c.available
	if isBusyForNow && p.advantage(c.node, chosen, w.Digest) == muchFaster {
		return true
	}

	// Of the GPUs that are clearly better than the chosen ones, only the largest keeps an extra replica.
	better := slices.DeleteFunc(holdersAmong(all), func(holder *candidate) bool {
		return p.advantage(holder.node, chosen, w.Digest) < clearlyBetter
	})
	return allowsExtraReplica(w) && len(better) > 0 && c == slices.MinFunc(better, largestGPUFirst)
}

// allowsExtraReplica is false if a user has asked for a single replica, or has named the node of each.
func allowsExtraReplica(w cluster.Desired) bool {
	return w.Replicas >= 2 && len(w.Also) < int(w.Replicas)
}

// holdersAmong returns the candidates whose replicas count.
func holdersAmong(all []*candidate) []*candidate {
	return slices.DeleteFunc(slices.Clone(all), func(c *candidate) bool { return c.holding != holdsModel || c.refusal != "" })
}

// allRunOneVersion is also false while a member has not reported itself, and so may hold replicas that the View lacks.
func (p *planner) allRunOneVersion() bool {
	nodes := p.in.View.Nodes
	return !slices.ContainsFunc(nodes, func(n *cluster.Node) bool { return n.Version != nodes[0].Version })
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

// advantage is how much better a GPU on which a whole model fits is than another node.
type advantage int

const (
	noAdvantage   advantage = iota
	clearlyBetter           // the other GPU is half as large, or leaves more than a tenth of the model to the CPU
	muchFaster              // the other node runs most of the model on its CPU
)

// advantage returns the least advantage of a node over any of the others.
func (p *planner) advantage(n *cluster.Node, others []*candidate, digest string) advantage {
	need := p.memoryNeeded(digest)
	if share, _ := n.FastShare(need); share < 1 {
		return noAdvantage
	}

	// A Mac with a lot of memory is often slower than a small discrete GPU, so unified memory never wins by its size.
	hasVRAM := n.VRAM().Total > 0
	least := muchFaster
	for _, other := range others {
		share, known := other.node.FastShare(need)
		isTwiceAsLarge := hasVRAM && gpuSize(n) >= 2*max(gpuSize(other.node), 1)
		isBetter := share < 0.9 || isTwiceAsLarge
		if !known || !isBetter {
			return noAdvantage
		}
		if share >= 0.5 {
			least = clearlyBetter
		}
	}
	return least
}

// gpuSize returns the memory of a node's largest GPU in whole GiB, as a sign of its speed. A second GPU adds room, but no speed.
// Unified memory counts half.
func gpuSize(n *cluster.Node) int64 {
	const gib = 1 << 30
	var largest int64
	for _, a := range n.Accelerators {
		size := cmp.Or(a.Memory.Total, n.ForModels().Fast.Total)
		if a.Unified {
			size /= 2
		}
		if a.Works() {
			largest = max(largest, size)
		}
	}
	return add(cmp.Or(largest, n.ForModels().Fast.Total), gib/2) / gib
}

func largestGPUFirst(a, b *candidate) int {
	return cmp.Or(cmp.Compare(gpuSize(b.node), gpuSize(a.node)), new(ranking).compare(a, b))
}
