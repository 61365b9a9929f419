package member

import (
	"context"
	"slices"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// Leave ends the node's membership.
func (m *Member) Leave(ctx context.Context) error {
	if err := m.Apply(ctx, cluster.Command{At: time.Now(), Remove: &cluster.Remove{ID: m.id, Why: "left by itself"}}); err != nil {
		return err
	}
	m.noteRemoval("left by itself")
	return nil
}

// logLoweredReplicas names the models that have lost a desired replica with a removed node. Only the command line tells that itself.
func (m *Member) logLoweredReplicas(before *cluster.State, id cluster.NodeID) {
	for _, w := range before.Models {
		if slices.Contains(w.Nodes, id) && w.Replicas.NeedsAllOf(len(w.Nodes)) {
			m.log.Warn("a model has one desired replica less, because its placement named a node that was removed. "+
				"To add one, run `ollamamax place MODEL --also NODE`", "model", w.Name, "removed", before.Members[id].Name)
		}
	}
}

// noteRemoval notes that this node is no member any more. From now on it serves from its own engine alone.
func (m *Member) noteRemoval(why string) {
	if m.Removed() != "" {
		return
	}
	m.log.Warn("this node is no longer a member of the cluster and serves requests only from its own engine. To rejoin, start it with --join and a new token", "why", why)
	if err := m.deps.Disown(); err != nil {
		m.log.Error("cannot release the replicas that the cluster managed on this node", "err", err)
	}
	if err := m.kept.change(func(k *membership) { k.Removed = why }); err != nil {
		m.log.Error("cannot record that this node was removed", "err", err)
	}
	m.deps.Changed()
}
