package consensus

import (
	"context"
	"time"

	"github.com/hashicorp/raft"

	"github.com/ollamamax/ollamamax/internal/lib/periodic"
)

// leaderOverdue is the silence after which a follower expects an election, even if its leader was at rest.
const leaderOverdue = restBeat + heartbeat

// Electing reports whether a leader is being elected, or is about to be. A busy follower raises its timeouts, so it may
// still name a leader that has stepped down seconds ago.
func (c *Consensus) Electing() bool {
	isFollower := c.raft.State() == raft.Follower && c.Status().Leader != ""
	missesLeader := isFollower && time.Since(c.raft.LastContact()) > leaderOverdue
	return missesLeader || c.deps.Electing()
}

// withApplyTimeout limits a wait for the leader to Config.ApplyTimeout, or to the end of an election if that is later.
func (c *Consensus) withApplyTimeout(ctx context.Context) (context.Context, context.CancelFunc) {
	return periodic.WithExtendedTimeout(ctx, c.cfg.ApplyTimeout, c.Electing)
}
