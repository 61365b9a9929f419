package placement

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

const (
	maxFetches     = 2                // models that one node fetches at a time
	maxFromOneNode = 4                // models copied at a time from a node that is their only holder
	surplusDelay   = 10 * time.Second // a new leader removes no surplus replica for so long
)

// removeDeleted plans to remove the cluster's replicas of a deleted model. They are left on nodes that were away when somebody deleted it.
func (p *planner) removeDeleted(key string, w cluster.Desired) {
	for _, r := range slices.Concat(p.in.View.Deleted(key), p.in.View.Replicas(key)) { // the View may be older than the State
		if w.Takes(r.Model) && isManaged(r) && isReady(r.Node) {
			p.addAction(Action{Kind: Remove, Node: r.Node.ID, Name: r.Model.Name, Digest: r.Model.Of(), Why: "the model was deleted"})
		}
	}
}

// replicate plans the fetches and the removal that a model needs to be on the right nodes.
func (p *planner) replicate(key string, w cluster.Desired) {
	if p.isComplete(key, w) {
		return
	}
	chosen, all := p.choose(key, w)
	p.fetchMissing(key, w, slices.Concat(p.withoutDeleted(key, w, chosen), excludedUpdates(all)), all)
	p.removeSurplus(key, w, chosen, all)
}

// withoutDeleted leaves out the chosen nodes that would only make up for replicas which their owners have deleted.
func (p *planner) withoutDeleted(key string, w cluster.Desired, chosen []*candidate) []*candidate {
	deleted := p.in.View.DeletedByOwners(key, w)
	switch {
	case p.in.View.Abandoned(key, w):
		return nil
	case deleted == 0 || w.Replicas == cluster.EveryNode:
		return chosen
	}
	left := min(len(chosen), max(1, minReplicas(w)-deleted))
	outdated := slices.DeleteFunc(slices.Clone(chosen[left:]), func(c *candidate) bool { return !c.outdated })
	return slices.Concat(chosen[:left], outdated)
}

// isComplete reports whether a model has exactly the desired replicas. This is nearly always so, and saves rating all nodes.
func (p *planner) isComplete(key string, w cluster.Desired) bool {
	replicas := p.in.View.Replicas(key)
	for _, r := range replicas {
		if !isManaged(r) || r.Node.Condition == cluster.Dead || !inService(r.Node) || p.goneTooLong(r.Node) ||
			!r.Is(w.Digest) || r.Model.Damaged || p.targets[target{r.Node.ID, key}].removing || exclusion(r.Node, w) != "" {
			return false
		}
	}
	for _, id := range w.Also {
		if !slices.ContainsFunc(replicas, func(r cluster.Replica) bool { return r.Node.ID == id }) {
			return false
		}
	}
	return w.Replicas != cluster.EveryNode && len(replicas) == minReplicas(w)
}

// fetchMissing plans fetches for the chosen nodes that lack the model.
func (p *planner) fetchMissing(key string, w cluster.Desired, chosen, all []*candidate) {
	have, replacing, awaited := 0, false, false
	for _, c := range all {
		if c.holding == holdsModel && c.refusal == "" {
			have++
			awaited = awaited || c.node.Condition == cluster.Dead
		}
		replacing = replacing || (c.holding == fetchesModel && c.replica != nil)
	}
	sources, suspect := p.sources(w.Digest)
	if len(sources) == 0 && (suspect || awaited || p.isFetching(w.Digest)) {
		return // one node downloads the model from its registry, and the others copy it from that node
	}
	for _, c := range chosen {
		n := c.node
		switch {
		case c.holding == holdsModel, c.holding == fetchesModel, c.postponed, n.Condition != cluster.Alive,
			p.node(n.ID).fetches >= maxFetches:
			continue
		case c.holding == holdsWrongReplica && replacing:
			continue // replicas are replaced one by one, so that some node can always answer
		case len(sources) == 1 && p.isBusySource(sources[0], w.Digest):
			continue
		}
		why := fmt.Sprintf("replicas: %d, desired: %s", have, w.Replicas)
		if c.holding == holdsWrongReplica && c.replica.Model.Of() == w.Digest {
			why = "its replica has a corrupted file"
		} else if c.holding == holdsWrongReplica {
			why = fmt.Sprintf("it has another version of the model: %.12s instead of %.12s", c.replica.Model.Of(), w.Digest)
		}
		if p.addAction(Action{Kind: Fetch, Node: n.ID, Name: w.Name, Digest: w.Digest, Why: why}) {
			replacing = replacing || c.holding == holdsWrongReplica
			if len(sources) == 0 {
				return
			}
		}
	}
}

// isBusySource reports whether the only holder of a digest should not begin to send it now. More nodes may join a running
// transfer, because they copy from each other.
func (p *planner) isBusySource(holder *cluster.Node, digest string) bool {
	sending := p.node(holder.ID).onlySourceOf
	return !sending[digest] && len(sending) >= maxFromOneNode
}

// removeSurplus plans to remove one replica that is not among the chosen ones, the worst first. It waits until all chosen nodes hold the
// model and are ready, and until no other fetch or removal of the model is under way.
func (p *planner) removeSurplus(key string, w cluster.Desired, chosen, all []*candidate) {
	leadsLongEnough := p.in.Since.IsZero() || p.in.Now.Sub(p.in.Since) >= surplusDelay
	if w.Pin || len(chosen) < minReplicas(w) || !leadsLongEnough || p.changing[key] {
		return
	}
	var rank ranking
	ollamaKeepsOne := false
	for _, c := range chosen {
		if c.holding != holdsModel || !isReady(c.node) || !inService(c.node) {
			return
		}
		ollamaKeepsOne = ollamaKeepsOne || isOllama(c.node)
		rank.addChosen(c)
	}
	agreed := 0 // replicas of the desired digest itself, not of a variant
	for _, c := range all {
		if c.holding == holdsModel && c.refusal == "" && isReady(c.node) && c.replica.Model.Of() == w.Digest {
			agreed++
		}
	}
	var worst *candidate
	for _, c := range all {
		switch {
		case w.Replicas == cluster.EveryNode && !c.excluded, !p.isRemovable(key, c), slices.Contains(chosen, c):
			continue
		case isOllama(c.node) && !ollamaKeepsOne: // a llama-server's weights do not replace the whole model
			continue
		case coversNights(c, chosen, all), p.keepsOldVersion(c, w):
			continue
		case p.hasBestGPU(c, chosen, all, w):
			continue
		case agreed == 0: // only variants would remain
			continue
		case c.holding == holdsModel && !c.excluded && (c.replica.Model.Of() != w.Digest || agreed <= minReplicas(w)):
			continue // a variant is never a surplus, and does not make another replica one
		}
		if worst == nil || cmp.Or(trueFirst(worst.excluded, c.excluded), rank.compare(c, worst)) > 0 {
			worst = c
		}
	}
	if worst == nil {
		return
	}
	m, why := worst.replica.Model, fmt.Sprintf("desired replicas: %s, on other nodes: %d", w.Replicas, len(chosen))
	switch {
	case worst.excluded:
		why = worst.refusal + "; " + why
	case worst.holding == holdsWrongReplica && m.Digest == w.Digest:
		why = "its replica has a corrupted file; " + why
	case worst.holding == holdsWrongReplica:
		why = fmt.Sprintf("it has another version of the model: %.12s instead of %.12s; %s", m.Of(), w.Digest, why)
	}
	p.addAction(Action{Kind: Remove, Node: worst.node.ID, Name: m.Name, Digest: m.Of(), Why: why})
}

// isRemovable reports whether the candidate's replica may be a surplus, and can be removed now.
func (p *planner) isRemovable(key string, c *candidate) bool {
	if c.replica == nil || isPermanent(c.replica.Model) || !isReady(c.node) || !inService(c.node) {
		return false
	}
	t := target{c.node.ID, key}
	return !p.busy(t) && !p.failed[step{t, Remove, c.replica.Model.Of()}]
}
