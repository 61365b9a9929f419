package node

import (
	"context"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// reachability returns what this node knows about its way through routers.
func (n *Node) reachability() cluster.Reachability {
	v := n.View()
	return n.host.Reachability(func(id cluster.NodeID) string {
		if node := v.Node(id); node != nil {
			return node.Name
		}
		return ""
	})
}

// callNewcomer prepares to connect to a new machine, for `token create --at`. See control.Deps.Call.
func (n *Node) callNewcomer(ctx context.Context, at string) (addr string, begin func(cluster.JoinToken), err error) {
	caller, err := n.host.NewCaller(ctx, at)
	if err != nil {
		return "", nil, err
	}
	return caller.Addr(), func(token cluster.JoinToken) {
		n.handlers.Go(func() {
			caller.Run(n.hurried, func() bool {
				return !n.stopping.Load() && n.member.State().CheckToken(token.ID, token.Hash(), time.Now()) == nil
			})
		})
	}, nil
}
