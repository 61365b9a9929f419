package member

import (
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/periodic"
)

// follow acts on a new State. It notices this node's removal, and tells the mesh and the rest of the node who the members are.
func (m *Member) follow(ctx context.Context, before, state *cluster.State) {
	if bar, ok := state.Barred[m.id]; ok {
		m.noteRemoval(bar.Why)
		return
	}
	m.settings.Store(new(state.Settings.For(m.id)))
	m.auditJoins(state)
	m.noteUse(state)

	// The State at the start may have lacked the last commands before a crash.
	if err := m.openPortIfExpected(); err != nil {
		m.log.Error("other nodes cannot connect to this one", "err", err)
	}

	members := make([]cluster.NodeID, 0, len(state.Members))
	for id, member := range state.Members {
		members = append(members, id)
		if id != m.id && !slices.Equal(member.Addrs, before.Members[id].Addrs) {
			m.host.AddAddrs(id, member.Addrs)
		}
	}

	// Only the keys of the two maps are compared.
	sameIDs := maps.EqualFunc(before.Members, state.Members, func(_, _ cluster.Member) bool { return true })
	if !sameIDs || !state.Founded() {
		m.host.Protect(members)
		m.deps.MembersChanged()
	}

	// Only removed nodes are disconnected. Other unknown nodes may be members that this State has not heard of yet.
	for id := range state.Barred {
		wasKnown := m.deps.Forget(id)
		if wasKnown {
			m.handlers.Go(func() { m.disconnectRemoved(ctx, id) })
		}
	}
	m.deps.Changed()

	// The node announces itself once, as soon as the State lists it.
	if member, ok := state.Members[m.id]; ok && m.announced.CompareAndSwap(false, true) {
		m.handlers.Go(func() { m.announce(ctx, member) })
	}
}

// disconnectRemoved closes the connections to a removed node, after giving it time to learn of its removal.
func (m *Member) disconnectRemoved(ctx context.Context, id cluster.NodeID) {
	if periodic.Sleep(ctx, disconnectDelay) {
		m.host.Disconnect(id)
	}
}

// disconnectDelay is how long a removed node stays connected.
const disconnectDelay = 5 * time.Second

// announce tells the cluster this node's name and addresses if they have changed since it was last here.
func (m *Member) announce(ctx context.Context, member cluster.Member) {
	addrs := m.Addrs()
	name := m.WantedName()

	// If the machine has started before its network, its earlier addresses are the better ones.
	if cluster.OnlyLocal(addrs) && !cluster.OnlyLocal(member.Addrs) {
		addrs = member.Addrs
	}
	if slices.Equal(addrs, member.Addrs) && member.Name == name {
		return
	}

	// A new name is announced at once, but new addresses alone can wait.
	if member.Name == name {
		m.waitForMembers(ctx)
	}

	ticker := time.NewTicker(announceEvery)
	defer ticker.Stop()
	for {
		err := m.announceOnce(ctx, addrs)
		noLongerMember := errors.Is(err, cluster.ErrNotMember) || errors.Is(err, cluster.ErrBarred)
		if err == nil || ctx.Err() != nil || noLongerMember {
			return
		}

		m.log.Debug("cannot announce this node's addresses to the cluster yet", "err", err)
		select {
		case <-ctx.Done():
			return
		case <-ticker.C:
		}
	}
}

// announceOnce proposes the addresses together with the name that this node wants now.
func (m *Member) announceOnce(ctx context.Context, addrs []string) error {
	m.naming.Lock()
	defer m.naming.Unlock()

	name := m.WantedName()
	err := m.Apply(ctx, cluster.Command{At: time.Now(), Update: &cluster.Update{ID: m.id, Name: &name, Addrs: &addrs}})
	if actual := m.State().Members[m.id].Name; err == nil && actual != name {
		why := "this node is named " + actual + " in the cluster, because another node is already named " + name
		m.log.Warn(why+". "+cluster.NameRemedy(actual, name), "name", actual)
	}
	return err
}

const (
	announceEvery = time.Second
	announceWait  = 3 * time.Second
)

// waitForMembers returns when this node hears all members, or after announceWait. It delays an announcement, because every node writes
// each committed address to disk, which slows the search for members if all addresses have changed. Meanwhile, connected members get the
// new addresses from what this node reports about itself.
func (m *Member) waitForMembers(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, announceWait)
	defer cancel()

	isMissing := func(node *cluster.Node) bool { return node.Condition != cluster.Alive }
	periodic.Every(ctx, announceWait/10, func() {
		if !slices.ContainsFunc(m.deps.View().Nodes, isMissing) {
			cancel()
		}
	})
}
