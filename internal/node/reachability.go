package node

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/mesh"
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

// publicAddrs returns a few public addresses of other members. A machine in another network can join only there.
func (n *Node) publicAddrs() (addrs []string) {
	const most = 8
	for _, node := range n.View().Nodes {
		if node.ID != n.id && node.Condition == cluster.Alive {
			addrs = append(addrs, mesh.PublicAddrs(node.P2PAddrs)...)
		}
	}
	return addrs[:min(len(addrs), most)]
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
				return !n.stopping.Load() && n.state().CheckToken(token.ID, token.Hash(), time.Now()) == nil
			})
		})
	}, nil
}

// unreachable says what to do if no member of a token answers.
func unreachable(token cluster.JoinToken) error {
	if slices.ContainsFunc(token.Addrs, func(a string) bool { return strings.HasPrefix(a, "/p2p/") }) {
		return errors.New("join: the machine that made the token has not connected to this one: let the port for other machines (11436, TCP and UDP) " +
			"through the firewall here, and try again. If the address after --at was wrong, or that machine has restarted, create another token")
	}
	return fmt.Errorf("join: nothing answers at %s: start ollamamax there, and let that port through its firewall. "+
		"If the cluster is in another network and this machine has a public address, type `ollamamax token create --at ADDRESS` there, with that address. "+
		"If no machine has one, set p2p.port_mapping: true on a machine of the cluster, and create another token", strings.Join(reachableAt(token.Addrs), " or "))
}
