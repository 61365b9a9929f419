// Package join is the protocol by which a machine with a token or a Secret becomes a member: one JSON value each way, over a stream that
// strangers may open. It does not decide who is let in.
//
// Start reading at Newcomer.Redeem.
package join

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"sync"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/bounded"
)

// Protocol is the name of the streams.
const Protocol = "join/1"

const (
	joinTimeout    = 15 * time.Second
	joinAgain      = 250 * time.Millisecond
	connectTimeout = 5 * time.Second
	maxRequest     = 64 << 10 // bytes
	maxReply       = 4 << 20  // bytes, with the addresses of all members
)

// Request is what a newcomer sends.
type Request struct {
	TokenID string   `json:"token_id"`
	Secret  []byte   `json:"secret"`
	Name    string   `json:"name"`
	Addrs   []string `json:"addrs"`
	// StateFormat is the newest format that the newcomer reads. Versions up to format 8 do not send it.
	StateFormat int `json:"state_format,omitempty"`
	// Proof of a Secret stands in for the token.
	Proof []byte `json:"proof,omitempty"`
}

// Response is the reply of a member to a machine that it has admitted.
type Response struct {
	ClusterID   string                      `json:"cluster_id"`
	Incarnation uint64                      `json:"incarnation,omitempty"` // of the replicated State
	Addrs       map[cluster.NodeID][]string `json:"addrs"`                 // of all members

	// Only for a newcomer that has proved the Secret.
	Name    string `json:"name,omitempty"` // of the node that replies
	Proof   []byte `json:"proof,omitempty"`
	Waiting bool   `json:"waiting,omitempty"` // that machine has no cluster either, and has let nobody in
}

// reply is what a member sends back: an admission or a refusal.
type reply struct {
	Code  string `json:"code,omitempty"` // of Error, for errors.Is
	Error string `json:"error,omitempty"`
	Response
}

// Mesh reaches the members. mesh.Host is one.
type Mesh interface {
	Connect(ctx context.Context, addrs []string) (reached []cluster.NodeID, err error)
	Dial(ctx context.Context, id cluster.NodeID, protocol string) (net.Conn, error)
	AddAddrs(id cluster.NodeID, addrs []string) (skipped int)
}

// Newcomer is a machine that wants to join.
type Newcomer struct {
	Mesh  Mesh
	Log   *slog.Logger
	Name  string
	Addrs []string
}

var (
	// ErrUnreachable means that nothing responds at the addresses of a token.
	ErrUnreachable = errors.New("no member is reachable")

	errLost = errors.New("no response") // of a member that was reached
)

// Redeem uses a join token to join its cluster. If there is no quorum, or a reply is lost, it retries for 15 seconds. That is safe, because joining
// is idempotent.
func (n Newcomer) Redeem(ctx context.Context, token cluster.JoinToken) (Response, error) {
	ctx, cancel := context.WithTimeout(ctx, joinTimeout)
	defer cancel()
	var before error // an earlier error says more than the lost reply with which a timeout ends
	for {
		a, err := n.Ask(ctx, token)
		again := errors.Is(err, errLost) || errors.Is(err, cluster.ErrNoQuorum) ||
			errors.Is(err, cluster.ErrUncertain) || errors.Is(err, cluster.ErrNotLeader)
		switch {
		case err != nil && ctx.Err() != nil && before != nil:
			return Response{}, before
		case !again:
			return a, err
		}
		if before == nil || !errors.Is(err, errLost) {
			before = err
		}
		select {
		case <-ctx.Done():
			return Response{}, before
		case <-time.After(joinAgain):
		}
	}
}

// Ask asks the members that the token names, one after the other, until one lets the newcomer in. A refusal changed nothing.
func (n Newcomer) Ask(ctx context.Context, token cluster.JoinToken) (Response, error) {
	connect, cancel := context.WithTimeout(ctx, connectTimeout) // some of the token's nodes may be down
	defer cancel()
	reached, err := n.Mesh.Connect(connect, token.Addrs)
	if len(reached) == 0 {
		n.Log.Debug("cannot reach the cluster", "err", err)
		return Response{}, ErrUnreachable
	}
	var refused, lost error
	for _, id := range reached {
		a, err := n.askMember(ctx, id, Request{TokenID: token.ID, Secret: token.Secret})
		if errors.Is(err, cluster.ErrOldRelease) {
			refused = fmt.Errorf("contact the node named in the join token: %w", cluster.ErrOldRelease)
			continue
		}
		if err != nil {
			lost = fmt.Errorf("%w: %w", errLost, err)
			continue
		}
		if a.Error != "" { // another member may know better
			refused = cluster.ErrorFromCode(a.Code, a.Error)
			continue
		}
		if a.ClusterID != token.ClusterID {
			return Response{}, fmt.Errorf("join: member %s belongs to cluster %s instead of %s", id, a.ClusterID, token.ClusterID)
		}
		n.arrive(a.Response, id)
		return a.Response, nil
	}
	return Response{}, fmt.Errorf("join: %w", why(refused, lost))
}

// arrive takes the members' addresses from the reply that admitted the newcomer.
func (n Newcomer) arrive(a Response, through cluster.NodeID) {
	for peer, addrs := range a.Addrs {
		n.Mesh.AddAddrs(peer, addrs)
	}
	n.Log.Info("joined", "cluster", a.ClusterID, "through", through)
}

// why returns the reason that no member admitted the newcomer. A refusal says more than a lost reply, except for an unknown token: a
// member that lags or is cut off does not know the token, while the one whose reply was lost may.
func why(refused, lost error) error {
	switch {
	case refused == nil:
		return lost
	case lost == nil || !errors.Is(refused, cluster.ErrTokenUnknown):
		return refused
	default:
		return fmt.Errorf("%w: %w", refused, lost)
	}
}

// askMember sends a request that has a token or a proof, and adds who the newcomer is.
func (n Newcomer) askMember(ctx context.Context, id cluster.NodeID, r Request) (a reply, err error) {
	conn, err := n.Mesh.Dial(ctx, id, Protocol)
	if err != nil {
		return a, err
	}
	defer conn.Close()
	if deadline, ok := ctx.Deadline(); ok {
		_ = conn.SetDeadline(deadline) // a stream that is gone fails at the write below
	}
	r.Name, r.Addrs, r.StateFormat = n.Name, n.Addrs, cluster.StateFormat
	if err := json.NewEncoder(conn).Encode(r); err != nil {
		return a, fmt.Errorf("ask member %s: %w", id, err)
	}
	if err := json.NewDecoder(bounded.Reader(conn, maxReply)).Decode(&a); err != nil {
		return a, fmt.Errorf("read response of member %s: %w", id, err)
	}
	return a, nil
}

// Serve passes newcomers' requests to handle until ctx ends. The remote address of each connection is the newcomer's id, which the mesh
// has authenticated.
func Serve(ctx context.Context, listener net.Listener, handle func(context.Context, cluster.NodeID, Request) (Response, error)) error {
	defer context.AfterFunc(ctx, func() { _ = listener.Close() })() // its only error: closed already
	var handlers sync.WaitGroup
	defer handlers.Wait()
	for {
		conn, err := listener.Accept()
		if err != nil {
			if ctx.Err() != nil || errors.Is(err, net.ErrClosed) {
				return nil
			}
			return fmt.Errorf("accept joins: %w", err)
		}
		handlers.Go(func() {
			defer conn.Close()
			defer context.AfterFunc(ctx, func() { _ = conn.Close() })() // a stranger must not delay the shutdown
			_ = conn.SetDeadline(time.Now().Add(joinTimeout))           // a stream that is gone fails below
			var r Request
			if json.NewDecoder(bounded.Reader(conn, maxRequest)).Decode(&r) != nil {
				return // not a join request
			}
			ctx, cancel := context.WithTimeout(ctx, joinTimeout)
			defer cancel()
			a, err := handle(ctx, cluster.NodeID(conn.RemoteAddr().String()), r)
			told := reply{Response: a}
			if err != nil {
				told.Code, told.Error = cluster.ErrorCode(err), err.Error()
			}
			_ = json.NewEncoder(conn).Encode(told) // a newcomer that is gone asks again
		})
	}
}
