package consensus

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// Deps are the functions and connections that a Consensus needs. All are required.
type Deps struct {
	Self cluster.NodeID
	// Listen accepts Raft connections from members with the same incarnation of the cluster. Each recovery begins a new incarnation,
	// which is a Raft group of its own. Close closes the listener.
	Listen func(incarnation uint64) (net.Listener, error)
	// Dial connects to another member's listener of that incarnation.
	Dial func(ctx context.Context, to cluster.NodeID, incarnation uint64) (net.Conn, error)
	// Forward calls ApplyAsLeader on the leader. The leader's own errors keep their sentinel (see cluster.ErrorCode and
	// ErrorFromCode). Any other error means that the leader was not reached or its response was lost, and Apply tries again.
	Forward func(ctx context.Context, leader cluster.NodeID, c cluster.Command) (version uint64, err error)
	// Compare calls CompareAsLeader on the leader.
	Compare func(ctx context.Context, leader cluster.NodeID, p cluster.Position) (Comparison, error)
	// Position returns the position of another node's State.
	Position func(ctx context.Context, id cluster.NodeID) (cluster.Position, error)
	// Healthy reports whether a node seems to be alive. The leader considers a node reachable only if Healthy returns
	// true and the node also responds to Raft's messages.
	Healthy func(cluster.NodeID) bool
	// Electing reports whether this node knows no leader, but hears enough voters to expect one soon. It may be nil.
	Electing func() bool
	// Presence says whether the cluster can count on a member to be there, which decides who gets a vote. It may be nil.
	Presence func(cluster.NodeID) Presence
	// IsScalable says that an orchestrator adds and stops the nodes, so that a stopped one may never return. See servers.go.
	IsScalable bool
	// Votes reports whether a member may be a voter. A member that may not is an observer, unless it is the only member.
	Votes func(cluster.NodeID) bool
	Log   *slog.Logger

	open func(dir string, log *slog.Logger) (*store, error) // openStore, except in tests
}

// Consensus is a node's part in Raft.
type Consensus struct {
	cfg  Config
	deps Deps
	log  *slog.Logger

	raft   *raft.Raft
	trans  *transport
	stream *stream
	store  *store
	fsm    *fsm

	changed   signal                     // after a change of State, of the leader, or of Raft's configuration
	leaving   atomic.Bool                // HandOver was called
	finishing atomic.Bool                // AnnounceStop was called
	fork      atomic.Pointer[Comparison] // set once the leader is found to lack committed changes

	incarnation uint64        // see Incarnation
	closing     chan struct{} // closed when this node sends no more messages

	mu      sync.Mutex
	closed  bool           // call returns an error
	pending sync.WaitGroup // running calls

	closeOnce sync.Once
	closeErr  error
}

// Open opens the replicated state in cfg.Dir and joins its cluster. Without such a state the node waits for Found, or until
// it is a member and a leader sends the state.
//
// Open returns an error if another process uses the directory, or if the files are damaged.
func Open(cfg Config, deps Deps) (_ *Consensus, err error) {
	c := &Consensus{cfg: cfg.withDefaults(), deps: deps, log: deps.Log, closing: make(chan struct{})}
	if c.deps.open == nil {
		c.deps.open = openStore
	}
	if c.deps.Electing == nil {
		c.deps.Electing = func() bool { return false }
	}

	known, err := c.openState()
	if err != nil {
		return nil, err
	}
	known = newest(known, c.cfg.Known)
	c.store.closing = c.closing
	c.fsm = newFSM(c.store, known, &c.changed, c.log)
	c.incarnation = max(known.Incarnation, cfg.Incarnation)

	listener, err := deps.Listen(c.incarnation)
	if err != nil {
		_ = c.store.close()
		return nil, err
	}
	c.stream = newStream(deps.Self, listener, func(ctx context.Context, to cluster.NodeID) (net.Conn, error) {
		return deps.Dial(ctx, to, c.incarnation)
	})
	c.trans = newTransport(c.stream, raftLogger(c.log), c.whyExcluded)
	c.trans.replicates = c.replicates

	logs := interruptingStore{c.store, &c.trans.rest}
	stable := retryingStore{c.store.stable, c.store}
	c.raft, err = raft.NewRaft(c.raftConfig(), c.fsm, logs, stable, c.store.snapshots, c.trans)
	if err != nil {
		_ = c.trans.Close()
		_ = c.store.close()
		return nil, unreadableError(cfg.Dir, err)
	}

	c.stream.accepts.Store(new(c.acceptsFrom))
	c.raft.RegisterObserver(raft.NewObserver(nil, false, c.onObservation))
	return c, nil
}

// onObservation ends the idle mode and wakes the waiters when the leader, this node's role or the peers have changed. It is registered as
// the filter of an observer without a channel, so it lets nothing through.
func (c *Consensus) onObservation(o *raft.Observation) bool {
	switch o.Data.(type) {
	case raft.LeaderObservation, raft.RaftState, raft.PeerObservation:
		c.trans.rest.interrupt()
		c.changed.notify()
	}
	return false
}

// openState opens the store and returns the newest committed State in it. If the cluster has been recovered since then, the folder is set
// aside, and the node begins with an empty one. The old State is used until the new one arrives.
func (c *Consensus) openState() (known *cluster.State, err error) {
	// There is a second round only after the folder was set aside. known then remains the State of the first round.
	for {
		c.store, err = c.deps.open(c.cfg.Dir, c.log)
		if err != nil {
			return nil, err
		}

		state, err := c.store.replay()
		if err != nil {
			_ = c.store.close()
			return nil, unreadableError(c.cfg.Dir, err)
		}

		if known == nil {
			known = state
		}
		hasFallback := c.cfg.Known != nil && c.cfg.Known.Founded()
		if !known.Founded() && !hasFallback {
			c.cfg.Known = stateSetAside(c.cfg, c.deps.Self, c.log)
		}

		// A log from before a recovery would keep the leader from sending the recovered State.
		if !state.Founded() && c.cfg.Incarnation > 0 {
			if err := c.store.dropFirstLog(); err != nil {
				_ = c.store.close()
				return nil, fmt.Errorf("drop the log from before a recovery: %w", err)
			}
		}

		if !state.Founded() || state.Incarnation >= c.cfg.Incarnation {
			return known, nil
		}

		err = c.store.close()
		if err == nil && c.cfg.Dir != "" {
			err = SetAside(c.cfg.Dir)
		}
		if err != nil {
			return nil, fmt.Errorf("set an older cluster state aside: %w", err)
		}
		c.log.Warn("the cluster was recovered without this node, which now adopts the recovered cluster state", "old", oldFolder(c.cfg.Dir))
	}
}

// Incarnation returns the incarnation of the cluster whose Raft group this node belongs to. If the State is of an older one, the new
// State has not arrived yet.
func (c *Consensus) Incarnation() uint64 { return c.incarnation }

// Run adapts Raft's configuration to the members while this node leads, and Raft's timeouts to the load of the machine. It also compares
// this node's State with the leader's. It returns nil when ctx ends.
func (c *Consensus) Run(ctx context.Context) error {
	var wg sync.WaitGroup
	wg.Go(func() { c.adjustTimeouts(ctx) })
	wg.Go(func() { c.keepComparing(ctx) })
	wg.Go(func() { c.renewSnapshot(ctx) })

	err := c.WhileLeader(ctx, c.reconcile)
	wg.Wait()
	return err
}

// Close stops Raft and closes all files and connections. It does not inform the other nodes: see HandOver. It may be called again.
func (c *Consensus) Close() error {
	c.closeOnce.Do(func() {
		// The connections are closed first, so that no message delays the other steps, and a leader with peers steps down.
		_ = c.stream.Close()
		close(c.closing)
		c.awaitPending()

		// This change of Raft's state also ends the leader's idle mode.
		if err := c.raft.Shutdown().Error(); err != nil {
			c.closeErr = fmt.Errorf("stop raft: %w", err)
		}

		c.trans.CloseStreams()
		if err := c.store.close(); err != nil {
			c.closeErr = errors.Join(c.closeErr, fmt.Errorf("close cluster state: %w", err))
		}
		c.changed.notify()
	})
	return c.closeErr
}

// acceptsFrom reports whether this node accepts Raft messages from a member. While there is a leader, only voters may
// send messages. Otherwise Raft would believe any member that claims to be the leader.
func (c *Consensus) acceptsFrom(from cluster.NodeID) bool {
	st := c.Status()
	return st.Leader == "" || slices.Contains(st.Voters, from)
}

// call runs an operation of Raft and waits for its result. If ctx ends first, the operation goes on: a disk may hang for minutes. All
// operations must use call, because Close waits for them.
func (c *Consensus) call(ctx context.Context, f func() raft.Future) error {
	c.mu.Lock()
	if c.closed {
		c.mu.Unlock()
		return raft.ErrRaftShutdown
	}
	done := make(chan error, 1)
	c.pending.Go(func() { done <- f().Error() })
	c.mu.Unlock()

	select {
	case err := <-done:
		return err
	case <-ctx.Done():
		return ctx.Err()
	}
}

// awaitPending refuses new calls and waits for the running ones, because after its shutdown Raft would never complete
// some of them. Without connections, Raft completes them when its lease has ended, unless the disk hangs.
func (c *Consensus) awaitPending() {
	c.mu.Lock()
	c.closed = true
	c.mu.Unlock()

	done := make(chan struct{})
	go func() {
		c.pending.Wait()
		close(done)
	}()

	t := time.NewTimer(c.cfg.ApplyTimeout + ioTimeout)
	defer t.Stop()
	select {
	case <-done:
	case <-t.C:
		c.log.Warn("Raft is not responding; stopping anyway")
	}
}

func (c *Consensus) raftConfig() *raft.Config {
	rc := raft.DefaultConfig()
	rc.LocalID = raft.ServerID(c.deps.Self)
	rc.HeartbeatTimeout = heartbeat
	rc.ElectionTimeout = heartbeat
	rc.LeaderLeaseTimeout = lease

	// CommitTimeout is how long a follower may wait to learn that a command was committed. It is also the time between two
	// empty messages to each follower, unless the leader rests.
	rc.CommitTimeout = heartbeat * 5 / 6

	rc.SnapshotThreshold = c.cfg.SnapshotAfter
	rc.SnapshotInterval = c.cfg.SnapshotEvery
	rc.TrailingLogs = c.cfg.SnapshotAfter
	// If responses are lost, a follower has up to MaxAppendEntries more than its leader knows. It must keep these, or it refuses all
	// others.
	rc.MaxAppendEntries = int(min(512, c.cfg.SnapshotAfter/2))

	// A removed node closes Raft itself.
	rc.ShutdownOnRemove = false
	rc.NoLegacyTelemetry = true
	rc.Logger = raftLogger(c.log)
	return rc
}

// lostStateAdvice is the advice for a node whose Raft state is lost.
const lostStateAdvice = "delete identity.key, membership.json and raft in the data directory, and join the cluster again. " +
	"If this is the only node of its cluster, restore a backup of the whole data directory instead"

func unreadableError(dir string, err error) error {
	return fmt.Errorf("open cluster state in %s: %w; unless a version mismatch is the cause, %s", dir, err, lostStateAdvice)
}

// server returns a node's id and address in Raft.
func server(id cluster.NodeID) (raft.ServerID, raft.ServerAddress) {
	return raft.ServerID(id), raft.ServerAddress(id)
}

// waitForChange waits for a change, for d, or for the end of ctx. It returns false if ctx has ended.
func waitForChange(ctx context.Context, changed <-chan struct{}, d time.Duration) bool {
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-changed:
	case <-t.C:
	case <-ctx.Done():
	}
	return ctx.Err() == nil
}
