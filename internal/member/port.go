package member

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// A node that is alone keeps its port for other nodes closed, and so is not announced by mDNS either. Once it is open, the port stays
// open until the node stops.

// expectsPeers reports whether other nodes have a reason to connect to the node that has this State.
func expectsPeers(state *cluster.State, now time.Time) bool {
	admitsNode := func(t cluster.Token) bool { return state.CheckToken(t.ID, t.Hash, now) == nil }
	hasLiveToken := slices.ContainsFunc(slices.Collect(maps.Values(state.Tokens)), admitsNode)

	// A node that was off at its removal accepts the cluster's keys until it connects to a member, and is refused.
	mayNotKnow := func(bar cluster.Bar) bool { return bar.Why != leftByItself }
	hasRemovedNode := slices.ContainsFunc(slices.Collect(maps.Values(state.Barred)), mayNotKnow)

	// A member without a State has no members in it, and waits for one of them to send it.
	return len(state.Members) != 1 || hasLiveToken || hasRemovedNode
}

// openPortIfExpected opens the port if this node's State calls for it.
func (m *Member) openPortIfExpected() error {
	if m.host.IsPortOpen() || m.isRemoved.Load() || !expectsPeers(m.State(), time.Now()) {
		return nil
	}
	return m.host.OpenPort()
}

// openPort opens the port of a running node, and records the addresses that the node has with it.
func (m *Member) openPort(ctx context.Context) error {
	if m.host.IsPortOpen() {
		return nil
	}
	if err := m.host.OpenPort(); err != nil {
		return err
	}
	m.log.Info("opened the port for other nodes", "port", cluster.PortOf(m.Addrs()))

	m.deps.Publish()
	if err := m.saveHome(); err != nil {
		return err
	}
	return m.announceOnce(ctx, m.Addrs())
}
