package node

import (
	"context"
	"slices"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/periodic"
)

// keepPace slows the node's loops down while it has no work, until ctx ends. Requests speed them up again: see fresh.go.
func (n *Node) keepPace(ctx context.Context) {
	periodic.Poll(ctx, time.Second, func() {
		if n.fresh.requests.Load() > 0 {
			n.freshFacts() // a long response may need another node at any time
		}
		if n.hasWork() {
			n.pace.Activate()
		}
		n.pace.Relax()
	})
}

// hasWork reports whether the node's loops must run at their normal intervals.
func (n *Node) hasWork() bool {
	view := n.View()
	self := view.SelfNode()
	if !n.engines.Idle() || !n.lender.Idle() || len(self.Fetches) > 0 || n.engines.AnyLoaded() || len(n.split.Loaded()) > 0 {
		return true
	}
	return slices.ContainsFunc(view.Nodes, func(other *cluster.Node) bool { // an older node does not ask for fresh facts
		return other.Condition == cluster.Alive && (other.Version != self.Version || other.StateFormat != self.StateFormat)
	})
}

// activateOnNews ends an idle period when something has happened that may be a fault, or may need a repair.
func (n *Node) activateOnNews() {
	view, state := n.View(), n.member.State()
	lastView, lastState := n.lastView.Swap(view), n.lastState.Swap(state)
	if lastView == nil || lastState != state || lastView.Quorum != view.Quorum || !slices.EqualFunc(lastView.Nodes, view.Nodes, noNews) {
		n.pace.Activate()
	}
}

// noNews ignores the figures that also change on an idle machine, such as its free memory.
func noNews(a, b *cluster.Node) bool {
	if a.Engine != nil && b.Engine != nil && a.Engine.Condition != b.Engine.Condition {
		return false
	}
	return a.Boot == b.Boot && a.Condition == b.Condition && a.Leader == b.Leader && a.State == b.State &&
		a.Unavailable == b.Unavailable && len(a.Models) == len(b.Models) && len(a.Fetches) == len(b.Fetches) &&
		len(a.Symptoms) == len(b.Symptoms)
}
