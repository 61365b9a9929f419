package node

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/view"
)

const maxTokenAddrs = 32

// addrs returns the addresses at which other nodes reach this one, at most view.MaxAddrs.
func (n *Node) addrs() []string {
	addrs := n.host.Addrs()
	return addrs[:min(len(addrs), view.MaxAddrs)]
}

// tokenAddrs returns the addresses for a token: this node's first, then public ones, then those of the others as far as they fit.
func (n *Node) tokenAddrs() []string {
	addrs := slices.Concat(n.addrs(), n.publicAddrs())
	for _, m := range n.state().Sorted() {
		node := n.View().Node(m.ID)
		if m.ID != n.id && node != nil && node.Condition == cluster.Alive && len(addrs)+len(m.Addrs) <= maxTokenAddrs-1 { // one is for callNewcomer
			addrs = append(addrs, slices.DeleteFunc(slices.Clone(m.Addrs), func(a string) bool { return slices.Contains(addrs, a) })...) // agreed, and so well-formed
		}
	}
	return addrs
}

// keepAddrs keeps the addresses of a peer, also for the next start.
func (n *Node) keepAddrs(id cluster.NodeID, addrs []string) {
	known := n.kept.read().Addrs[id]
	if len(addrs) == 0 || slices.Equal(known, addrs) || onlyLocal(addrs) && !onlyLocal(known) {
		return
	}
	n.host.AddAddrs(id, addrs)
	n.kept.setAddrs(id, addrs)
}

const saveAddrsEvery = time.Second

// keepSavingAddrs writes down the peers' new addresses, many at a time, until ctx ends.
func (n *Node) keepSavingAddrs(ctx context.Context) {
	failing := false
	save := func() {
		err := n.kept.saveAddrs()
		if err != nil && !failing {
			n.log.Warn("cannot keep a peer's address", "err", err)
		}
		failing = err != nil
	}
	every(ctx, saveAddrsEvery, save)
	save()
}

// onlyLocal tells whether no other machine can use the addresses. Such addresses never replace better ones.
func onlyLocal(multiaddrs []string) bool {
	return !slices.ContainsFunc(multiaddrs, func(a string) bool { return !strings.HasPrefix(a, "/ip4/127.") && !strings.HasPrefix(a, "/ip6/::1/") })
}
