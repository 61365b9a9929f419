package node

import (
	"cmp"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
)

const (
	maxStrangers   = 64              // remembered at once: anybody can invent any number
	strangersFade  = 5 * time.Minute // since they were last seen
	strangersAddrs = 4               // shown of each
)

// strangers are nodes of the local network that are no members.
type strangers struct {
	mu   sync.Mutex
	seen map[cluster.NodeID]api.Stranger
}

// found hears of a node on the local network. A member's new addresses are tried; anybody else is
// only remembered, for an operator to see: what is said there proves nothing, and admits nobody.
func (n *Node) found(id cluster.NodeID, name string, addrs []string) {
	n.finder.Seen(id, addrs)
	if _, member := n.state().Members[id]; member {
		return
	}
	if name != "" {
		name = cluster.CleanName(name)
	}
	seen := api.Stranger{ID: id, Name: name, Addrs: addrs[:min(len(addrs), strangersAddrs)], LastSeen: time.Now().UTC()}
	n.strangers.mu.Lock()
	defer n.strangers.mu.Unlock()
	maps.DeleteFunc(n.strangers.seen, func(_ cluster.NodeID, s api.Stranger) bool { return time.Since(s.LastSeen) > strangersFade })
	if _, known := n.strangers.seen[id]; known || len(n.strangers.seen) < maxStrangers {
		n.strangers.seen[id] = seen
	}
}

// listStrangers returns who was seen lately and could join, by id: no member, none that was removed, and not this node.
func (n *Node) listStrangers() []api.Stranger {
	state := n.state()
	n.strangers.mu.Lock()
	defer n.strangers.mu.Unlock()
	list := []api.Stranger{}
	for id, s := range n.strangers.seen {
		_, member := state.Members[id]
		_, barred := state.Barred[id]
		replaced := slices.ContainsFunc(slices.Collect(maps.Values(n.strangers.seen)), func(other api.Stranger) bool {
			return s.Name != "" && other.Name == s.Name && other.LastSeen.After(s.LastSeen) // the machine has another identity now
		})
		if member || barred || replaced || id == n.id || time.Since(s.LastSeen) > strangersFade {
			delete(n.strangers.seen, id)
			continue
		}
		list = append(list, s)
	}
	slices.SortFunc(list, func(a, b api.Stranger) int { return cmp.Compare(a.ID, b.ID) })
	return list
}
