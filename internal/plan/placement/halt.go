package placement

import (
	"slices"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// A plan starts a copy again for as long as the placement asks for it. So a copy is stopped for good by changing the placement (Halt),
// which also works with a leader of any release.

// Awaited returns the nodes that are getting a model, or that get it next or on their return. A node whose replica is being repaired is not among them.
func Awaited(cfg Config, in Input, desired cluster.Desired) (nodes []cluster.NodeID) {
	p := newPlanner(cfg, in)
	model := cluster.CanonicalModel(desired.Name)
	chosen, all := p.choose(model, desired)
	recipients := slices.Concat(p.withoutDeleted(model, desired, chosen), excludedUpdates(all))

	for _, c := range all {
		getsModel := c.holding == fetchesModel || c.required || slices.Contains(recipients, c)
		if getsModel && !c.hasVersion(desired) {
			nodes = append(nodes, c.node.ID)
		}
	}
	return nodes
}

// Halt returns a placement under which no plan copies a model to the stopped nodes or to others in their place, and none removes a
// replica. The copies to the nodes in continuing go on. It returns false if there is no such placement.
func Halt(cfg Config, in Input, desired cluster.Desired, stopped, continuing []cluster.NodeID) (cluster.Desired, bool) {
	model := cluster.CanonicalModel(desired.Name)
	isStopped := func(id cluster.NodeID) bool { return slices.Contains(stopped, id) }
	in.ignored = map[target]bool{}
	for _, id := range stopped {
		in.ignored[target{id, model}] = true
	}
	p := newPlanner(cfg, in)

	var keepers []cluster.NodeID
	for _, c := range p.candidates(model, desired) {
		// Every placement either updates or removes an outdated replica.
		if isStopped(c.node.ID) && c.outdated {
			return desired, false
		}
		if c.hasVersion(desired) || slices.Contains(continuing, c.node.ID) {
			keepers = append(keepers, c.node.ID)
		}
	}
	if len(keepers) == 0 {
		return desired, false
	}

	desired.Replicas = cluster.Replicas(len(keepers))
	desired.Nodes = slices.DeleteFunc(slices.Clone(desired.Nodes), isStopped)
	desired.Also = slices.DeleteFunc(slices.Clone(desired.Also), isStopped)
	if !desired.Split && p.settlesOn(keepers, model, desired) {
		return desired, true
	}

	// A lower number is not enough, so the placement names its nodes.
	desired.Nodes = keepers
	desired.Also = nil
	desired.Labels = nil
	desired.Split = desired.Split && len(keepers) == 1
	return desired, true
}

// hasVersion reports whether the node has the desired version of the model, even if a file is corrupted.
func (c *candidate) hasVersion(desired cluster.Desired) bool {
	return c.replica != nil && c.replica.Is(desired.Digest)
}

// settlesOn reports whether a placement chooses exactly the given nodes, and leads to no optional replica elsewhere.
func (p *planner) settlesOn(nodes []cluster.NodeID, model string, desired cluster.Desired) bool {
	chosen, _ := p.choose(model, desired)
	isOther := func(c *candidate) bool { return !slices.Contains(nodes, c.node.ID) }
	if len(chosen) != len(nodes) || slices.ContainsFunc(chosen, isOther) {
		return false
	}

	mayGetNightReplica := len(nodes) >= 2 && !slices.ContainsFunc(chosen, isAlwaysOn)
	return !mayGetNightReplica && p.betterNode(model, desired) == nil
}

// IsNeedless reports whether a placement has no use for the new replica that a node is fetching. Of several such nodes, those with the
// lowest ids go on, so that the leader and the nodes come to the same result.
func IsNeedless(view *cluster.View, desired cluster.Desired, id cluster.NodeID) bool {
	model := cluster.CanonicalModel(desired.Name)
	node := view.Node(id)
	if node == nil || slices.Contains(desired.Also, id) {
		return false
	}
	if _, isUpdateOrRepair := node.Model(model); isUpdateOrRepair {
		return false
	}
	if exclusion(node, desired) != "" {
		return true
	}

	// Until a node has the model, the others may depend on this one's download.
	holdsIt := func(n *cluster.Node) bool { return view.Holds(n.ID, model, desired.Digest) }
	if !slices.ContainsFunc(view.Nodes, holdsIt) {
		return false
	}

	isModel := func(f cluster.Fetch) bool { return f.Name == model && f.Digest == desired.Digest }
	others := 0
	for _, n := range view.Nodes {
		counts := isReady(n) && inService(n) && exclusion(n, desired) == ""
		if n.ID == id || !counts {
			continue
		}
		goesFirst := n.ID < id || slices.Contains(desired.Also, n.ID)
		if holdsIt(n) || (goesFirst && slices.ContainsFunc(n.Fetches, isModel)) {
			others++
		}
	}
	return desired.Replicas != cluster.EveryNode && others >= minReplicas(desired)
}
