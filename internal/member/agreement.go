package member

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/consensus"
	"github.com/ollamamax/ollamamax/internal/lib/periodic"
	"github.com/ollamamax/ollamamax/internal/mesh/peercall"
)

// State returns this node's copy of the replicated State, which may lag. It is never nil.
func (m *Member) State() *cluster.State {
	if c := m.consensus.Load(); c != nil {
		return c.State()
	}
	return cluster.NewState()
}

// Agreed returns this node's Raft status.
func (m *Member) Agreed() consensus.Status {
	if c := m.consensus.Load(); c != nil {
		return m.explainLostState(c.Status())
	}
	return consensus.Status{}
}

// openConsensus opens the Raft state in the data directory. If there is none, the node waits for a leader to send it.
func (m *Member) openConsensus() error {
	c, err := consensus.Open(consensus.Config{
		Dir: m.raftDir(), Voters: m.cfg.Voters, Incarnation: m.Incarnation(), ClusterID: m.kept.read().ClusterID, Known: m.State(),
	}, consensus.Deps{
		Self:   m.id,
		Listen: func(incarnation uint64) (net.Listener, error) { return m.host.Listen(raftProtocol(incarnation)) },
		Dial: func(ctx context.Context, id cluster.NodeID, incarnation uint64) (net.Conn, error) {
			return m.host.Dial(ctx, id, raftProtocol(incarnation))
		},
		Forward: m.forwardCommand, Compare: m.compareWithLeader,
		Position: func(ctx context.Context, id cluster.NodeID) (p cluster.Position, err error) {
			return p, m.peers.Call(ctx, id, http.MethodGet, positionPath, nil, &p)
		},
		Healthy: m.deps.Healthy, Presence: m.deps.Presence, IsScalable: m.cfg.Secret != "",
		Votes: func(id cluster.NodeID) bool { return m.deps.View().MayVote(id) },
		Log:   m.log,
	})
	if err != nil {
		return err
	}
	m.consensus.Store(c)
	return m.noteIncarnation(c.State().Incarnation)
}

// raftProtocol is the protocol of Raft among the nodes that follow the same incarnation of the cluster.
func raftProtocol(incarnation uint64) string {
	if incarnation == 0 {
		return "raft/1"
	}
	return fmt.Sprintf("raft/1/%x", incarnation)
}

// Apply commits a command through Raft.
func (m *Member) Apply(ctx context.Context, c cluster.Command) error {
	agreement, err := m.agreement()
	if err != nil {
		return err
	}
	if err := m.Supported(ctx, c); err != nil {
		return err
	}
	c.ID = cluster.NewCommandID()
	if checkSupported(m.deps.View(), 0, cluster.Command{ID: c.ID}.Format()) != nil { // an earlier version does not know ids
		c.ID = ""
	}
	before := m.State()
	leaves := c.Remove != nil && c.Remove.ID == m.id
	if leaves {
		err = m.stepDown(ctx, agreement)
	}
	if err == nil {
		err = agreement.Apply(ctx, c)
	}
	if err != nil && leaves {
		agreement.Stay()
	}
	if err != nil {
		return err
	}
	if c.Remove != nil {
		m.logLoweredReplicas(before, c.Remove.ID)
	}
	if c.Remove != nil && !leaves { // the operator may switch that machine off as soon as this returns
		agreement.AwaitLossOfVote(ctx, c.Remove.ID)
	}
	m.deps.Publish() // the caller must see the effect of its command
	return nil
}

// CatchUp returns when this node's State has everything that was committed before the call.
func (m *Member) CatchUp(ctx context.Context) error {
	agreement, err := m.agreement()
	if err != nil {
		return err
	}
	return agreement.CatchUp(ctx)
}

// Check returns cluster.ErrNotMember on a node that belongs to no cluster.
func (m *Member) Check() error {
	_, err := m.agreement()
	return err
}

// agreement returns this node's Consensus, or cluster.ErrNotMember.
func (m *Member) agreement() (*consensus.Consensus, error) {
	c := m.consensus.Load()
	if c == nil || m.Removed() != "" {
		return nil, cluster.Explained(cluster.ErrNotMember, "this node has left its cluster")
	}
	return c, nil
}

// Supported returns an error if the version of some member does not know a command. The leader decides, because this node may never
// have met a member that is offline. This node decides only if the leader does not respond, or is too old to be asked.
func (m *Member) Supported(ctx context.Context, c cluster.Command) error {
	format := c.Format()
	leader := m.Agreed().Leader
	if format <= cluster.OldestPeerFormat || leader == "" || leader == m.id {
		return m.supportedHere(ctx, format)
	}
	asking, cancel := context.WithTimeout(ctx, 2*peercall.GatherTimeout) // the leader may ask other nodes in turn
	defer cancel()
	err := m.peers.Call(asking, leader, http.MethodPost, supportedPath, neededFormat{format}, &struct{}{})
	if err == nil || errors.Is(err, cluster.ErrNotAllowed) {
		return err
	}
	return m.supportedHere(ctx, format)
}

// supportedHere is checkSupported with what this node knows. It first asks the members that have just arrived for their versions.
func (m *Member) supportedHere(ctx context.Context, format int) error {
	leastFormat := m.State().LeastFormat
	if format > max(cluster.OldestPeerFormat, leastFormat) {
		m.deps.Publish()
		arrived := slices.DeleteFunc(m.others(), func(node *cluster.Node) bool { return node.Version != "" })
		m.askUntilDone(ctx, arrived, m.deps.Meet)
		m.deps.Publish()
	}
	return checkSupported(m.deps.View(), leastFormat, format)
}

// checkSupported refuses a format of commands that some member may not know. That member, even if it is offline now, would follow
// no more changes. A member of unknown version counts as the oldest that can follow a State with this LeastFormat.
func checkSupported(v *cluster.View, leastFormat, format int) error {
	for _, node := range v.Nodes {
		unknown := node.Version == ""
		reads := node.StateFormat
		if unknown {
			reads = max(cluster.OldestPeerFormat, leastFormat)
		}
		if reads >= format {
			continue
		}
		why := " runs an older version of OllamaMax, which does not support this change"
		switch {
		case unknown:
			why = " has not reported its version of OllamaMax, which may not support this change: start it and try again, or remove it"
		case node.Condition == cluster.Dead:
			why += ", and is unreachable: upgrade it first, or remove it"
		default:
			why += ": upgrade it first"
		}
		return cluster.Explained(cluster.ErrNotAllowed, node.Name+why)
	}
	return nil
}

// runConsensus runs Raft until ctx ends, and changes to another cluster when asked to.
func (m *Member) runConsensus(ctx context.Context) error {
	for ctx.Err() == nil {
		if err := m.runUntilMove(ctx); err != nil {
			return err
		}
	}
	return nil
}

// runUntilMove runs Raft for one cluster, until ctx ends or the node has moved to another cluster or branch.
func (m *Member) runUntilMove(ctx context.Context) error {
	member, leave := context.WithCancel(ctx)
	defer leave()
	done := make(chan error, 1)
	if c := m.consensus.Load(); c != nil {
		go func() { done <- m.runMember(member, c) }()
	} else {
		context.AfterFunc(member, func() { done <- nil })
	}
	for {
		select {
		case err := <-done:
			return err
		case asked := <-m.moves:
			if m.isMemberWith(asked.token) {
				var err error
				if _, known := m.State().Tokens[asked.token.ID]; !known { // the others may not know this node any more: see keepReachingAll
					_, err = redeem(asked.ctx, m.newcomer(), asked.token)
				}
				asked.reply <- err
				continue
			}
			next, err := m.redeemIfAlone(asked.ctx, asked.token)
			if err != nil {
				asked.reply <- err
				continue
			}
			leave()
			if err = <-done; err == nil {
				err = m.changeCluster(next)
			}
			asked.reply <- err
			return nil
		case <-m.branches:
			if !m.onOldBranch() {
				continue // it has changed since the request
			}
			leave()
			if err := <-done; err != nil {
				return err
			}
			m.changeBranch(ctx)
			return nil
		}
	}
}

// replaceConsensus sets the Raft state of the single-node cluster aside, and opens Raft for the node's new cluster.
func (m *Member) replaceConsensus() error {
	if err := m.Close(); err != nil {
		return fmt.Errorf("leave the single-node cluster: %w", err)
	}
	if err := consensus.SetAside(m.raftDir()); err != nil {
		return fmt.Errorf("leave the single-node cluster: %w", err)
	}
	return m.openConsensus()
}

// runMember runs Raft and follows its State, until ctx ends.
func (m *Member) runMember(ctx context.Context, c *consensus.Consensus) error {
	group, ctx := errgroup.WithContext(ctx)
	group.Go(func() error { return c.Run(ctx) })
	group.Go(func() error { m.keepRevoked(ctx, c); return nil })
	group.Go(func() error { periodic.OnTicks(ctx, time.Second, func() { m.findRecovered(ctx, c) }); return nil })
	group.Go(func() error {
		if err := c.WhileLeader(ctx, m.deps.Lead); err != nil {
			m.log.Error("cannot become the leader", "err", err)
		}
		return nil
	})
	for before := cluster.NewState(); ; {
		changed := c.Changed()
		state := c.State()
		m.follow(ctx, before, state)
		before = state
		m.checkBranch()
		select {
		case <-changed:
		case <-ctx.Done():
			return group.Wait()
		}
	}
}
