package member

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/periodic"
	"github.com/ollamamax/ollamamax/internal/member/join"
)

// Nodes that share a secret form a cluster without an operator. A new node joins whichever of them has a cluster. Only the first of
// Config.Founders founds one, and only after all other founders have said that they have none. A majority would not be enough, because
// the silent founder may be the last one with the cluster's State.

const (
	// askBySecretEvery is the pause between two rounds of join requests. p2p.limits.open_per_peer lets no stranger ask more often.
	askBySecretEvery = time.Second
	// ownTokenLife is the lifetime of the token that admitBySecret creates and uses at once. Only this node's clock counts for it, but
	// that clock may be set meanwhile.
	ownTokenLife = 10 * time.Minute
)

// findBySecret joins or founds a cluster, for a data directory that belongs to none yet. It waits for as long as neither is safe.
func (m *Member) findBySecret(ctx context.Context) error {
	stop := m.serveWhileWaiting(ctx)
	next, waitErr := m.awaitCluster(ctx)
	stopErr := stop()
	if err := errors.Join(waitErr, stopErr); err != nil {
		return err
	}

	if next == nil {
		return m.foundCluster(ctx)
	}
	return m.joinFirstCluster(func() (*membership, error) { return next, nil })
}

// serveWhileWaiting responds to join requests, and tells nodes with the secret that this one has no cluster either. After stop,
// ServeNewcomers can begin.
func (m *Member) serveWhileWaiting(ctx context.Context) (stop func() error) {
	handle := func(_ context.Context, id cluster.NodeID, r join.Request) (join.Response, error) {
		if err := m.cfg.Secret.Check(r, id, m.id); err != nil {
			return join.Response{}, cluster.ErrNotFounded
		}
		return m.cfg.Secret.Sign(join.Response{Waiting: true}, id, m.id, m.cfg.Name), nil
	}

	ctx, cancel := context.WithCancel(ctx)
	served := make(chan error, 1)
	go func() { served <- join.Serve(ctx, m.newcomers, handle) }()

	return func() (err error) {
		cancel()
		if err := errors.Join(<-served, m.newcomers.Close()); err != nil {
			return err
		}

		// Serve ends by closing its listener, so ServeNewcomers needs a new one.
		m.newcomers, err = m.host.ListenOpen(join.Protocol)
		return err
	}
}

// awaitCluster returns when a member has let this node in, or with nil when this node is to found the cluster.
func (m *Member) awaitCluster(ctx context.Context) (*membership, error) {
	lastLogged := ""
	for {
		next, heard := m.askDiscoveredNodes(ctx)
		if next != nil {
			return next, nil
		}
		why := heard.whyWait(m.cfg.Name, m.cfg.Founders)
		if why == "" {
			return nil, nil
		}

		if why != lastLogged && ctx.Err() == nil {
			lastLogged = why
			m.deps.Waiting("it is waiting for a cluster: " + why)
			m.log.Warn("waiting for a cluster", "why", why)
		}

		if !periodic.Sleep(ctx, askBySecretEvery) {
			return nil, errors.New("stopped while waiting for a cluster")
		}
	}
}

// joinReplies collects the replies of the other nodes, if none has admitted this one.
type joinReplies struct {
	waiting   []string // the names of those that have no cluster
	strangers int      // how many have another secret
	obstacle  error    // why a cluster may exist that this node cannot join now
}

// askDiscoveredNodes asks the machines that DNS names, until one lets this node in.
func (m *Member) askDiscoveredNodes(ctx context.Context) (next *membership, heard joinReplies) {
	ids, err := m.deps.DiscoverByDNS(ctx)
	heard.obstacle = err

	for _, id := range ids {
		reply, err := m.newcomer().AskBySecret(ctx, m.cfg.Secret, m.id, id)
		switch {
		case errors.Is(err, join.ErrOtherSecret):
			heard.strangers++
		case err != nil:
			heard.obstacle = fmt.Errorf("%s cannot admit this node right now: %w", cmp.Or(reply.Name, string(id)), err)
		case reply.Waiting:
			heard.waiting = append(heard.waiting, reply.Name)
		default:
			return &membership{ClusterID: reply.ClusterID, Incarnation: reply.Incarnation, Addrs: reply.Addrs, Token: bySecret}, heard
		}
	}
	return nil, heard
}

// bySecret takes the place of the token id in the membership of a node that joined with the secret. No token has such an id.
const bySecret = "(secret)"

// whyWait returns why the node with this name may not found a cluster now, or "" if it may.
func (r joinReplies) whyWait(name string, founders []string) (why string) {
	hasNoCluster := func(founder string) bool { return founder == name || slices.Contains(r.waiting, founder) }
	silent := slices.DeleteFunc(slices.Clone(founders), hasNoCluster)

	switch {
	case r.obstacle != nil:
		return r.obstacle.Error()
	case len(founders) == 0:
		why = "no node found through p2p.dns belongs to a cluster, and cluster.founders is empty"
	case len(silent) > 0:
		why = "no response from " + strings.Join(silent, ", ") +
			": a new cluster is only created once every node in cluster.founders confirms that it has none"
	case founders[0] != name:
		why = founders[0] + " is expected to create the cluster"
	default:
		return ""
	}

	if r.strangers > 0 {
		why += fmt.Sprintf(". Nodes with a different or missing cluster.secret: %d", r.strangers)
	}
	return why
}

// admitBySecret admits a newcomer that proves the secret.
func (m *Member) admitBySecret(ctx context.Context, id cluster.NodeID, r join.Request) (response join.Response, err error) {
	if err := m.cfg.Secret.Check(r, id, m.id); err != nil {
		m.log.Warn("refused a node's request to join", "peer", id, "name", cluster.CleanName(r.Name), "why", err)
		return join.Response{}, cluster.ErrNotAllowed
	}

	// From here on refusals are signed too, or the newcomer would take this node for one with another secret.
	defer func() { response = m.cfg.Secret.Sign(response, id, m.id, m.cfg.Name) }()

	// The secret is that of the cluster which this node has left, and the newcomer is looking for that one.
	if m.file.read().HasLeft {
		return join.Response{}, cluster.Explained(cluster.ErrNotMember, "this node has left its cluster")
	}
	if err := m.State().Admit(id); errors.Is(err, cluster.ErrBarred) {
		return join.Response{}, err
	}
	if err := errors.Join(m.checkFormat(r), m.Check()); err != nil {
		return join.Response{}, err
	}
	if err := m.removeNamesake(ctx, id, r); err != nil {
		return join.Response{}, err
	}

	// The State admits nodes only by token, so create one that never leaves this node.
	const uses = 1
	token, create, err := cluster.NewToken(time.Now(), ownTokenLife, uses, m.State().ClusterID, m.Addrs())
	if err != nil {
		return join.Response{}, err
	}
	if err := m.Apply(ctx, create); err != nil {
		return join.Response{}, err
	}

	r.TokenID = token.ID
	r.Secret = token.Secret
	response, err = m.admitByToken(ctx, id, r)

	// If the revocation fails, the token expires anyway.
	_ = m.Apply(ctx, cluster.Command{At: time.Now(), RevokeToken: &cluster.RevokeToken{ID: token.ID}})
	return response, err
}

// removeNamesake removes the dead member that has a newcomer's name: the newcomer is that machine without its data. While that member may
// be alive, the newcomer has to wait.
func (m *Member) removeNamesake(ctx context.Context, id cluster.NodeID, r join.Request) error {
	// A newcomer that is a member already asks again because its reply was lost.
	state := m.State()
	if _, member := state.Members[id]; member {
		return nil
	}

	for _, old := range state.Members {
		if !strings.EqualFold(old.Name, r.Name) {
			continue
		}
		if !isGone(m.deps.View(), old.ID, time.Now()) {
			why := fmt.Sprintf("another node is already named %s: it will be replaced once it has been unreachable for %v, unless it is asleep", old.Name, lostFor)
			return cluster.Explained(cluster.ErrNotAllowed, why)
		}

		const why = "replaced by a new node with the same name"
		err := m.Apply(ctx, cluster.Command{At: time.Now(), Remove: &cluster.Remove{ID: old.ID, Why: why}})
		if err == nil {
			m.deps.Audit(auditEntry(r, "remove node "+old.Name+": "+why))
		}
		return err
	}
	return nil
}

// isGone reports whether a member is really lost, and not just slow, asleep, or cut off from this node alone.
func isGone(v *cluster.View, id cluster.NodeID, now time.Time) bool {
	node := v.Node(id)
	if node == nil || !node.Lost() || now.Sub(node.LastSeen) < lostFor {
		return false
	}

	reaches := func(other *cluster.Node) bool { return other.Condition == cluster.Alive && other.PeerAddrs[id] != nil }
	return !slices.ContainsFunc(v.Nodes, reaches)
}
