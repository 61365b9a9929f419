package consensus

import (
	"context"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// CatchUp returns when this node's State has all changes that were committed before the call. It changes no State. The error wraps
// cluster.ErrNoQuorum if no leader confirms that within Config.ApplyTimeout.
func (c *Consensus) CatchUp(ctx context.Context) error {
	ctx, cancel := c.withApplyTimeout(ctx)
	defer cancel()

	for {
		changed := c.Changed()
		comparison, err := c.compareWithLeader(ctx)
		if err == nil && comparison.Follows && c.waitForVersion(ctx, comparison.Version) == nil {
			return nil
		}

		if !waitForChange(ctx, changed, retryEvery) {
			return c.timeoutError(cluster.Command{}, err, false)
		}
	}
}

// compareWithLeader has the leader, which may be this node, compare its State with this node's.
func (c *Consensus) compareWithLeader(ctx context.Context) (Comparison, error) {
	switch leader := c.Status().Leader; leader {
	case "":
		return Comparison{}, cluster.ErrNoQuorum
	case c.deps.Self:
		return c.CompareAsLeader(ctx, c.State().Position())
	default:
		return c.deps.Compare(ctx, leader, c.State().Position())
	}
}
