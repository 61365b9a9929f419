package member

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/consensus"
	"github.com/ollamamax/ollamamax/internal/lib/periodic"
	"github.com/ollamamax/ollamamax/internal/lib/sharedfile"
)

// A node that leaves or is removed becomes a cluster of one. Each step can be repeated after a crash:
//
//  1. It records the removal. From then on its State is empty, so no API key or session of the old cluster is valid.
//  2. Once the old cluster no longer needs its vote, it sets the old State aside.
//  3. It founds a new cluster, with the settings that it had.

// leftByItself is the reason for the removal of a node that has asked for it.
const leftByItself = "left by itself"

// Leave ends the node's membership, and returns when it is a cluster of one.
func (m *Member) Leave(ctx context.Context) error {
	return m.Apply(ctx, cluster.Command{At: time.Now(), Remove: &cluster.Remove{ID: m.id, Why: leftByItself}})
}

// Left returns why this node is no longer in its former cluster. It returns "" once the node has an API key of its own or is no longer
// alone. Until then, whoever comes to it probably wants the former cluster.
func (m *Member) Left() string {
	if isInUse(m.State()) {
		return ""
	}
	return m.file.read().whyLeft()
}

// isInUse reports whether the owner of a node that has left has given its new cluster a key or a member.
func isInUse(s *cluster.State) bool { return len(s.Keys) > 0 || len(s.Members) > 1 }

// noteUse makes Left return "" for good if the node's new cluster is in use, even after its keys are revoked.
func (m *Member) noteUse(s *cluster.State) {
	if m.file.read().Left != "" && isInUse(s) {
		m.file.changeSoon(func(k *membership) { k.Left = "" })
	}
}

// logLoweredReplicas logs the models that have lost a desired replica with a removed node, because only the CLI reports that by itself.
func (m *Member) logLoweredReplicas(before *cluster.State, id cluster.NodeID) {
	for _, model := range before.Models {
		if slices.Contains(model.Nodes, id) && model.Replicas.NeedsAllOf(len(model.Nodes)) {
			m.log.Warn("a model has one desired replica less, because its placement named a node that was removed. "+
				"To add one, run `ollamamax place MODEL --also NODE`", "model", model.Name, "removed", before.Members[id].Name)
		}
	}
}

// noteRemoval records that this node is no longer a member, and has the goroutine that runs Raft take the further steps.
func (m *Member) noteRemoval(why string) {
	if !m.isRemoved.CompareAndSwap(false, true) {
		return
	}

	m.log.Warn("this node is no longer a member of the cluster, whose API keys end here. It becomes a single-node cluster; "+
		"`ollamamax doctor` says how to rejoin", "why", why)
	m.file.changeSoon(func(k *membership) { k.Removed = cmp.Or(why, "removed from the cluster") })
	if err := m.deps.Disown(); err != nil {
		m.log.Error("cannot release the replicas that the cluster managed on this node", "err", err)
	}
	if err := m.file.save(); err != nil {
		m.log.Error("cannot record that this node was removed", "err", err)
	}

	m.deps.MembersChanged()
	m.deps.Changed()
	periodic.Wake(m.removals)
}

const (
	checkLeavingEvery = 20 * time.Millisecond
	// ownClusterWait is how long a command that removes this node waits for its new cluster. A full disk may delay that for longer.
	ownClusterWait = 3 * disconnectDelay
)

// awaitOwnCluster returns when a removed node has founded its own cluster, or after ownClusterWait.
func (m *Member) awaitOwnCluster(ctx context.Context) {
	waitUntil(ctx, ownClusterWait, func() bool { return !m.isRemoved.Load() })
}

// awaitEndOfDuties returns when a removed node may close Raft: the old cluster's quorum no longer depends on it, and the command that
// removed it has its result. The node may never hear of either, so it waits only for as long as the others stay connected to it.
func (m *Member) awaitEndOfDuties(ctx context.Context) {
	c := m.consensus.Load()
	waitUntil(ctx, disconnectDelay, func() bool {
		hasVote := c != nil && slices.Contains(c.Status().Voters, m.id)
		return !hasVote && m.ownRemovals.Load() == 0
	})
}

func waitUntil(ctx context.Context, limit time.Duration, isDone func() bool) {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	for !isDone() {
		if !periodic.Sleep(ctx, checkLeavingEvery) {
			return
		}
	}
}

// keepFoundingOwnCluster calls foundOwnCluster until it succeeds or ctx ends. Meanwhile the node serves the clients that need no key.
func (m *Member) keepFoundingOwnCluster(ctx context.Context) {
	for {
		err := m.foundOwnCluster(ctx)
		if err == nil || ctx.Err() != nil {
			return
		}

		m.log.Error("cannot create a single-node cluster: this node still serves requests, but cannot create API keys", "err", err)
		if !periodic.Sleep(ctx, reopenEvery) {
			return
		}
	}
}

// foundOwnCluster makes a removed node a cluster of one. Its models stay, and count as added by a user. Raft must not be running.
func (m *Member) foundOwnCluster(ctx context.Context) error {
	m.forgetPeers(ctx)
	if err := m.Close(); err != nil {
		m.log.Warn("cannot close the cluster state", "err", err)
	}

	if m.file.read().Removed != "" {
		// This also saves the removal, which a full disk may have prevented. Without its State, the node must not start as a member.
		if err := m.keepSettings(); err != nil {
			return err
		}
		if err := m.giveUpState(); err != nil {
			return fmt.Errorf("set the state of the former cluster aside: %w", err)
		}
		// The token stays known, because a start script that still has it must not undo the removal.
		old := m.file.read()
		if err := m.writeMembership(&membership{Token: old.Token, HasLeft: true, Left: old.Removed, Settings: old.Settings}); err != nil {
			return err
		}
	}
	if err := m.foundCluster(ctx); err != nil {
		return err
	}

	m.isRemoved.Store(false)
	return nil
}

// keepSettings saves the former cluster's settings that applied to this node, because its own clients rely on them, such as on an alias.
// The webhook is that cluster's secret.
func (m *Member) keepSettings() error {
	// A State that has the removal has lost the values for this node alone. One that cannot be read must not keep the node from leaving.
	var settings cluster.Settings
	if last := m.settings.Load(); last != nil {
		settings = *last
	} else if state, err := consensus.ReadState(m.raftDir()); err == nil {
		settings = state.Settings.For(m.id)
	}
	return m.file.change(func(k *membership) { k.Settings = k.Settings.With(settings...).Without(cluster.Setting.Secret) })
}

// giveUpState sets the Raft folder aside. If the node has heard of a recovery, it has done that already, and the folder is empty: it must
// not take the place of the one with the State.
func (m *Member) giveUpState() error {
	if state, err := consensus.ReadState(m.raftDir()); err == nil && !state.Founded() {
		return sharedfile.RemoveAll(m.raftDir())
	}
	return consensus.SetAside(m.raftDir())
}

// forgetPeers drops what this node knows of the members of its former cluster.
func (m *Member) forgetPeers(ctx context.Context) {
	m.admission.Reset()
	m.host.Protect(nil)
	for id := range m.raftState().Members {
		if id != m.id && m.deps.Forget(id) {
			m.handlers.Go(func() { m.disconnectRemoved(ctx, id) })
		}
	}
}
