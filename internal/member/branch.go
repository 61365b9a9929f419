package member

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/consensus"
	"github.com/ollamamax/ollamamax/internal/lib/periodic"
)

// The history of the replicated State can split into branches in two ways. A recovery begins a new incarnation of the cluster, which has
// a greater number, and leaves the other nodes on the old one. Or a leader that was restored from a backup lacks committed changes,
// which is called a fork. This file brings a node back onto the same branch as its cluster.

// noteIncarnation keeps the greatest incarnation of the cluster that this node has heard of.
func (m *Member) noteIncarnation(heard uint64) error {
	if heard <= m.Incarnation() {
		return nil
	}
	return m.file.change(func(k *membership) { k.Incarnation = max(k.Incarnation, heard) })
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

	// Without a State, the View does not show the members that this node was told of when it joined.
	if !c.State().Founded() {
		ids = slices.Collect(maps.Keys(m.file.read().Addrs))
	}

	for _, id := range ids {
		asked, cancel := context.WithTimeout(ctx, askMembersTimeout)
		leader, err := m.compareWithLeader(asked, id, c.State().Position())
		cancel()
		// An error means that this peer is not the leader, or not yet.
		if err == nil {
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

// checkBranch asks the goroutine that runs Raft to call changeBranch, if this node is on an old branch.
func (m *Member) checkBranch() {
	if m.onOldBranch() {
		periodic.Wake(m.branches)
	}
}

// changeBranch resolves a fork of the replicated State. If the cluster was recovered without this node, the node adopts the recovered
// State. If the leader lacks committed changes, the State with more changes wins. After a disk error, changeBranch retries until ctx
// ends, while the node keeps serving requests.
func (m *Member) changeBranch(ctx context.Context) {
	// The State and the fork can still be read after Close.
	old := m.consensus.Load()
	if err := old.Close(); err != nil {
		m.log.Warn("cannot close the cluster state", "err", err)
	}

	// If this fails, the new Consensus finds the fork again.
	if err := m.resolveFork(old.State(), old.Fork()); err != nil {
		m.log.Error("cannot resolve the diverged cluster state", "err", err)
	}

	// Opening Raft sets the State of an older incarnation aside.
	for {
		err := m.openConsensus()
		if err == nil {
			return
		}

		m.log.Error("cannot open the cluster state: this node still serves requests, but takes no part in configuration changes",
			"err", err)
		if !periodic.Sleep(ctx, reopenEvery) {
			return
		}
	}
}

// resolveFork decides between this node's State and the leader's, which fork describes. Raft must be closed.
func (m *Member) resolveFork(own *cluster.State, fork *consensus.Comparison) error {
	if fork == nil {
		return nil
	}
	leadersVersion := fork.Version
	if own.Version <= leadersVersion {
		m.log.Warn("the cluster state has diverged; this node adopts the leader's state")
		return consensus.SetAside(m.raftDir())
	}

	// A recovery makes the other nodes adopt this node's State.
	cfg := consensus.Config{Dir: m.raftDir(), Incarnation: m.Incarnation(), Known: own}
	incarnation, err := consensus.Recover(cfg, m.id, nil, m.log)
	if err != nil {
		return err
	}
	m.log.Warn("the cluster state has diverged; continuing with this node's state, which is newer")
	return m.noteIncarnation(incarnation)
}

// reopenEvery is the pause between two attempts to open Raft.
const reopenEvery = time.Second
