package clustertest

import (
	"fmt"
	"slices"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

const (
	awaitTimeout = 5 * time.Minute
	pollInterval = 20 * time.Millisecond
)

// Await waits until a condition holds. It fails the test after five minutes.
func (c *Cluster) Await(what string, holds func() bool) {
	c.t.Helper()
	c.AwaitWithin(awaitTimeout, what, holds)
}

// AwaitWithin is like Await, but fails the test after the given time. It checks every 20 ms.
func (c *Cluster) AwaitWithin(limit time.Duration, what string, holds func() bool) {
	c.t.Helper()
	if !poll(limit, holds) {
		c.t.Fatalf("waited %v for %s", limit, what)
	}
}

// AwaitSettled waits until the running members of each cluster have one leader and all the voters that they can have,
// and see each other alive and with their models.
func (c *Cluster) AwaitSettled() {
	c.t.Helper()
	if !poll(awaitTimeout, func() bool { return c.unsettled() == "" }) {
		c.t.Fatalf("the cluster has not settled in %v: %s", awaitTimeout, c.unsettled())
	}
}

// poll waits until a condition holds, and reports whether it did within the limit.
func poll(limit time.Duration, holds func() bool) bool {
	deadline := time.Now().Add(limit)
	for !holds() {
		left := time.Until(deadline)
		if left <= 0 {
			return false
		}
		time.Sleep(min(left, pollInterval))
	}
	return true
}

// unsettled returns one reason why the cluster has not settled, or "".
func (c *Cluster) unsettled() string {
	members := slices.DeleteFunc(c.Running(), func(n *Node) bool { return !isMember(n.View()) })
	for _, n := range members {
		// A test may run several clusters, and a node has to agree only with the members of its own.
		v := n.View()
		size := 0
		for _, other := range members {
			if theirs := other.View(); theirs.ClusterID == v.ClusterID {
				size++
				if what := difference(v, theirs); what != "" {
					return fmt.Sprintf("%s and %s differ on %s", n.Name, other.Name, what)
				}
			}
		}

		voters := expectedVoters(n, v, size)
		leader := v.Node(v.Leader)
		switch {
		case !v.Quorum || leader == nil:
			return n.Name + " has no quorum"
		case !slices.ContainsFunc(members, func(m *Node) bool { return m.ID() == leader.ID }):
			return n.Name + " follows a leader that does not run"
		case v.Voters < voters:
			return fmt.Sprintf("%s counts %d voters, want %d", n.Name, v.Voters, voters)
		}
	}
	return ""
}

// expectedVoters returns the least number of voters that a node's View must show, if its cluster has size running members.
func expectedVoters(n *Node, v *cluster.View, size int) int {
	// Nodes that are not always on may have no vote.
	if slices.ContainsFunc(v.Nodes, func(m *cluster.Node) bool { return m.Intermittent }) {
		return 1
	}

	// A cluster keeps the number of its voters odd.
	voters := min(size, n.Config.Cluster.Voters)
	if voters%2 == 0 {
		voters--
	}
	return voters
}

// difference compares what the View v says about a second node with that node's own View. It names one difference, or returns "".
func difference(v, theirs *cluster.View) string {
	seen := v.Node(theirs.Self)
	actual := theirs.SelfNode()

	switch {
	case v.Leader != theirs.Leader || v.Term != theirs.Term:
		return "the leader"
	case seen == nil || seen.Condition != cluster.Alive || seen.Boot != actual.Boot:
		return "whether the second one is alive"
	case seen.Role != actual.Role:
		return "the second one's role"
	case !sameEngine(seen.EngineState, actual.EngineState) || !slices.EqualFunc(seen.OtherEngines, actual.OtherEngines, sameEngine):
		return "the second one's engines and models"
	}
	return ""
}

func sameEngine(a, b cluster.EngineState) bool {
	if a.Engine == nil || b.Engine == nil {
		return a.Engine == b.Engine
	}
	sameModel := func(a, b cluster.Model) bool { return a.Name == b.Name && a.Digest == b.Digest }
	return a.Engine.Condition == b.Engine.Condition && slices.EqualFunc(a.Models, b.Models, sameModel)
}

func isMember(v *cluster.View) bool { return v.SelfNode().Left == "" }
