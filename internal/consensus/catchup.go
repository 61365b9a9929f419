package consensus

import (
	"context"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// CatchUp returns when this node's State has all changes that were committed before the call. It changes no State. The error wraps
// cluster.ErrNoQuorum if no leader confirms that within Config.ApplyTimeout.
func (c *Consensus) CatchUp(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, c.cfg.ApplyTimeout)
	defer cancel()
	for {
		changed := c.Changed()
		leaders, err := Comparison{}, cluster.ErrNoQuorum
		switch leader := c.Status().Leader; leader {
		case "":
		case c.deps.Self:
			leaders, err = c.CompareAsLeader(ctx, c.State().Position())
		default:
			leaders, err = c.deps.Compare(ctx, leader, c.State().Position())
		}
		if err == nil && leaders.Follows && c.waitForVersion(ctx, leaders.Version) == nil {
			return nil
		}
		if !pause(ctx, changed, retryEvery) {
			return c.timeoutError(cluster.Command{}, err, false)
		}
	}
}
