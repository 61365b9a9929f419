package member

import (
	"context"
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
