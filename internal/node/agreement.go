package node

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/http"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/consensus"
)

// state is what is agreed, as far as this node has heard; never nil.
func (n *Node) state() *cluster.State {
	if c := n.consensus.Load(); c != nil {
		return c.State()
	}
	return cluster.NewState()
}

// agreed is what this node knows of the agreement.
func (n *Node) agreed() consensus.Status {
	if c := n.consensus.Load(); c != nil {
		return n.explainLostState(c.Status())
	}
	return consensus.Status{}
}

// openConsensus takes the node's part in the agreement that its data directory knows, or waits for one.
func (n *Node) openConsensus() error {
	c, err := consensus.Open(consensus.Config{
		Dir: n.raftDir(), Voters: n.cfg.Cluster.Voters, Incarnation: n.kept.read().Incarnation, ClusterID: n.kept.read().ClusterID, Known: n.state(),
	}, consensus.Deps{
		Self:   n.id,
		Listen: func(incarnation uint64) (net.Listener, error) { return n.host.Listen(raftProtocol(incarnation)) },
		Dial: func(ctx context.Context, id cluster.NodeID, incarnation uint64) (net.Conn, error) {
			return n.host.Dial(ctx, id, raftProtocol(incarnation))
		},
		Forward: n.forwardCommand, Compare: n.compareWithLeader,
		Position: func(ctx context.Context, id cluster.NodeID) (p cluster.Position, err error) {
			return p, n.peers.Call(ctx, id, http.MethodGet, positionPath, nil, &p)
		},
		Healthy: n.awake, Habits: n.habits,
		Votes: func(id cluster.NodeID) bool {
			node := n.View().Node(id)
			return node != nil && (node.Engine != nil || node.Version == "" && node.Role == cluster.Voter) // it may have told nothing since this node started
		},
		Log: n.log,
	})
	if err != nil {
		return err
	}
	n.consensus.Store(c)
	return n.noteIncarnation(c.State().Incarnation)
}

// raftProtocol is the protocol of Raft among the nodes that follow the same incarnation of the cluster.
func raftProtocol(incarnation uint64) string {
	if incarnation == 0 {
		return "raft/1"
	}
	return fmt.Sprintf("raft/1/%x", incarnation)
}

// noteIncarnation keeps the greatest incarnation of the cluster that this node has heard of.
func (n *Node) noteIncarnation(heard uint64) error {
	if heard <= n.kept.read().Incarnation {
		return nil
	}
	return n.kept.change(func(m *membership) { m.Incarnation = max(m.Incarnation, heard) })
}

// apply has a command agreed.
func (n *Node) apply(ctx context.Context, c cluster.Command) error {
	agreement := n.consensus.Load()
	if agreement == nil || n.kept.read().Removed != "" {
		return cluster.Explained(cluster.ErrNotMember, "this machine has left its cluster")
	}
	if err := checkSupported(n.View(), c); err != nil {
		return err
	}
	var err error
	c.ID = cluster.NewCommandID()
	if checkSupported(n.View(), c) != nil { // an earlier version does not know ids
		c.ID = ""
	}
	leaves := c.Remove != nil && c.Remove.ID == n.id
	if leaves {
		err = n.stepDown(ctx, agreement)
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
	n.rebuild() // whoever asked sees what it did
	return nil
}

// catchUp returns when this node's State has all that was agreed before the call.
func (n *Node) catchUp(ctx context.Context) error {
	agreement := n.consensus.Load()
	if agreement == nil || n.kept.read().Removed != "" {
		return cluster.Explained(cluster.ErrNotMember, "this machine has left its cluster")
	}
	return agreement.CatchUp(ctx)
}

// checkSupported refuses a command that the version of some member does not know. That member, even if it is away now, could not follow the agreement
// any more.
func checkSupported(v *cluster.View, c cluster.Command) error {
	for _, node := range v.Nodes {
		toldNothing := node.Version == "" // it has just arrived
		if toldNothing || node.StateFormat >= c.Format() {
			continue
		}
		remedy := ": update it first"
		if node.Condition == cluster.Dead {
			remedy = ", and is away: update it first, or remove it"
		}
		return cluster.Explained(cluster.ErrNotAllowed, node.Name+" runs an older version of ollamamax, which does not know this"+remedy)
	}
	return nil
}

// runConsensus takes part in the agreement until ctx ends, and changes to another cluster when asked to.
func (n *Node) runConsensus(ctx context.Context) error {
	for ctx.Err() == nil {
		if err := n.runUntilMove(ctx); err != nil {
			return err
		}
	}
	return nil
}

// runUntilMove takes part in the agreement of one cluster, until ctx ends or the node has moved to another cluster.
func (n *Node) runUntilMove(ctx context.Context) error {
	member, leave := context.WithCancel(ctx)
	defer leave()
	done := make(chan error, 1)
	if c := n.consensus.Load(); c != nil {
		go func() { done <- n.runMember(member, c) }()
	} else {
		context.AfterFunc(member, func() { done <- nil })
	}
	for {
		select {
		case err := <-done:
			return err
		case m := <-n.moves:
			if n.isMemberWith(m.token) {
				var err error
				if _, known := n.state().Tokens[m.token.ID]; !known { // the others may not know this node any more: see keepReachingAll
					_, err = redeem(m.ctx, n.newcomer(), m.token)
				}
				m.reply <- err
				continue
			}
			next, err := n.redeemIfAlone(m.ctx, m.token)
			if err != nil {
				m.reply <- err
				continue
			}
			leave()
			if err = <-done; err == nil {
				err = n.changeCluster(next)
			}
			m.reply <- err
			return nil
		case <-n.branches:
			if !n.onOldBranch() {
				continue // it has changed since the request
			}
			leave()
			if err := <-done; err != nil {
				return err
			}
			n.changeBranch(ctx)
			return nil
		}
	}
}

// onOldBranch tells whether the node follows another State than its cluster.
func (n *Node) onOldBranch() bool {
	c := n.consensus.Load()
	return c != nil && (c.Fork() != nil || c.Incarnation() < n.kept.read().Incarnation)
}

// findRecovered looks for a cluster that was recovered without this node. It believes only a leader of that cluster, and not a member that
// tells an incarnation: nobody may have the State for it, and this node would give up its own.
func (n *Node) findRecovered(ctx context.Context, c *consensus.Consensus) {
	var ids []cluster.NodeID
	for _, peer := range n.View().Nodes {
		if peer.Incarnation > n.kept.read().Incarnation && peer.Condition != cluster.Dead {
			ids = append(ids, peer.ID)
		}
	}
	if !c.State().Founded() { // the View does not show the members that this node was told of when it joined
		ids = slices.Collect(maps.Keys(n.kept.read().Addrs))
	}
	for _, id := range ids {
		asked, cancel := context.WithTimeout(ctx, lookTimeout)
		leader, err := n.compareWithLeader(asked, id, c.State().Position())
		cancel()
		if err == nil { // else it does not lead, or not yet
			n.heardIncarnation(leader.Incarnation)
		}
	}
}

// heardIncarnation notes which incarnation the cluster has. If this node follows an older one, it changes soon.
func (n *Node) heardIncarnation(heard uint64) {
	if err := n.noteIncarnation(heard); err != nil {
		n.log.Error("cannot keep the cluster's incarnation", "err", err)
	}
	n.checkBranch()
}

// checkBranch asks runUntilMove for changeBranch if it is due.
func (n *Node) checkBranch() {
	if n.onOldBranch() {
		select {
		case n.branches <- struct{}{}:
		default: // it is about to happen
		}
	}
}

// changeBranch ends a fork of the agreed State. If the cluster was recovered without this node, the node takes over the recovered State. If
// the leader lacks changes that the cluster had agreed on, the State with more changes wins. If the disk refuses that, changeBranch tries again until ctx
// ends: the node still answers prompts.
func (n *Node) changeBranch(ctx context.Context) {
	old := n.consensus.Load()
	if err := old.Close(); err != nil { // it can still be read
		n.log.Warn("cannot close the agreed state", "err", err)
	}
	state, fork := old.State(), old.Fork()
	var err error
	switch {
	case fork == nil:
	case state.Version > fork.Version:
		var incarnation uint64
		if incarnation, err = consensus.Recover(consensus.Config{Dir: n.raftDir(), Incarnation: n.kept.read().Incarnation, Known: state}, n.id, nil, n.log); err == nil {
			n.log.Warn("the cluster goes on with what this machine knows as agreed")
			err = n.noteIncarnation(incarnation)
		}
	default:
		n.log.Warn("this machine takes over what the leader knows as agreed")
		err = consensus.SetAside(n.raftDir())
	}
	if err != nil {
		n.log.Error("cannot end a fork of the agreed state", "err", err) // the new Consensus finds the fork again
	}
	for err = n.openConsensus(); err != nil; err = n.openConsensus() {
		n.log.Error("cannot open the agreed state: this machine answers prompts, but takes no part in agreements", "err", err)
		select {
		case <-ctx.Done():
			return
		case <-time.After(openAgain):
		}
	}
}

const openAgain = time.Second

// replaceConsensus forgets the agreement of the cluster of one, and takes the node's part in that of its new cluster.
func (n *Node) replaceConsensus() error {
	if c := n.consensus.Swap(nil); c != nil {
		if err := c.Close(); err != nil {
			return fmt.Errorf("leave the cluster of one: %w", err)
		}
	}
	if err := consensus.SetAside(n.raftDir()); err != nil {
		return fmt.Errorf("leave the cluster of one: %w", err)
	}
	return n.openConsensus()
}

// runMember runs the agreement and follows its State, until ctx ends.
func (n *Node) runMember(ctx context.Context, c *consensus.Consensus) error {
	group, ctx := errgroup.WithContext(ctx)
	group.Go(func() error { return c.Run(ctx) })
	group.Go(func() error { every(ctx, time.Second, func() { n.findRecovered(ctx, c) }); return nil })
	group.Go(func() error {
		if err := c.WhileLeader(ctx, n.lead); err != nil {
			n.log.Error("cannot lead", "err", err)
		}
		return nil
	})
	for before := cluster.NewState(); ; {
		changed := c.Changed()
		state := c.State()
		n.follow(ctx, before, state)
		before = state
		n.checkBranch()
		select {
		case <-changed:
		case <-ctx.Done():
			return group.Wait()
		}
	}
}

// follow acts on a new State.
func (n *Node) follow(ctx context.Context, before, state *cluster.State) {
	if bar, ok := state.Barred[n.id]; ok {
		n.noteRemoval(bar.Why)
		return
	}
	members := make([]cluster.NodeID, 0, len(state.Members))
	for id, m := range state.Members {
		members = append(members, id)
		if id != n.id && !slices.Equal(m.Addrs, before.Members[id].Addrs) {
			n.host.AddAddrs(id, m.Addrs)
		}
	}
	sameIDs := maps.EqualFunc(before.Members, state.Members, func(_, _ cluster.Member) bool { return true })
	if !sameIDs || !state.Founded() {
		n.host.Protect(members)
		n.finder.Notify()
		n.heartbeats.Notify() // sends every member a heartbeat
	}
	for id := range state.Barred { // others may be members that this State has not heard of yet
		if n.view.Forget(id) {
			n.health.Forget(id)
			n.handlers.Go(func() { n.expel(ctx, id) })
		}
	}
	n.touch()
	if m, ok := state.Members[n.id]; ok && n.announced.CompareAndSwap(false, true) {
		n.handlers.Go(func() { n.announce(ctx, m) })
	}
}

// expel closes what is still open with a node that was removed, once it has had the time to hear of it.
func (n *Node) expel(ctx context.Context, id cluster.NodeID) {
	select {
	case <-ctx.Done():
	case <-time.After(farewell):
		n.host.Disconnect(id)
	}
}

const farewell = 5 * time.Second

// announce tells the cluster this node's name and addresses if they have changed since it was last here.
func (n *Node) announce(ctx context.Context, m cluster.Member) {
	addrs, name := n.addrs(), cluster.CleanName(n.cfg.Node.Name)
	if onlyLocal(addrs) && !onlyLocal(m.Addrs) { // the machine has started before its network
		addrs = m.Addrs
	}
	if slices.Equal(addrs, m.Addrs) && m.Name == name {
		return
	}
	if m.Name == name {
		n.waitForMembers(ctx)
	}
	ticker := time.NewTicker(announceEvery)
	defer ticker.Stop()
	for {
		err := n.apply(ctx, cluster.Command{At: time.Now(), Update: &cluster.Update{ID: n.id, Name: &name, Addrs: &addrs}})
		if called := n.state().Members[n.id].Name; err == nil && called != name {
			n.log.Warn("this machine is called "+called+" in the cluster, since another one is called "+name+
				". If that one is gone for good, type `ollamamax remove "+name+"`, and start this one again", "name", called)
		}
		if err == nil || ctx.Err() != nil || errors.Is(err, cluster.ErrNotMember) || errors.Is(err, cluster.ErrBarred) {
			return
		}
		n.log.Debug("cannot tell the cluster the own addresses yet", "err", err)
		select {
		case <-ctx.Done():
			return
		case <-ticker.C:
		}
	}
}

const (
	announceEvery = time.Second
	announceWait  = 3 * time.Second
)

// waitForMembers returns when this node hears all members, or after announceWait. Every node writes each agreed address to its disk. If all
// addresses have changed, that slows the search for the members. Connected members have the new addresses from the entry meanwhile.
func (n *Node) waitForMembers(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, announceWait)
	defer cancel()
	every(ctx, announceWait/10, func() {
		if !slices.ContainsFunc(n.View().Nodes, func(m *cluster.Node) bool { return m.Condition != cluster.Alive }) {
			cancel()
		}
	})
}
