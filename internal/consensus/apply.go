package consensus

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/hashicorp/raft"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// retryEvery is the longest time between two attempts.
const retryEvery = 100 * time.Millisecond

// foundTimeout is how long Found repeats its command.
const foundTimeout = time.Minute

// Apply proposes a command through the leader and returns when this node's own State includes it. If there is no
// leader, or the leader is lost, Apply tries again until the end of ctx or of Config.ApplyTimeout. Once the command is committed,
// Apply waits up to as long again for this node to receive it, so that a slow election does not turn a success into an error.
//
// The error wraps a sentinel of State.Apply if the command was refused, cluster.ErrNoQuorum if it could not be committed, and
// cluster.ErrUncertain if it may have taken effect.
func (c *Consensus) Apply(ctx context.Context, command cluster.Command) error {
	command.By = c.deps.Self

	// With Since, the State can tell whether it still remembers all commands of which this one may be a repetition.
	if command.ID != "" {
		command.Since = c.State().Version
	}
	if _, err := command.Encode(); err != nil {
		return err
	}

	version, err := c.commit(ctx, command)
	if err != nil {
		return err
	}

	ctx, cancel := c.withApplyTimeout(ctx)
	defer cancel()
	return c.waitForVersion(ctx, version)
}

// commit has the leader commit a command, and returns the version of the State that includes it.
func (c *Consensus) commit(ctx context.Context, command cluster.Command) (uint64, error) {
	ctx, cancel := c.withApplyTimeout(ctx)
	defer cancel()

	// last is the error of the last attempt for which there was a leader. uncertain says that some attempt may have taken effect.
	var last error
	uncertain := false
	for {
		changed := c.Changed()
		version, proposed, err := c.propose(ctx, command)
		switch {
		case err == nil:
			return version, nil
		case errors.Is(err, cluster.ErrOutdated) && uncertain:
			return 0, c.timeoutError(command, err, true)
		case errors.Is(err, cluster.ErrOutdated):
			// This node lags, and the command had no effect, so the attempt does not count.
			command.Since = c.State().Version
			proposed = false
		case !retryable(err):
			return 0, err
		}

		if proposed {
			last = err
			hadNoEffect := errors.Is(err, cluster.ErrNotLeader) || errors.Is(err, cluster.ErrNoQuorum)
			uncertain = uncertain || !hadNoEffect
			// Again tells the State that an earlier attempt may still be on its way to the leader.
			command.Again = uncertain && command.ID != ""
		}

		if !waitForChange(ctx, changed, retryEvery) {
			return 0, c.timeoutError(command, last, uncertain)
		}
	}
}

// ApplyAsLeader proposes a command on this node and returns the version of the State that includes it. A node that does
// not lead returns cluster.ErrNotLeader. Deps.Forward calls ApplyAsLeader on the leader. The caller there must set
// command.By to the member that sent it.
func (c *Consensus) ApplyAsLeader(ctx context.Context, command cluster.Command) (version uint64, err error) {
	data, err := command.Encode()
	if err != nil {
		return 0, err
	}

	ctx, cancel := context.WithTimeout(ctx, c.cfg.ApplyTimeout)
	defer cancel()
	var f raft.ApplyFuture
	err = c.call(ctx, func() raft.Future {
		f = c.raft.Apply(data, c.cfg.ApplyTimeout)
		return f
	})
	if err != nil {
		return 0, raftError("apply "+command.Kind(), err)
	}

	refused, _ := f.Response().(error)
	return c.State().Version, refused
}

// Found creates a cluster with this node as its only member. The command comes from cluster.NewFound. The error wraps
// cluster.ErrAlreadyFounded if the node already belongs to a cluster.
func (c *Consensus) Found(ctx context.Context, command cluster.Command) error {
	if command.Found == nil || command.Found.ID != c.deps.Self {
		return fmt.Errorf("create cluster: the command is not for this node: %w", cluster.ErrBadCommand)
	}
	if c.State().Founded() {
		return fmt.Errorf("create cluster: this node belongs to cluster %s: %w", c.State().ClusterID, cluster.ErrAlreadyFounded)
	}

	id, addr := server(c.deps.Self)
	alone := raft.Configuration{Servers: []raft.Server{{Suffrage: raft.Voter, ID: id, Address: addr}}}
	err := c.call(ctx, func() raft.Future { return c.raft.BootstrapCluster(alone) })
	switch {
	case errors.Is(err, raft.ErrCantBootstrap):
		// Either an earlier Found was interrupted here, or the log belongs to another cluster.
		servers := c.raft.GetConfiguration().Configuration().Servers
		if len(servers) != 1 || servers[0] != alone.Servers[0] {
			return fmt.Errorf("create cluster: the data directory holds another cluster's log: %w", cluster.ErrAlreadyFounded)
		}
	case err != nil:
		return fmt.Errorf("create cluster: %w", err)
	}

	// A single node always has a quorum. If the command times out anyway, the node may just be very busy, so try again.
	began := time.Now()
	for {
		err = c.Apply(ctx, command)
		if c.State().Founded() {
			return nil
		}

		timedOut := errors.Is(err, cluster.ErrNoQuorum) || errors.Is(err, cluster.ErrUncertain)
		if !timedOut || ctx.Err() != nil || time.Since(began) > foundTimeout {
			return err
		}
	}
}

// propose makes one attempt to commit a command. proposed is false if there was no leader.
func (c *Consensus) propose(ctx context.Context, command cluster.Command) (version uint64, proposed bool, err error) {
	switch leader := c.Status().Leader; leader {
	case "":
		return 0, false, cluster.ErrNoQuorum
	case c.deps.Self:
		version, err = c.ApplyAsLeader(ctx, command)
	default:
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()

		// A command with an id is safe to repeat, so the attempt can be given up as soon as another node leads.
		if command.ID != "" {
			go c.awaitOtherLeader(ctx, leader, cancel)
		}

		// A refusal reads the same on every node. Only a failure to get a decision names the leader.
		version, err = c.deps.Forward(ctx, leader, command)
		if err != nil && retryable(err) {
			err = fmt.Errorf("ask leader %s to %s: %w", c.name(leader), command.Kind(), err)
		}
	}
	return version, true, err
}

// awaitOtherLeader calls found when another node leads. The old leader may never respond: its machine may be off, or its disk may hang.
func (c *Consensus) awaitOtherLeader(ctx context.Context, old cluster.NodeID, found func()) {
	for ctx.Err() == nil {
		changed := c.Changed()
		if leader := c.Status().Leader; leader != "" && leader != old {
			found()
			return
		}
		waitForChange(ctx, changed, time.Hour)
	}
}

// waitForVersion waits until this node's State has at least the given version.
func (c *Consensus) waitForVersion(ctx context.Context, version uint64) error {
	for {
		changed := c.Changed()
		if c.State().Version >= version {
			return nil
		}
		if !waitForChange(ctx, changed, time.Hour) {
			return fmt.Errorf("wait for this node to catch up: the change was committed, but this node has not received it yet: %w",
				ctx.Err())
		}
	}
}

// timeoutError explains why a command was not confirmed in time: either its outcome is uncertain, or there is no quorum.
func (c *Consensus) timeoutError(command cluster.Command, last error, uncertain bool) error {
	if uncertain {
		return fmt.Errorf("apply %s: the leader was lost in the meantime; check whether the change took effect before you repeat it: %w (last: %v)",
			command.Kind(), cluster.ErrUncertain, last)
	}

	var names []string
	up := 0
	for _, v := range c.Status().Voters {
		names = append(names, c.name(v))
		if v == c.deps.Self || c.deps.Healthy(v) {
			up++
		}
	}
	return cluster.NoMajority(names, up)
}

// name returns a member's name, or the id of another node.
func (c *Consensus) name(id cluster.NodeID) string {
	if m, ok := c.State().Members[id]; ok {
		return m.Name
	}
	return string(id)
}

// retryable reports whether another attempt may succeed. It is false if the command was refused.
func retryable(err error) bool {
	switch cluster.ErrorCode(err) {
	case "", cluster.ErrorCode(cluster.ErrNotLeader), cluster.ErrorCode(cluster.ErrNoQuorum), cluster.ErrorCode(cluster.ErrUncertain):
		return true
	}
	return false
}

// raftError wraps Raft's error and a sentinel that says whether the command may have taken effect.
func raftError(what string, err error) error {
	sentinel := cluster.ErrUncertain
	switch {
	case errors.Is(err, raft.ErrNotLeader) || errors.Is(err, raft.ErrLeadershipTransferInProgress):
		sentinel = cluster.ErrNotLeader
	case errors.Is(err, raft.ErrEnqueueTimeout):
		sentinel = cluster.ErrNoQuorum
	case errors.Is(err, raft.ErrRaftShutdown):
		return fmt.Errorf("%s: this node is stopping: %w", what, sentinel)
	}
	return fmt.Errorf("%s: %w: %w", what, sentinel, err)
}
