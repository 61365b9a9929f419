package node

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/consensus"
	"github.com/ollamamax/ollamamax/internal/control"
	"github.com/ollamamax/ollamamax/internal/join"
	"github.com/ollamamax/ollamamax/internal/mesh"
)

// findCluster takes this node's part in a cluster: the one that its data directory knows, else the one that a token invites to, else a new one.
func (n *Node) findCluster(ctx context.Context) error {
	known, text := n.kept.read(), n.cfg.Cluster.Join
	if known.Removed != "" {
		n.log.Warn("this machine left its cluster; it serves from its own engine alone", "why", known.Removed, "cluster", known.ClusterID)
		return nil
	}
	var token cluster.JoinToken
	if text != "" {
		var err error
		if token, err = cluster.ParseToken(text); err != nil {
			return fmt.Errorf("join: %w", err)
		}
	}
	switch {
	case known.ClusterID != "":
		return n.comeBack(ctx, known.ClusterID, token)
	case text != "":
		return n.joinFirst(ctx, token)
	default:
		return n.foundCluster(ctx)
	}
}

// joinAgain makes a node that was removed, or has left, a member again if it is started with a new token. It gets a new identity, because
// the old one is barred. The token with which it once joined does not count: a start script may still have it, and somebody has removed the node.
func (n *Node) joinAgain(ctx context.Context) error {
	token, err := cluster.ParseToken(n.cfg.Cluster.Join)
	if known := n.kept.read(); known.Removed == "" || err != nil || token.ID == known.Token {
		return nil
	}
	next := filepath.Join(n.cfg.Node.DataDir, identityFile+".next")
	key, err := mesh.LoadIdentity(next)
	if err != nil {
		return err
	}
	defer os.Remove(next) // unless it is the identity by then
	host, err := openVisitor(key)
	if err != nil {
		return err
	}
	defer host.Close()
	member, err := redeem(ctx, join.Newcomer{Mesh: host, Log: n.log, Name: n.cfg.Node.Name}, token)
	if err != nil {
		n.log.Warn("cannot join again", "err", err)
		return nil
	}
	if err := consensus.SetAside(n.raftDir()); err != nil {
		return fmt.Errorf("join again: %w", err)
	}
	if err := os.Rename(next, filepath.Join(n.cfg.Node.DataDir, identityFile)); err != nil {
		return fmt.Errorf("join again: %w", err)
	}
	return n.kept.change(func(m *membership) { *m = *member })
}

// comeBack takes the node's part in the cluster that its data directory knows. With a token of another cluster it joins that one, if it is alone.
func (n *Node) comeBack(ctx context.Context, clusterID string, token cluster.JoinToken) error {
	if err := n.openConsensus(); err != nil {
		return err
	}
	n.noteLostState()
	if state := n.state(); state.Founded() && state.ClusterID != clusterID { // it died while it changed clusters
		if err := n.replaceConsensus(); err != nil {
			return err
		}
	}
	switch {
	case token.ClusterID == "":
	case n.isMemberWith(token):
		n.log.Info("--join is no longer needed: this node is a member", "cluster", clusterID)
	default:
		err := n.joinFromAlone(ctx, token)
		if token.ClusterID != clusterID || err == nil {
			return err
		}
		n.log.Warn("cannot come back to the others with the token", "err", err)
	}
	n.log.Info("coming back to the cluster", "cluster", clusterID)
	return nil
}

// isMemberWith tells whether this node is a member of the token's cluster. A node that is alone in it, and does not know the token, has a backup from
// before the others joined. It joins them like any other.
func (n *Node) isMemberWith(token cluster.JoinToken) bool {
	k := n.kept.read()
	_, known := n.state().Tokens[token.ID]
	return k.Removed == "" && k.ClusterID == token.ClusterID && (known || errors.Is(n.checkAlone(), control.ErrNotAlone))
}

// joinFromAlone joins the token's cluster at the start of a node whose data directory knows another one.
func (n *Node) joinFromAlone(ctx context.Context, token cluster.JoinToken) error {
	next, err := n.redeemIfAlone(ctx, token)
	if err == nil {
		err = n.changeCluster(next)
	}
	if errors.Is(err, control.ErrNotAlone) {
		return fmt.Errorf("join: %s belongs to cluster %s and the token invites to %s. To join that one, first start without --join and type `ollamamax leave`",
			n.cfg.Node.DataDir, n.kept.read().ClusterID, token.ClusterID)
	}
	if err != nil {
		return fmt.Errorf("%w. This machine is alone in its own cluster, as before: start without --join to go on so", err)
	}
	return nil
}

// joinFirst joins a cluster with a data directory that knows none.
func (n *Node) joinFirst(ctx context.Context, token cluster.JoinToken) error {
	if err := consensus.SetAside(n.raftDir()); err != nil { // of a cluster that was founded only by half, or whose membership.json is lost
		return fmt.Errorf("join: %w", err)
	}
	next, err := redeem(ctx, n.newcomer(), token)
	if err != nil {
		return err
	}
	if err := n.writeMembership(next); err != nil {
		return err
	}
	return n.openConsensus()
}

func (n *Node) foundCluster(ctx context.Context) error {
	if err := n.openConsensus(); err != nil {
		return err
	}
	c := n.consensus.Load()
	if !c.State().Founded() {
		if err := c.Found(ctx, cluster.NewFound(time.Now(), n.id, n.cfg.Node.Name, n.addrs())); err != nil {
			return fmt.Errorf("found a cluster: %w", err)
		}
	}
	n.log.Info("founded a cluster of one; others join with a token of `ollamamax token create`", "cluster", c.State().ClusterID)
	return n.kept.change(func(m *membership) { m.ClusterID = c.State().ClusterID })
}

// writeMembership makes this node a member of another cluster. The models that it holds stay, as people's.
func (n *Node) writeMembership(next *membership) error {
	if err := n.models.Disown(); err != nil {
		return err
	}
	return n.kept.change(func(m *membership) {
		next.Home = m.Home
		*m = *next
	})
}

// noteRemoval notes that this node is no member any more. From now on it serves from its own engine alone.
func (n *Node) noteRemoval(why string) {
	if n.kept.read().Removed != "" {
		return
	}
	n.log.Warn("no member of the cluster any more; serving from the own engine alone. To join again, start it with --join and a new token", "why", why)
	if err := n.models.Disown(); err != nil {
		n.log.Error("cannot forget what the cluster placed here", "err", err)
	}
	if err := n.kept.change(func(m *membership) { m.Removed = why }); err != nil {
		n.log.Error("cannot keep that this node was removed", "err", err)
	}
	n.touch()
}

// leave ends the node's membership.
func (n *Node) leave(ctx context.Context) error {
	if err := n.apply(ctx, cluster.Command{At: time.Now(), Remove: &cluster.Remove{ID: n.id, Why: "left by itself"}}); err != nil {
		return err
	}
	n.noteRemoval("left by itself")
	return nil
}

// joinOther makes a node that is alone a member of another cluster, without a restart.
func (n *Node) joinOther(ctx context.Context, text string) error {
	token, err := cluster.ParseToken(text)
	if err != nil {
		return err
	}
	reply := make(chan error, 1)
	select {
	case n.moves <- move{ctx, token, reply}:
	case <-ctx.Done():
		return ctx.Err()
	}
	select {
	case err := <-reply:
		return err
	case <-ctx.Done():
		return ctx.Err()
	}
}

// checkAlone returns an error if this node's cluster has, or once had, another member, or if it has users.
func (n *Node) checkAlone() error {
	k, state := n.kept.read(), n.state()
	for id := range state.Keys {
		if _, err := state.Key(id, time.Now()); err == nil && len(state.Members) == 1 { // else the keys stay with the others
			return control.ErrHasUsers
		}
	}
	if k.Removed != "" || !state.Founded() || state.ClusterID != k.ClusterID || state.NextSerial != 2 {
		return control.ErrNotAlone
	}
	return nil
}

// redeemIfAlone redeems the token of another cluster if this node is alone in its own. It changes nothing here.
func (n *Node) redeemIfAlone(ctx context.Context, token cluster.JoinToken) (*membership, error) {
	if err := n.checkAlone(); err != nil {
		return nil, err
	}
	// A node that has just started may have an old State. After this empty update its State is the newest.
	if err := n.apply(ctx, cluster.Command{At: time.Now(), Update: &cluster.Update{ID: n.id}}); err != nil {
		return nil, err
	}
	if err := n.checkAlone(); err != nil {
		return nil, err
	}
	return redeem(ctx, n.newcomer(), token)
}

// changeCluster makes this node, which is alone in its cluster, a member of the next one. A crash leaves it in one of the two clusters: see comeBack.
func (n *Node) changeCluster(next *membership) error {
	n.admitting.Lock()
	defer n.admitting.Unlock()
	if err := n.checkAlone(); err != nil { // somebody has joined it meanwhile
		return err
	}
	if err := n.writeMembership(next); err != nil {
		return err
	}
	return n.replaceConsensus()
}

// move is a request to change to another cluster.
type move struct {
	ctx   context.Context
	token cluster.JoinToken
	reply chan error
}
