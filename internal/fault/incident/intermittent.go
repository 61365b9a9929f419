package incident

import (
	"slices"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

var nowIntermittentWords = words{
	severity: cluster.Notice,
	what:     "{machine} now counts as intermittent",
	cause:    "It has a battery, or it was suspended or shut down twice",
	cluster:  "Its absence raises no alert, and the nodes that stay on hold the quorum",
	advice:   "If it should stay on, run `ollamamax config set --node {machine} node.always_on true`",
}

// newlyIntermittent returns a notice for each node that has come to count as intermittent, without its owner saying so.
func (f Facts) newlyIntermittent() (found []*finding) {
	for _, n := range f.View.Nodes {
		if n.NewlyIntermittent && len(f.View.Nodes) > 1 {
			found = append(found, newFinding(cluster.NowIntermittent, "", affected(n), string(n.ID)))
		}
	}
	return found
}

// crashedWhileOn returns a notice for each intermittent node whose process is gone although its machine responds.
func (f Facts) crashedWhileOn() (found []*finding) {
	for _, n := range f.View.Nodes {
		if n.MayVanish() && n.Lost() && !n.Leaving && n.Cause == cluster.CauseRefused {
			crashed := f.dead(n)
			crashed.Severity = cluster.Notice // another machine may have got its address
			crashed.after = silentFor
			found = append(found, crashed)
		}
	}
	return found
}

// isAlone reports whether this node is intermittent and reaches no other node. It then cannot tell which side has gone away.
// A laptop may be in another network, where any machine can refuse a connection.
func (f Facts) isAlone() bool {
	self := f.View.SelfNode()
	return self.Intermittent && !slices.ContainsFunc(f.View.Nodes, func(n *cluster.Node) bool {
		isReached := n.Condition != cluster.Dead || (n.Cause == cluster.CauseRefused && !self.Portable)
		return n != self && isReached && !f.isStillUnheard(n)
	})
}

// wasJustAlone reports whether this node came back a moment ago, and may still be reconnecting to the others one by one.
func (f Facts) wasJustAlone() bool {
	const reconnectsWithin = 20 * time.Second
	self := f.View.SelfNode()
	return self.Intermittent && f.inPartition(self) && f.now.Sub(f.Open[string(cluster.Partition)].Confirmed) < reconnectsWithin
}

// isStillUnheard reports whether this node was alone before its restart, and has not heard from another one since.
func (f Facts) isStillUnheard(n *cluster.Node) bool {
	return f.inPartition(f.View.SelfNode()) && n.Boot == 0 && n.Condition != cluster.Alive
}

// awayWhileAlone is away for a node that isAlone, and declares no further node dead. A desktop still raises an alert about itself,
// because it may be the only node that can notice another one's failure.
func (f Facts) awayWhileAlone() (found []*finding) {
	var missed []*cluster.Node
	for _, n := range f.View.Nodes {
		switch {
		case n.ID == f.View.Self, n.MayVanish():
		case !f.missed(n) && !f.isStillUnheard(n):
		case f.isStillDead(n):
			found = append(found, f.dead(n))
		default:
			missed = append(missed, n)
		}
	}
	if len(missed) == 0 {
		return found
	}
	self := f.View.SelfNode()
	alone := newFinding(cluster.Partition, "", affected(self))
	alone.explains = affected(missed...)
	alone.after = 2 * silentFor
	if !slices.ContainsFunc(missed, func(n *cluster.Node) bool { return n.Boot != 0 }) {
		alone.after = max(alone.after, f.RepairAfter/5) // this node has just started, and its Wi-Fi or VPN may come late
	}
	if self.Portable {
		alone.Severity = cluster.Notice
	}
	for _, n := range missed {
		alone.evidence = append(alone.evidence, "no heartbeat from "+n.Name)
	}
	return append(found, alone)
}
