// Package mesh connects the nodes of a cluster over libp2p. A node has a permanent identity, a key pair. Nodes
// Listen and Dial by node id. A gate keeps strangers out. Package heartbeat tells each node the status of the others.
//
// The package does not decide who is a member: Deps.Admit does.
//
// Invariants:
//   - RemoteAddr of an accepted connection names the node that opened it. That node was a member when the stream
//     began, except on listeners of ListenOpen.
//   - No peer can block a listener, cause a panic or use memory without bound. Limits has all bounds.
//   - When Disconnect returns, everything that was open with that node has failed.
//   - There is no package-level state: any number of nodes can run in one process.
//
// Start reading at Transport. Host implements it over libp2p, MemoryNode in memory for tests. Then read gate (how
// a stream is admitted), conn and Finder. A peer is whoever is at the other end of a connection. A stranger is a peer that is no member.
package mesh

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/netx"
	"github.com/ollamamax/ollamamax/internal/netx/socket"
)

// Transport opens and accepts streams between nodes. *Host and *MemoryNode implement it.
type Transport interface {
	// ID returns this node's id.
	ID() cluster.NodeID

	// Listen accepts streams of a protocol from members. The protocol's name has 1 to 64 bytes, such as "raft/1".
	Listen(protocol string) (net.Listener, error)

	// ListenOpen accepts streams of a protocol from anyone, within Limits.OpenStreams, OpenPerSecond and OpenPerPeer.
	ListenOpen(protocol string) (net.Listener, error)

	// Dial opens a stream. It returns a *DialError if it cannot reach the peer. Without a deadline in ctx, it gives up after 10 s.
	//
	// Dial does not wait until the peer admits us. The first Read does, even with an empty buffer. It returns a *RefusedError if
	// the peer refuses, and ErrNoListener if nothing listens there.
	Dial(ctx context.Context, id cluster.NodeID, protocol string) (net.Conn, error)

	// Disconnect closes every connection with a peer. All streams on them fail at once.
	Disconnect(id cluster.NodeID)

	// Reconnect makes the next Dial open a new connection. Open streams stay on the old one. After a minute without network, TCP may wait
	// for another minute before it tries to send again; a new connection works at once.
	Reconnect(id cluster.NodeID)

	// ClearBackoff makes the next Dial try at once, even if earlier ones have just failed.
	ClearBackoff(id cluster.NodeID)

	// Watch calls connected for each new connection with a peer, until stop is called. connected must return at
	// once, and must not call the Transport.
	Watch(connected func(id cluster.NodeID)) (stop func())
}

// Deps has what a Transport needs from the rest of the node. The functions may be called from many goroutines.
type Deps struct {
	// Network carries a Host's connections; nil means netx.System. On any other network, a Host uses only TCP.
	Network netx.Network

	// Admit returns nil if a node is a member. It is called for each stream, after TLS has proved the node's id.
	// The text of its error is sent to the peer. If Admit is nil, nobody is a member.
	Admit func(id cluster.NodeID) error

	// AddrsChanged is called when Host.Addrs has gained or lost an address on a router. It must not block, and may be nil.
	AddrsChanged func()

	// Name is the name that mDNS shows on the local network, or "".
	Name string

	// Found receives the name and the addresses of a node that mDNS has found. Anybody on the network can
	// fake them: dial there, but do not trust them. Found must not block. Only Host calls it.
	Found func(id cluster.NodeID, name string, addrs []string)
}

func (d Deps) admit(id cluster.NodeID) error {
	if d.Admit == nil {
		return errors.New("no members are admitted here")
	}
	return d.Admit(id)
}

// ErrNoListener means that the peer admits us, but does not listen for this protocol.
var ErrNoListener = errors.New("no listener for this protocol")

// ErrForeign means that the peer does not speak this package's protocol. It is another version of OllamaMax, or
// another program that uses libp2p.
var ErrForeign = errors.New("it runs an incompatible version of OllamaMax: install the same version on all nodes")

// RefusedError means that the peer did not admit us. It has ignored everything that was written.
type RefusedError struct {
	Peer   cluster.NodeID
	Reason string // sent by the peer: at most 255 bytes, valid UTF-8
}

func (e *RefusedError) Error() string {
	return fmt.Sprintf("open stream to %s: refused: %s", e.Peer, e.Reason)
}

// DialError means that a peer could not be reached.
type DialError struct {
	Peer cluster.NodeID

	// Refused means that the peer's machine refused the connection: it is up, but the process is gone.
	Refused bool

	// TimedOut means that at least one address did not respond in time.
	TimedOut bool

	Err error
}

func (e *DialError) Error() string { return fmt.Sprintf("dial %s: %v", e.Peer, e.Err) }

// Unwrap returns the cause.
func (e *DialError) Unwrap() error { return e.Err }

// Timeout makes a DialError a net.Error.
func (e *DialError) Timeout() bool { return e.TimedOut }

// Temporary makes a DialError a net.Error.
func (e *DialError) Temporary() bool { return true }

// IsTimeout reports whether an error means only that time ran out: the peer was silent, but may be alive. It takes
// errors of Dial, Read, Write and heartbeat.Deps.Closed.
func IsTimeout(err error) bool {
	var ne net.Error
	if errors.As(err, &ne) && ne.Timeout() {
		return true
	}
	return errors.Is(err, os.ErrDeadlineExceeded) || errors.Is(err, context.DeadlineExceeded)
}

// IsClosedByMachine reports whether a stream has failed because the peer's machine closed its TCP connection. A system does that for a
// process that ends, also behind a firewall. A machine that has lost its power or its network cannot.
func IsClosedByMachine(err error) bool {
	lost, ok := errors.AsType[lostError](err)
	return ok && (socket.Reset(lost.cause) || errors.Is(lost.cause, io.EOF))
}

const maxProtocol = 64 // bytes of a protocol's name

func checkProtocol(protocol string) error {
	if len(protocol) == 0 || len(protocol) > maxProtocol {
		return fmt.Errorf("protocol %q: want 1 to %d bytes", protocol, maxProtocol)
	}
	return nil
}
