package node

import (
	"context"
	"crypto/rand"
	"net/http"
	"time"

	"github.com/libp2p/go-libp2p/core/crypto"

	"github.com/ollamamax/ollamamax/internal/access"
	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/periodic"
	"github.com/ollamamax/ollamamax/internal/mesh"
)

const (
	// signOutTimeout is how long a sign-out waits for the cluster to agree.
	signOutTimeout = 3 * time.Second
	// signOutRetry is the pause before a node proposes its sign-outs again.
	signOutRetry = 10 * time.Second
)

// newSessions returns the sessions that the node signs with its own key.
func (n *Node) newSessions(key crypto.PrivKey) (access.Sessions, error) {
	// A sign-out wakes no voters, because a sleeping node accepts no session either.
	signOuts := &access.SignOuts{
		State: func() *cluster.State { return n.member.State() },
		Apply: func(ctx context.Context, c cluster.Command) error {
			return n.member.SpreadAfter(ctx, n.member.Apply(ctx, c))
		},
	}

	private, err := mesh.SigningKey(key)
	return access.Sessions{Self: n.id, Key: private, Boot: rand.Text(), PublicKey: mesh.PublicKey, SignOuts: signOuts}, err
}

// retrySignOuts proposes the sign-outs on which the cluster could not agree at first, until ctx ends.
func (n *Node) retrySignOuts(ctx context.Context) {
	periodic.Every(ctx, signOutRetry, func() {
		if err := n.proposeSignOuts(ctx); err != nil {
			n.log.Debug("cannot end sessions on the other nodes yet", "err", err)
		}
	})
}

func (n *Node) proposeSignOuts(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, signOutTimeout)
	defer cancel()
	return n.sessions.SignOuts.Propose(ctx)
}

// webSessions implements control.Sessions.
type webSessions struct{ n *Node }

func (w webSessions) Issue(c cluster.Caller, pageSecret string) (token, cookie api.Session, err error) {
	if c.Session.ID == "" {
		c.Session = cluster.Session{ID: rand.Text(), Began: time.Now().Unix()}
	}

	token, err = w.sign(c, "")
	if err == nil && pageSecret != "" {
		cookie, err = w.sign(c, pageSecret)
	}
	return token, cookie, err
}

func (w webSessions) sign(c cluster.Caller, pageSecret string) (api.Session, error) {
	state := w.n.member.State()
	text, expires, err := w.n.sessions.Issue(c, state.ClusterID, pageSecret, time.Now())
	return api.Session{Token: text, ExpiresAt: expires.UTC(), User: c.User, Account: state.AccountOf(c.User), Role: c.Role}, err
}

func (w webSessions) End(r *http.Request) error {
	if !w.n.sessions.SignOut(r) {
		return nil
	}
	return w.n.proposeSignOuts(context.WithoutCancel(r.Context()))
}

func (w webSessions) Ended(c cluster.Caller) bool { return w.n.sessions.SignOuts.Ended(c) }
