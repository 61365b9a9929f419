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

// follow acts on a new State.
func (m *Member) follow(ctx context.Context, before, state *cluster.State) {
	if bar, ok := state.Barred[m.id]; ok {
		m.noteRemoval(bar.Why)
		return
	}
	m.auditJoins(state)
	members := make([]cluster.NodeID, 0, len(state.Members))
	for id, member := range state.Members {
		members = append(members, id)
		if id != m.id && !slices.Equal(member.Addrs, before.Members[id].Addrs) {
			m.host.AddAddrs(id, member.Addrs)
		}
	}
	sameIDs := maps.EqualFunc(before.Members, state.Members, func(_, _ cluster.Member) bool { return true })
	if !sameIDs || !state.Founded() {
		m.host.Protect(members)
		m.deps.MembersChanged()
	}
	for id := range state.Barred { // others may be members that this State has not heard of yet
		if m.deps.Forget(id) {
			m.handlers.Go(func() { m.expel(ctx, id) })
		}
	}
	m.deps.Changed()
	if member, ok := state.Members[m.id]; ok && m.announced.CompareAndSwap(false, true) {
		m.handlers.Go(func() { m.announce(ctx, member) })
	}
}

// expel closes the connections to a removed node, after giving it time to learn of its removal.
func (m *Member) expel(ctx context.Context, id cluster.NodeID) {
	select {
	case <-ctx.Done():
	case <-time.After(farewell):
		m.host.Disconnect(id)
	}
}

const farewell = 5 * time.Second

// announce tells the cluster this node's name and addresses if they have changed since it was last here.
func (m *Member) announce(ctx context.Context, member cluster.Member) {
	addrs, name := m.Addrs(), m.WantedName()
	if cluster.OnlyLocal(addrs) && !cluster.OnlyLocal(member.Addrs) { // the machine has started before its network
		addrs = member.Addrs
	}
	if slices.Equal(addrs, member.Addrs) && member.Name == name {
		return
	}
	if member.Name == name {
		m.waitForMembers(ctx)
	}
	ticker := time.NewTicker(announceEvery)
	defer ticker.Stop()
	for {
		err := m.announceOnce(ctx, addrs)
		if err == nil || ctx.Err() != nil || errors.Is(err, cluster.ErrNotMember) || errors.Is(err, cluster.ErrBarred) {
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
	if called := m.State().Members[m.id].Name; err == nil && called != name {
		why := "this node is named " + called + " in the cluster, because another node is already named " + name
		m.log.Warn(why+". "+cluster.NameRemedy(called, name), "name", called)
	}
	return err
}

const (
	announceEvery = time.Second
	announceWait  = 3 * time.Second
)

// waitForMembers returns when this node hears all members, or after announceWait. It delays an announcement, because every node writes
// each committed address to disk, which slows the search for members if all addresses have changed. Meanwhile, connected members get the
// new addresses from this node's entry.
func (m *Member) waitForMembers(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, announceWait)
	defer cancel()
	periodic.Every(ctx, announceWait/10, func() {
		if !slices.ContainsFunc(m.deps.View().Nodes, func(node *cluster.Node) bool { return node.Condition != cluster.Alive }) {
			cancel()
		}
	})
}
