package consensus

import (
	"context"
	"slices"
	"time"

	"github.com/hashicorp/raft"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/periodic"
)

// fileSnapshots gives each snapshot a name of its own. Raft names it by its term, its index and the millisecond, and cannot
// store a second one with that name.
type fileSnapshots struct{ *raft.FileSnapshotStore }

// Create implements raft.SnapshotStore.
func (s fileSnapshots) Create(
	version raft.SnapshotVersion, index, term uint64, servers raft.Configuration, serversIndex uint64, trans raft.Transport,
) (raft.SnapshotSink, error) {
	<-time.After(time.Millisecond)
	return s.FileSnapshotStore.Create(version, index, term, servers, serversIndex, trans)
}

// renewSnapshot replaces a snapshot that names a single voter, once there are more, until ctx ends. Recover writes such a snapshot. If that
// voter lost its State and got the snapshot from a later leader, it would take itself for the whole cluster, and lead alone.
func (c *Consensus) renewSnapshot(ctx context.Context) {
	for checked := []cluster.NodeID(nil); ; { // the voters for which the snapshot is good enough
		changed := c.Changed()
		now := c.Status()
		if now.Quorum && len(now.Voters) > 1 && !slices.Equal(now.Voters, checked) {
			// Raft refuses a snapshot while a change of the voters is under way. Then the next round tries again.
			if c.snapshotHasOneVoter() {
				_ = c.call(ctx, func() raft.Future { return c.raft.Snapshot() })
			}
			if !c.snapshotHasOneVoter() {
				checked = now.Voters
			}
		}
		if !pause(ctx, changed, periodic.UntilTick(time.Second)) {
			return
		}
	}
}

func (c *Consensus) snapshotHasOneVoter() bool {
	list, err := c.store.snapshots.List()
	if err != nil || len(list) == 0 {
		return false
	}
	observes := func(s raft.Server) bool { return s.Suffrage != raft.Voter }
	return len(slices.DeleteFunc(slices.Clone(list[0].Configuration.Servers), observes)) == 1
}
