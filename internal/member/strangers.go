package member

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
	maxStrangers   = 64              // the most that are remembered, because anybody can invent strangers
	strangersFade  = 5 * time.Minute // since they were last seen
	strangersAddrs = 4               // addresses shown for each
)

// strangers are nodes of the local network that are not members.
type strangers struct {
	mu   sync.Mutex
	seen map[cluster.NodeID]api.Stranger
}

// Seen is called for each node that mDNS finds. A stranger is only remembered for the operator to see, because an announcement proves
// nothing and admits nobody.
func (m *Member) Seen(id cluster.NodeID, name string, addrs []string) {
	if _, member := m.State().Members[id]; member {
		return
	}
	if name != "" {
		name = cluster.CleanName(name)
	}
	seen := api.Stranger{ID: id, Name: name, Addrs: addrs[:min(len(addrs), strangersAddrs)], LastSeen: time.Now().UTC()}
	m.strangers.mu.Lock()
	defer m.strangers.mu.Unlock()
	maps.DeleteFunc(m.strangers.seen, func(_ cluster.NodeID, s api.Stranger) bool { return time.Since(s.LastSeen) > strangersFade })
	if _, known := m.strangers.seen[id]; known || len(m.strangers.seen) < maxStrangers {
		m.strangers.seen[id] = seen
	}
}

// Strangers returns the recently seen nodes that could join, sorted by id. It leaves out members, removed nodes and this node.
func (m *Member) Strangers() []api.Stranger {
	state := m.State()
	m.strangers.mu.Lock()
	defer m.strangers.mu.Unlock()
	list := []api.Stranger{}
	for id, s := range m.strangers.seen {
		_, member := state.Members[id]
		_, barred := state.Barred[id]
		replaced := slices.ContainsFunc(slices.Collect(maps.Values(m.strangers.seen)), func(other api.Stranger) bool {
			return s.Name != "" && other.Name == s.Name && other.LastSeen.After(s.LastSeen) // the machine has another identity now
		})
		if member || barred || replaced || id == m.id || time.Since(s.LastSeen) > strangersFade {
			delete(m.strangers.seen, id)
			continue
		}
		list = append(list, s)
	}
	slices.SortFunc(list, func(a, b api.Stranger) int { return cmp.Compare(a.ID, b.ID) })
	return list
}
