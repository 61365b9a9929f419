package node

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"net"
	"net/http"
	"time"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/consensus"
	"github.com/ollamamax/ollamamax/internal/peercall"
	"github.com/ollamamax/ollamamax/internal/roundtrip"
)

// Between nodes, HTTP runs over the mesh: the clients' routes, served by the own engine or refused
// (gateway.RegisterLocal), and these.
const (
	applyPath    = "/internal/apply"    // POST a command: the leader has it agreed
	comparePath  = "/internal/compare"  // POST the position of a State: the leader says whether its own follows from it
	positionPath = "/internal/position" // GET the position of the node's State
	learnPath    = "/internal/learn"    // POST the caller's knowledge: the node answers when it knows as much; GET its own
	transferPath = "/internal/transfer" // POST {"node"}: the leader hands over
	entryPath    = "/internal/entry"    // GET what the node tells of itself, now
	membersPath  = "/internal/members"  // GET the ids of all members
	requestsPath = "/internal/requests" // GET what its gateway serves; ?recent also what it has served
	speedPath    = "/internal/speed"    // GET how many tokens a second its clients got lately
	linksPath    = "/internal/links"    // GET whom the node reaches, and its time
	usedPath     = "/internal/used"     // POST what those with limits have used of the sender
	usagePath    = "/internal/usage"    // GET who used what through it; ?days=N
	auditPath    = "/internal/audit"    // GET who changed what through it; ?refused who was refused
)

// peerTransport carries HTTP to other nodes: the URL's host is the node's id.
type peerTransport struct {
	uploads   *http.Transport   // for what streams to the other node
	exchanges *roundtrip.Client // for all else
}

func (n *Node) newPeerTransport() *peerTransport {
	dial := func(ctx context.Context, id string) (net.Conn, error) {
		conn, err := n.host.Dial(ctx, cluster.NodeID(id), httpProtocol)
		if err != nil {
			return nil, &net.OpError{Op: "dial", Net: "mesh", Err: err}
		}
		return conn, nil
	}
	return &peerTransport{
		exchanges: roundtrip.New(roundtrip.Config{Dial: dial, MaxIdle: 4096, IdleTimeout: 90 * time.Second}),
		uploads: &http.Transport{
			DialContext: func(ctx context.Context, _, addr string) (net.Conn, error) {
				id, _, err := net.SplitHostPort(addr)
				if err != nil {
					return nil, err
				}
				return dial(ctx, id)
			},
			DisableCompression: true, // bytes go through as they came
			DisableKeepAlives:  true,
		},
	}
}

// RoundTrip sends a request to the node that its URL's host is.
func (t *peerTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	if r.Body == nil || r.GetBody != nil {
		return t.exchanges.RoundTrip(r)
	}
	return t.uploads.RoundTrip(r)
}

// peerServer serves other nodes. Membership is checked at each request, since a connection may
// outlive it.
func (n *Node) peerServer(mux *http.ServeMux) *http.Server {
	mux.HandleFunc("POST "+applyPath, n.serveApply)
	mux.HandleFunc("POST "+comparePath, n.serveCompare)
	mux.HandleFunc("GET "+positionPath, n.servePosition)
	mux.HandleFunc("POST "+learnPath, n.serveLearn)
	mux.HandleFunc("GET "+learnPath, func(w http.ResponseWriter, _ *http.Request) { peercall.Answer(w, n.known(), nil) })
	mux.HandleFunc("POST "+healPath, n.serveHeal)
	mux.HandleFunc("POST "+splitPath, n.serveSplit)
	mux.HandleFunc("POST "+wakePath, n.serveWake)
	mux.HandleFunc("POST "+transferPath, n.serveTransfer)
	mux.HandleFunc("GET "+entryPath, n.serveEntry)
	mux.HandleFunc("GET "+membersPath, n.serveMembers)
	mux.HandleFunc("GET "+requestsPath, func(w http.ResponseWriter, r *http.Request) {
		peercall.Answer(w, api.Requests{Requests: n.front.Requests(r.URL.Query().Has("recent"))}, nil)
	})
	mux.HandleFunc("GET "+linksPath, n.serveLinks)
	n.registerLinks(mux)
	mux.HandleFunc("GET "+speedPath, func(w http.ResponseWriter, _ *http.Request) {
		peercall.Answer(w, [][]float64{n.ownSpeed()}, nil)
	})
	n.serveLedger(mux)
	return n.newServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if err := n.admission.Admit(cluster.NodeID(r.RemoteAddr)); err != nil {
			http.Error(w, err.Error(), http.StatusForbidden)
			return
		}
		mux.ServeHTTP(w, r)
	}))
}

// applied is the answer of applyPath and transferPath.
type applied struct {
	Version uint64 `json:"version,omitempty"`
}

func (n *Node) serveApply(w http.ResponseWriter, r *http.Request) {
	var version uint64
	var command cluster.Command
	data, err := io.ReadAll(http.MaxBytesReader(w, r.Body, cluster.MaxCommand))
	if err == nil {
		command, err = cluster.DecodeCommand(data)
	}
	command.By = cluster.NodeID(r.RemoteAddr) // nobody speaks for another
	c := n.consensus.Load()
	switch {
	case err != nil:
	case c == nil:
		err = cluster.ErrNotLeader
	case command.Remove != nil && command.Remove.ID == n.id && c.Status().Leader == n.id:
		err = n.apply(r.Context(), command) // through the leader that comes after this one
		version = c.State().Version
	default:
		version, err = c.ApplyAsLeader(r.Context(), command)
	}
	if err == nil && command.Remove != nil && command.Remove.ID == command.By { // the others no longer listen to a node that has left
		n.spread(r.Context())
	}
	peercall.Answer(w, applied{version}, err)
}

// entryNow is the answer of entryPath.
type entryNow struct {
	Boot    uint64          `json:"boot"`
	Version uint64          `json:"version"`
	Entry   json.RawMessage `json:"entry"`
}

func (n *Node) serveEntry(w http.ResponseWriter, _ *http.Request) {
	version, entry := n.view.Entry()
	peercall.Answer(w, entryNow{n.boot, version, entry}, nil)
}

func (n *Node) serveCompare(w http.ResponseWriter, r *http.Request) {
	var p cluster.Position
	if !peercall.Read(w, r, peercall.Small, &p) {
		return
	}
	c := n.consensus.Load()
	if c == nil {
		peercall.Answer(w, nil, cluster.ErrNotLeader)
		return
	}
	answer, err := c.CompareAsLeader(r.Context(), p)
	if now := c.Status().Leader; errors.Is(err, cluster.ErrNotLeader) && (now == "" || now == cluster.NodeID(r.RemoteAddr)) {
		err = cluster.ErrNoQuorum // askOthers needs to know
	}
	peercall.Answer(w, answer, err)
}

func (n *Node) servePosition(w http.ResponseWriter, _ *http.Request) {
	if c := n.consensus.Load(); c != nil {
		peercall.Answer(w, c.State().Position(), nil)
		return
	}
	peercall.Answer(w, nil, cluster.ErrNotMember)
}

// compareWithLeader has the leader compare its State with one at a position.
func (n *Node) compareWithLeader(ctx context.Context, leader cluster.NodeID, p cluster.Position) (answer consensus.Comparison, err error) {
	return answer, n.peers.Call(ctx, leader, http.MethodPost, comparePath, p, &answer)
}

// forwardCommand has the leader agree on a command.
func (n *Node) forwardCommand(ctx context.Context, leader cluster.NodeID, c cluster.Command) (version uint64, err error) {
	data, err := c.Encode()
	if err != nil {
		return 0, err
	}
	var a applied
	err = n.peers.Call(ctx, leader, http.MethodPost, applyPath, json.RawMessage(data), &a)
	return a.Version, err
}

// refreshNode reads anew what a node's engine holds, before a client that changed it goes on.
func (n *Node) refreshNode(ctx context.Context, node *cluster.Node) {
	if node.ID == n.id {
		n.engine.Refresh(ctx)
		n.rebuild()
		return
	}
	// The peer has read its engine anew before it ended its answer; only its entry may not be here yet.
	ctx, cancel := context.WithTimeout(ctx, refreshTimeout)
	defer cancel()
	_ = n.fetchEntry(ctx, node.ID) // after an error the next heartbeat brings it
}

// fetchEntry puts the newest entry of another node into the View.
func (n *Node) fetchEntry(ctx context.Context, id cluster.NodeID) error {
	var e entryNow
	if err := n.peers.Call(ctx, id, http.MethodGet, entryPath, nil, &e); err != nil {
		return err
	}
	n.entryReceived(id, e.Boot, e.Version, e.Entry)
	n.rebuild()
	return nil
}

// refreshTimeout bounds asking a peer that is alive and very slow; the connection of one that dies breaks.
const refreshTimeout = 15 * time.Second
