package member

import (
	"context"
	"slices"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/periodic"
	"github.com/ollamamax/ollamamax/internal/mesh"
	"github.com/ollamamax/ollamamax/internal/view"
)

// maxTokenAddrs is the greatest number of addresses in a join token.
const maxTokenAddrs = 32

// Addrs returns the addresses at which other nodes reach this one, at most view.MaxAddrs.
func (m *Member) Addrs() []string {
	addrs := m.host.Addrs()
	return addrs[:min(len(addrs), view.MaxAddrs)]
}

// TokenAddrs opens the port for other nodes, and returns the addresses for a token: this node's first, then public ones, then those of
// the others as far as they fit.
func (m *Member) TokenAddrs(ctx context.Context) ([]string, error) {
	if err := m.openPort(ctx); err != nil {
		return nil, err
	}

	addrs := slices.Concat(m.Addrs(), m.publicAddrs())
	for _, other := range m.State().Sorted() {
		node := m.deps.View().Node(other.ID)
		isLivePeer := other.ID != m.id && node != nil && node.Condition == cluster.Alive
		// One place stays free for the address that `ollamamax token create --at` adds.
		fits := len(addrs)+len(other.Addrs) <= maxTokenAddrs-1
		if !isLivePeer || !fits {
			continue
		}

		isListed := func(addr string) bool { return slices.Contains(addrs, addr) }
		unlisted := slices.DeleteFunc(slices.Clone(other.Addrs), isListed)
		addrs = append(addrs, unlisted...)
	}
	return addrs, nil
}

// KeepAddrs keeps the addresses of a peer, also for the next start. Addresses that no other machine can use never replace better ones.
func (m *Member) KeepAddrs(id cluster.NodeID, addrs []string) {
	known := m.file.read().Addrs[id]
	if len(addrs) == 0 || slices.Equal(known, addrs) {
		return
	}
	if cluster.OnlyLocal(addrs) && !cluster.OnlyLocal(known) {
		return
	}

	m.host.AddAddrs(id, addrs)
	m.file.setAddrs(id, addrs)
}

const saveEvery = time.Second

// keepSaving saves the peers' new addresses and other unsaved changes in batches, until ctx ends.
func (m *Member) keepSaving(ctx context.Context) {
	failing := false
	save := func() {
		err := m.file.save()
		if err != nil && !failing {
			m.log.Warn("cannot save the membership", "err", err)
		}
		failing = err != nil
	}

	periodic.OnTicks(ctx, saveEvery, save)
	save()
}

// publicAddrs returns a few public addresses of other members. A machine in another network can join only there.
func (m *Member) publicAddrs() (addrs []string) {
	const maxPublicAddrs = 8
	for _, node := range m.deps.View().Nodes {
		if node.ID != m.id && node.Condition == cluster.Alive {
			addrs = append(addrs, mesh.PublicAddrs(node.P2PAddrs)...)
		}
	}
	return addrs[:min(len(addrs), maxPublicAddrs)]
}
