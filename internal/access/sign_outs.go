package access

import (
	"context"
	"maps"
	"net/http"
	"sync"
	"time"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
)

// SignOuts ends sessions. This node refuses an ended session at once, and holds it in memory until the cluster has agreed on it, which
// takes a quorum. The sessions of the user who runs the machine stay in memory, because they are valid nowhere else.
type SignOuts struct {
	State func() *cluster.State
	// Apply returns when the cluster has agreed on a command.
	Apply func(context.Context, cluster.Command) error

	// proposing admits one proposal at a time, so that sign-outs cannot crowd out other commands.
	proposing sync.Mutex

	mu    sync.Mutex
	byKey map[string]cluster.SignOuts
}

// Ended reports whether the session of a caller has ended. It is false for a caller without a session.
func (o *SignOuts) Ended(c cluster.Caller) bool {
	if c.Session.ID == "" {
		return false
	}

	// The State is read last, because a sign-out leaves the memory only after it has reached the State.
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.byKey[c.Key].Ended(c.Session) || o.State().SignOuts[c.Key].Ended(c.Session)
}

// Propose has the cluster agree on the sign-outs that only this node knows.
func (o *SignOuts) Propose(ctx context.Context) error {
	o.proposing.Lock()
	defer o.proposing.Unlock()

	for key, signOuts := range o.pending() {
		command := cluster.Command{At: time.Now(), EndSessions: &cluster.EndSessions{Key: key, SignOuts: signOuts}}
		if err := o.Apply(ctx, command); err != nil {
			return err
		}
	}
	return nil
}

// pending forgets what the State has, and returns the sign-outs that it lacks.
func (o *SignOuts) pending() map[string]cluster.SignOuts {
	o.mu.Lock()
	defer o.mu.Unlock()

	agreed := o.State().SignOuts
	maps.DeleteFunc(o.byKey, func(key string, s cluster.SignOuts) bool { return agreed[key].Covers(s) || s.Expired(time.Now()) })

	pending := maps.Clone(o.byKey)
	delete(pending, machineKey)
	return pending
}

func (o *SignOuts) add(key string, s cluster.Session) {
	o.mu.Lock()
	defer o.mu.Unlock()

	if o.byKey == nil {
		o.byKey = map[string]cluster.SignOuts{}
	}
	o.byKey[key] = o.byKey[key].With(cluster.SignOuts{Sessions: []cluster.Session{s}, At: time.Now()})
}

// SignOut ends the sessions of a request's token and cookie on this node, and reports whether it had any.
//
// The cookie needs no page secret here, because a browser forgets that first. The token may have expired while its cookie is still valid.
func (s *Sessions) SignOut(r *http.Request) (hadSession bool) {
	// A malformed header has no session that could be ended.
	token, _ := readCredential(r, "Authorization")
	texts := []string{token}
	if cookie, err := r.Cookie(api.SessionCookie); err == nil {
		texts = append(texts, cookie.Value)
	}

	state := s.SignOuts.State()
	for _, text := range texts {
		claims, err := s.parse(text, state, time.Now(), cluster.SessionTTL)
		if err != nil {
			continue
		}
		if caller, err := s.subject(claims, state, time.Now()); err == nil {
			s.SignOuts.add(caller.Key, claims.session())
			hadSession = true
		}
	}
	return hadSession
}
