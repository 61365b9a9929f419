package member

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/consensus"
)

// noteIncarnation keeps the greatest incarnation of the cluster that this node has heard of.
func (m *Member) noteIncarnation(heard uint64) error {
	if heard <= m.Incarnation() {
		return nil
	}
	return m.kept.change(func(k *membership) { k.Incarnation = max(k.Incarnation, heard) })
}

// onOldBranch reports whether this node's State has diverged from the cluster's, or belongs to an earlier incarnation.
func (m *Member) onOldBranch() bool {
	c := m.consensus.Load()
	return c != nil && (c.Fork() != nil || c.Incarnation() < m.Incarnation())
}

// findRecovered looks for a cluster that was recovered without this node. It trusts only that cluster's leader, and not a member that
// merely reports an incarnation: perhaps no node has the State for it, and this node would give up its own.
func (m *Member) findRecovered(ctx context.Context, c *consensus.Consensus) {
	var ids []cluster.NodeID
	for _, peer := range m.deps.View().Nodes {
		if peer.Incarnation > m.Incarnation() && peer.Condition != cluster.Dead {
			ids = append(ids, peer.ID)
		}
	}
	if !c.State().Founded() { // the View does not show the members that this node was told of when it joined
		ids = slices.Collect(maps.Keys(m.kept.read().Addrs))
	}
	for _, id := range ids {
		asked, cancel := context.WithTimeout(ctx, askMembersTimeout)
		leader, err := m.compareWithLeader(asked, id, c.State().Position())
		cancel()
		if err == nil { // otherwise that node is not the leader, or not yet
			m.heardIncarnation(leader.Incarnation)
		}
	}
}

// heardIncarnation records the cluster's incarnation. If this node follows an older one, it soon switches to the new one.
func (m *Member) heardIncarnation(heard uint64) {
	if err := m.noteIncarnation(heard); err != nil {
		m.log.Error("cannot save the cluster's incarnation", "err", err)
	}
	m.checkBranch()
}

// checkBranch asks runUntilMove for changeBranch if it is due.
func (m *Member) checkBranch() {
	if m.onOldBranch() {
		select {
		case m.branches <- struct{}{}:
		default: // it is about to happen
		}
	}
}

// changeBranch resolves a fork of the replicated State. If the cluster was recovered without this node, the node adopts the recovered
// State. If the leader lacks committed changes, the State with more changes wins. After a disk error, changeBranch retries until ctx
// ends, while the node keeps serving requests.
func (m *Member) changeBranch(ctx context.Context) {
	old := m.consensus.Load()
	if err := old.Close(); err != nil { // it can still be read
		m.log.Warn("cannot close the cluster state", "err", err)
	}
	state, fork := old.State(), old.Fork()
	var err error
	switch {
	case fork == nil:
	case state.Version > fork.Version:
		var incarnation uint64
		if incarnation, err = consensus.Recover(consensus.Config{
			Dir: m.raftDir(), Incarnation: m.Incarnation(), Known: state,
		}, m.id, nil, m.log); err == nil {
			m.log.Warn("the cluster state has diverged; continuing with this node's state, which is newer")
			err = m.noteIncarnation(incarnation)
		}
	default:
		m.log.Warn("the cluster state has diverged; this node adopts the leader's state")
		err = consensus.SetAside(m.raftDir())
	}
	if err != nil {
		m.log.Error("cannot resolve the diverged cluster state", "err", err) // the new Consensus finds the fork again
	}
	for err = m.openConsensus(); err != nil; err = m.openConsensus() {
		m.log.Error("cannot open the cluster state: this node still serves requests, but takes no part in configuration changes",
			"err", err)
		select {
		case <-ctx.Done():
			return
		case <-time.After(openAgain):
		}
	}
}

const openAgain = time.Second
