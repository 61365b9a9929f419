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

// onOldBranch tells whether the node follows another State than its cluster.
func (m *Member) onOldBranch() bool {
	c := m.consensus.Load()
	return c != nil && (c.Fork() != nil || c.Incarnation() < m.Incarnation())
}

// findRecovered looks for a cluster that was recovered without this node. It believes only a leader of that cluster, and not a member that
// tells an incarnation: nobody may have the State for it, and this node would give up its own.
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
		asked, cancel := context.WithTimeout(ctx, lookTimeout)
		leader, err := m.compareWithLeader(asked, id, c.State().Position())
		cancel()
		if err == nil { // else it does not lead, or not yet
			m.heardIncarnation(leader.Incarnation)
		}
	}
}

// heardIncarnation notes which incarnation the cluster has. If this node follows an older one, it changes soon.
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

// changeBranch ends a fork of the agreed State. If the cluster was recovered without this node, the node takes over the recovered State. If
// the leader lacks changes that the cluster had agreed on, the State with more changes wins. If the disk refuses that, changeBranch tries again until ctx
// ends: the node still answers prompts.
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
		if incarnation, err = consensus.Recover(consensus.Config{Dir: m.raftDir(), Incarnation: m.Incarnation(), Known: state}, m.id, nil, m.log); err == nil {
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
		m.log.Error("cannot open the cluster state: this node still serves requests, but takes no part in configuration changes", "err", err)
		select {
		case <-ctx.Done():
			return
		case <-time.After(openAgain):
		}
	}
}

const openAgain = time.Second
