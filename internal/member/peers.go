package member

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"net/http"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/consensus"
	"github.com/ollamamax/ollamamax/internal/mesh/peercall"
)

// The routes between members.
const (
	applyPath    = "/internal/apply"    // POST a command: the leader commits it
	comparePath  = "/internal/compare"  // POST the position of a State: the leader says whether its own follows from it
	positionPath = "/internal/position" // GET the position of the node's State
	learnPath    = "/internal/learn"    // POST the caller's knowledge: the node responds once it has caught up; GET its own
	transferPath = "/internal/transfer" // POST {"node"}: the leader hands over
	membersPath  = "/internal/members"  // GET the ids of all members

	supportedPath = "/internal/supported" // POST {"format"}: the leader says whether all members read it
)

// RegisterPeers adds the routes that other members call. Only admitted nodes may reach them, and RemoteAddr must be the caller's id.
func (m *Member) RegisterPeers(mux *http.ServeMux) {
	mux.HandleFunc("POST "+applyPath, m.serveApply)
	mux.HandleFunc("POST "+comparePath, m.serveCompare)
	mux.HandleFunc("GET "+positionPath, m.servePosition)
	mux.HandleFunc("POST "+learnPath, m.serveLearn)
	mux.HandleFunc("GET "+learnPath, func(w http.ResponseWriter, _ *http.Request) { peercall.Respond(w, m.known(), nil) })
	mux.HandleFunc("POST "+transferPath, m.serveTransfer)
	mux.HandleFunc("GET "+membersPath, m.serveMembers)
	mux.HandleFunc("POST "+supportedPath, m.serveSupported)
}

// applied is the response of applyPath and transferPath.
type applied struct {
	Version uint64 `json:"version,omitempty"`
}

func (m *Member) serveApply(w http.ResponseWriter, r *http.Request) {
	var version uint64
	var command cluster.Command
	data, err := io.ReadAll(http.MaxBytesReader(w, r.Body, cluster.MaxCommand))
	if err == nil {
		command, err = cluster.DecodeCommand(data)
	}
	if err == nil && command.Format() > cluster.OldestPeerFormat { // nodes up to 0.5.0 do not ask first
		err = m.supportedHere(r.Context(), command.Format())
	}
	command.By = cluster.NodeID(r.RemoteAddr) // a node cannot send a command in another's name
	c := m.consensus.Load()
	switch {
	case err != nil:
	case c == nil:
		err = cluster.ErrNotLeader
	case command.Remove != nil && command.Remove.ID == m.id && c.Status().Leader == m.id:
		err = m.Apply(r.Context(), command) // through the leader that comes after this one
		version = c.State().Version
	default:
		version, err = c.ApplyAsLeader(r.Context(), command)
	}
	if err == nil && command.Remove != nil && command.Remove.ID == command.By { // the others no longer listen to a node that has left
		m.Spread(r.Context())
	}
	peercall.Respond(w, applied{version}, err)
}

// neededFormat is the request of supportedPath.
type neededFormat struct {
	Format int `json:"format"`
}

func (m *Member) serveSupported(w http.ResponseWriter, r *http.Request) {
	var needed neededFormat
	if peercall.Read(w, r, peercall.Small, &needed) {
		peercall.Respond(w, struct{}{}, m.supportedHere(r.Context(), needed.Format))
	}
}

func (m *Member) serveCompare(w http.ResponseWriter, r *http.Request) {
	var p cluster.Position
	if !peercall.Read(w, r, peercall.Small, &p) {
		return
	}
	c := m.consensus.Load()
	if c == nil {
		peercall.Respond(w, nil, cluster.ErrNotLeader)
		return
	}
	comparison, err := c.CompareAsLeader(r.Context(), p)
	if now := c.Status().Leader; errors.Is(err, cluster.ErrNotLeader) && (now == "" || now == cluster.NodeID(r.RemoteAddr)) {
		err = cluster.ErrNoQuorum // askOthers needs to know
	}
	peercall.Respond(w, comparison, err)
}

func (m *Member) servePosition(w http.ResponseWriter, _ *http.Request) {
	if c := m.consensus.Load(); c != nil {
		peercall.Respond(w, c.State().Position(), nil)
		return
	}
	peercall.Respond(w, nil, cluster.ErrNotMember)
}

// compareWithLeader has the leader compare its State with one at a position.
func (m *Member) compareWithLeader(
	ctx context.Context, leader cluster.NodeID, p cluster.Position,
) (comparison consensus.Comparison, err error) {
	return comparison, m.peers.Call(ctx, leader, http.MethodPost, comparePath, p, &comparison)
}

// forwardCommand has the leader commit a command.
func (m *Member) forwardCommand(ctx context.Context, leader cluster.NodeID, c cluster.Command) (version uint64, err error) {
	data, err := c.Encode()
	if err != nil {
		return 0, err
	}
	var a applied
	err = m.peers.Call(ctx, leader, http.MethodPost, applyPath, json.RawMessage(data), &a)
	return a.Version, err
}
