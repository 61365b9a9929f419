package member

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/consensus"
	"github.com/ollamamax/ollamamax/internal/lib/atomicfile"
	"github.com/ollamamax/ollamamax/internal/lib/sharedfile"
	"github.com/ollamamax/ollamamax/internal/member/join"
	"github.com/ollamamax/ollamamax/internal/mesh"
)

// enterCluster makes this node a member of a cluster. In order of preference, that is the cluster in its data directory, that of its join
// token, that of the nodes with its secret, or a new one.
func (m *Member) enterCluster(ctx context.Context) error {
	known := m.file.read()
	if m.isRemoved.Load() {
		// If the disk is full, the node serves its clients, and Run tries again.
		if err := m.foundOwnCluster(ctx); !atomicfile.DiskFull(err) {
			return err
		}
		return nil
	}
	if known.HasLeft {
		// rejoinAfterRemoval has dealt with the token.
		return m.returnToCluster(ctx, known.ClusterID, cluster.JoinToken{})
	}

	var token cluster.JoinToken
	if m.cfg.Token != "" {
		var err error
		token, err = cluster.ParseToken(m.cfg.Token)
		if err != nil {
			return fmt.Errorf("join: %w", err)
		}
	}

	switch {
	case known.ClusterID != "":
		return m.returnToCluster(ctx, known.ClusterID, token)
	case m.cfg.Token != "":
		m.deps.Waiting("it is contacting the nodes in its join token")
		return m.joinFirstCluster(func() (*membership, error) { return redeem(ctx, m.newcomer(), token) })
	case m.cfg.Secret != "":
		return m.findBySecret(ctx)
	default:
		return m.foundCluster(ctx)
	}
}

// rejoinAfterRemoval makes a node that was removed, or has left, a member again if it is started with a new token. It gets a new identity,
// because the old one is barred. The token with which it once joined does not count, because a start script that still has it must not
// undo the removal.
func (m *Member) rejoinAfterRemoval(ctx context.Context) error {
	token, err := cluster.ParseToken(m.cfg.Token)
	known := m.file.read()
	hasNewToken := err == nil && token.ID != known.Token
	wasRemoved := known.Removed != "" || known.HasLeft
	if !wasRemoved || !hasNewToken {
		return nil
	}

	// The cluster that the node has founded since may have users or members by now.
	if !known.awaitsOwnCluster() {
		state, err := consensus.ReadState(m.raftDir())
		if err != nil {
			return fmt.Errorf("rejoin the cluster: %w", err)
		}
		if err := checkAloneIn(state, nil); err != nil {
			m.log.Warn("cannot rejoin the cluster: first run `ollamamax user remove NAME` for each user, "+
				"or `ollamamax leave` if this node has other members", "err", err)
			return nil
		}
	}

	// The new identity stays in a temporary file until the cluster has accepted it.
	newKeyFile := filepath.Join(m.cfg.DataDir, IdentityFile+".next")
	key, err := mesh.LoadIdentity(newKeyFile)
	if err != nil {
		return err
	}
	defer sharedfile.Remove(newKeyFile)

	host, err := openDialOnlyHost(m.deps.Network, key)
	if err != nil {
		return err
	}
	defer host.Close()
	next, err := redeem(ctx, join.Newcomer{Mesh: host, Log: m.log, Name: m.WantedName()}, token)
	if err != nil {
		m.log.Warn("cannot rejoin the cluster", "err", err)
		return nil
	}

	// After a crash in the next steps, the node founds a cluster with the identity that it then has.
	if err := m.file.change(func(k *membership) { k.Removed = cmp.Or(k.whyLeft(), leftByItself) }); err != nil {
		return fmt.Errorf("rejoin the cluster: %w", err)
	}
	if err := m.giveUpState(); err != nil {
		return fmt.Errorf("rejoin the cluster: %w", err)
	}
	if err := sharedfile.Rename(newKeyFile, filepath.Join(m.cfg.DataDir, IdentityFile)); err != nil {
		return fmt.Errorf("rejoin the cluster: %w", err)
	}
	next.Name = known.Name
	return m.file.change(func(k *membership) { *k = *next })
}

// returnToCluster returns to the cluster in the data directory. A node that is alone and has a token for another cluster joins that one
// instead.
func (m *Member) returnToCluster(ctx context.Context, clusterID string, token cluster.JoinToken) error {
	if err := m.openConsensus(); err != nil {
		return err
	}
	m.noteLostState()

	// If the node died while it changed clusters, Raft still has the State of the old one.
	if state := m.State(); state.Founded() && state.ClusterID != clusterID {
		if err := m.replaceConsensus(); err != nil {
			return err
		}
	}

	hasToken := token.ClusterID != ""
	if hasToken && m.isMemberWith(token) {
		m.log.Info("--join is no longer needed: this node is already a member", "cluster", clusterID)
	} else if hasToken {
		err := m.joinFromAlone(ctx, token)
		if err == nil {
			return nil
		}

		// A failure ends the start only if the token is for another cluster.
		if token.ClusterID != clusterID {
			return err
		}
		m.log.Warn("cannot rejoin the cluster with the join token", "err", err)
	}

	m.log.Info("rejoining the cluster", "cluster", clusterID)
	return nil
}

// isMemberWith reports whether this node is a member of the token's cluster. A node that is alone in it and does not know the token was
// restored from a backup made before the others joined, so it joins them like a newcomer.
func (m *Member) isMemberWith(token cluster.JoinToken) bool {
	saved := m.file.read()
	if m.isRemoved.Load() || saved.ClusterID != token.ClusterID {
		return false
	}

	_, knowsToken := m.State().Tokens[token.ID]
	return knowsToken || errors.Is(m.checkAlone(nil), cluster.ErrNotAlone)
}

// joinFromAlone joins the token's cluster at the start of a node whose data directory knows another one.
func (m *Member) joinFromAlone(ctx context.Context, token cluster.JoinToken) error {
	next, err := m.redeemIfAlone(ctx, token, nil)
	if err == nil {
		err = m.changeCluster(next, nil)
	}

	const startAlone = "start it without --join (in Docker Compose, without JOIN)"
	switch {
	case errors.Is(err, cluster.ErrNotAlone):
		return fmt.Errorf("join: %s belongs to cluster %s, but the token is for cluster %s. "+
			"To move this node, first %s and run `ollamamax leave`", m.cfg.DataDir, m.file.read().ClusterID, token.ClusterID, startAlone)
	case errors.Is(err, cluster.ErrHasUsers):
		return fmt.Errorf("join: %w. To keep this node as it is, %s. To join anyway, do the same, "+
			"run `ollamamax user remove NAME` for each user in `ollamamax user list`, and start it with the token again", err, startAlone)
	case err != nil:
		return fmt.Errorf("%w. This node is still a single-node cluster: %s to keep using it that way", err, startAlone)
	}
	return nil
}

// joinFirstCluster joins the cluster that ask returns, for a data directory that belongs to none yet.
func (m *Member) joinFirstCluster(ask func() (*membership, error)) error {
	// There may be a Raft state anyway, if a founding was interrupted or membership.json is lost.
	if err := consensus.SetAside(m.raftDir()); err != nil {
		return fmt.Errorf("join: %w", err)
	}

	next, err := ask()
	if err != nil {
		return err
	}
	if err := m.writeMembership(next); err != nil {
		return err
	}
	return m.openConsensus()
}

// foundCluster creates a cluster with this node as its only member, or finishes a founding that was interrupted.
func (m *Member) foundCluster(ctx context.Context) error {
	if err := m.openConsensus(); err != nil {
		return err
	}

	c := m.consensus.Load()
	if !c.State().Founded() {
		found := cluster.NewFound(time.Now(), m.id, m.WantedName(), m.Addrs())
		found.Found.Settings = m.file.read().Settings
		if err := c.Found(ctx, found); err != nil {
			return fmt.Errorf("create a cluster: %w", err)
		}
	}

	m.log.Info("created a single-node cluster; run `ollamamax token create` to add more nodes", "cluster", c.State().ClusterID)
	return m.file.change(func(k *membership) {
		k.ClusterID = c.State().ClusterID
		k.Settings = nil
	})
}

// writeMembership makes this node a member of another cluster. Its models stay, and count as added by a user.
func (m *Member) writeMembership(next *membership) error {
	if err := m.deps.Disown(); err != nil {
		return err
	}
	return m.file.change(func(k *membership) {
		next.Home = k.Home
		next.Name = k.Name
		*k = *next
	})
}

// Join makes a node that is alone a member of another cluster, without a restart. discardKeys has the ids of the API keys that may be
// lost with its present cluster. They stay valid if the other cluster does not admit the node.
func (m *Member) Join(ctx context.Context, text string, discardKeys []string) error {
	token, err := cluster.ParseToken(text)
	if err != nil {
		return err
	}

	// The goroutine that runs Raft makes the move, because it has to stop Raft for that.
	reply := make(chan error, 1)
	select {
	case m.moves <- moveRequest{ctx, token, discardKeys, reply}:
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

// checkAlone returns an error if this node's cluster has, or once had, another member, or if it has a valid API key whose id is not in
// discardKeys.
func (m *Member) checkAlone(discardKeys []string) error {
	state := m.State()
	if err := checkAloneIn(state, discardKeys); err != nil {
		return err
	}
	if state.ClusterID != m.file.read().ClusterID {
		return cluster.ErrNotAlone
	}
	return nil
}

// checkAloneIn is checkAlone for a State.
func checkAloneIn(state *cluster.State, discardKeys []string) error {
	// Users would lose their API keys only if this node is the sole member. Otherwise the other members keep them.
	for id := range state.Keys {
		_, err := state.Key(id, time.Now())
		mustStay := err == nil && !slices.Contains(discardKeys, id)
		if mustStay && len(state.Members) == 1 {
			return cluster.ErrHasUsers
		}
	}

	// The founder has the serial number 1, and serial numbers are never reused.
	othersHaveJoined := state.NextSerial != 2
	if !state.Founded() || othersHaveJoined {
		return cluster.ErrNotAlone
	}
	return nil
}

// redeemIfAlone redeems the token of another cluster if this node is alone in its own. It changes nothing here.
func (m *Member) redeemIfAlone(ctx context.Context, token cluster.JoinToken, discardKeys []string) (*membership, error) {
	if err := cmp.Or(m.checkIssuer(token), m.checkAlone(discardKeys)); err != nil {
		return nil, err
	}

	// A node that has just started may have an old State. After this empty update its State is the newest.
	if err := m.Apply(ctx, cluster.Command{At: time.Now(), Update: &cluster.Update{ID: m.id}}); err != nil {
		return nil, err
	}
	if err := m.checkAlone(discardKeys); err != nil {
		return nil, err
	}

	if err := m.openPort(ctx); err != nil {
		return nil, err
	}
	return redeem(ctx, m.newcomer(), token)
}

// changeCluster makes this node, which is alone in its cluster, a member of the next one. A crash leaves it in one of the two clusters:
// see returnToCluster.
func (m *Member) changeCluster(next *membership, discardKeys []string) error {
	m.admitting.Lock()
	defer m.admitting.Unlock()

	// Another node may have joined this one meanwhile.
	if err := m.checkAlone(discardKeys); err != nil {
		return err
	}

	if err := m.writeMembership(next); err != nil {
		return err
	}
	return m.replaceConsensus()
}

// moveRequest is a request to change to another cluster.
type moveRequest struct {
	ctx         context.Context
	token       cluster.JoinToken
	discardKeys []string
	reply       chan error
}
