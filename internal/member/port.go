package member

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/periodic"
)

// A node that is alone keeps its port for other nodes closed, and so is not announced by mDNS either. Once it is open, the port stays
// open until the node stops.

// expectsPeers reports whether other nodes have a reason to connect to the node that has this State.
func expectsPeers(state *cluster.State, now time.Time) bool {
	admitsNode := func(t cluster.Token) bool { return state.CheckToken(t.ID, t.Hash, now) == nil }
	hasLiveToken := slices.ContainsFunc(slices.Collect(maps.Values(state.Tokens)), admitsNode)

	// A member without a State has no members in it, and waits for one of them to send it.
	return len(state.Members) != 1 || hasLiveToken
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

const (
	// callRemovedEvery is the pause between two attempts to reach a removed node.
	callRemovedEvery = time.Minute
	// callRemovedFor is how long after its removal a node is called.
	callRemovedFor = 30 * 24 * time.Hour
)

// keepCallingRemoved connects to the nodes that an operator has removed while the port is closed, until ctx ends. A node that was off at
// the time learns of its removal only when a member refuses it, which it can do over this connection. Until then it accepts the cluster's keys.
func (m *Member) keepCallingRemoved(ctx context.Context) {
	reached := map[cluster.NodeID]bool{}
	for !m.host.IsPortOpen() {
		isAnyLeft := false
		for id, bar := range m.State().Barred {
			if reached[id] || bar.Why == leftByItself || time.Since(bar.At) > callRemovedFor {
				continue
			}
			connected, _ := m.host.Connect(ctx, m.file.read().Addrs[id])
			reached[id] = len(connected) > 0
			isAnyLeft = true
		}

		if !isAnyLeft || !periodic.Sleep(ctx, callRemovedEvery) {
			return
		}
	}
}
