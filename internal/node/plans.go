package node

import (
	"context"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/plan"
)

// plans lists what the leader does, in words.
func (n *Node) plans(ctx context.Context) ([]api.Plan, error) {
	entries, err := n.plan.List(ctx)
	list := make([]api.Plan, len(entries))
	for i, e := range entries {
		list[i] = api.Plan{
			ID: e.ID, State: string(e.State), What: e.Step.Describe(n.nameOf(e.Node)), Why: e.Why,
			Node: n.nameOf(e.Node), Model: e.Name, Fault: e.Remedy.Incident, Since: e.Since, Ended: e.Ended, Error: e.Error,
		}
		if on := n.View().Node(e.Node); on != nil && e.State == plan.Running {
			for _, f := range on.Fetches {
				if f.Digest == e.Digest && f.Left != nil {
					list[i].Size, list[i].Have = f.Size, f.Size-f.Left.Spool
				}
			}
		}
	}
	return list, err
}
