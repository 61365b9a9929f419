package consensus

import (
	"cmp"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// Config configures a node's part in Raft. A zero field means its default. All changes need a restart.
type Config struct {
	// Dir contains raft.db and snapshots/. "" keeps everything in memory, for tests.
	Dir string
	// Incarnation is the greatest incarnation of the cluster that this node has heard of. Each recovery begins a greater one.
	// A State of an older incarnation in Dir is set aside.
	Incarnation uint64
	// Known is a State to use until this node has a newer one. It is nil or empty if there is none.
	Known *cluster.State
	// ClusterID is the cluster that this node belongs to, or "" if unknown. While Dir has no State, the State that was last set aside is
	// used if it belongs to this cluster.
	ClusterID string
	// Voters (cluster.voters) is the maximum number of voters, default 5. n voters survive (n-1)/2 failures at once.
	// More voters make writes a little slower. An even number counts as the odd number below it.
	Voters int

	// The others are only changed by tests.

	// ApplyTimeout is how long Apply may take to commit a command, including the wait for a leader, default 5 s. An election extends it.
	ApplyTimeout time.Duration
	// ReplaceAfter is how long a voter must have been unreachable before an observer replaces it, default 5 s. With a
	// shorter time the cluster can survive the next failure sooner. With a longer time votes move less often.
	ReplaceAfter time.Duration
	// SnapshotAfter is the number of log entries after which Raft writes a snapshot, default 1024.
	SnapshotAfter uint64
	// SnapshotEvery is the time between two checks of the log's length, default 2 min.
	SnapshotEvery time.Duration
}

const (
	// heartbeat is how long a follower waits for its leader before it starts an election, and a candidate for votes. Raft
	// chooses each timeout at random between this value and twice this value. The leader sends a heartbeat after a tenth
	// of it. The node itself adjusts both timeouts: see timeouts.go.
	heartbeat = 500 * time.Millisecond
	// lease is how long a leader without contact to a majority remains the leader. With half of this value, machines whose CPUs were
	// overloaded tenfold elected one leader after another. Raft allows no lease above the followers' timeout, so a longer one would
	// slow down every start and every replacement of a dead leader. A stalled leader therefore steps down, and commands wait: see Electing.
	lease = heartbeat
	// ioTimeout is the timeout for each message to a peer, including the connection. After a network failure, an old
	// connection can delay heartbeats for this long.
	ioTimeout = 2 * time.Second
	// steadyAfter is how long an observer must have been reachable before it may become a voter.
	steadyAfter = time.Second
	// reconcileEvery is how often the leader checks its peers' health.
	reconcileEvery = 500 * time.Millisecond
)

func (c Config) withDefaults() Config {
	c.Voters = cmp.Or(c.Voters, 5)
	c.ApplyTimeout = cmp.Or(c.ApplyTimeout, 5*time.Second)
	c.ReplaceAfter = cmp.Or(c.ReplaceAfter, 5*time.Second)
	c.SnapshotAfter = cmp.Or(c.SnapshotAfter, 1024)
	c.SnapshotEvery = cmp.Or(c.SnapshotEvery, 2*time.Minute)
	return c
}
