package mesh

import (
	"errors"
	"fmt"
	"net"
	"os"
	"slices"
	"strings"

	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	ma "github.com/multiformats/go-multiaddr"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// ErrRelayBroke means that a relayed connection has ended. The cause may be the peer or the relay.
var ErrRelayBroke = errors.New("the connection through a relay broke")

// Path returns how a new stream reaches a peer, or "" if there is no connection. For cluster.Relayed it also returns the relay.
func (h *Host) Path(id cluster.NodeID) (path cluster.Path, relay cluster.NodeID) {
	p, err := peer.Decode(string(id))
	if err != nil {
		return "", ""
	}
	c := h.bestConn(p)
	if c == nil {
		return "", ""
	}

	h.nat.mu.Lock()
	defer h.nat.mu.Unlock()
	return h.nat.pathOf(c), relayOf(c)
}

// WasPunched reports whether the last path to a peer was made by hole punching, even if that connection has ended.
func (h *Host) WasPunched(id cluster.NodeID) bool {
	// An invalid id simply has no route.
	p, _ := peer.Decode(string(id))
	h.nat.mu.Lock()
	defer h.nat.mu.Unlock()
	r := h.nat.routes[p]
	return r != nil && r.path == cluster.Punched
}

// LastRelays returns the relay of each peer whose last path was relayed, even if that connection has ended.
func (h *Host) LastRelays() map[cluster.NodeID]cluster.NodeID {
	h.nat.mu.Lock()
	defer h.nat.mu.Unlock()
	relays := map[cluster.NodeID]cluster.NodeID{}
	for p, r := range h.nat.routes {
		if r.path == cluster.Relayed {
			relays[cluster.NodeID(p.String())] = r.relay
		}
	}
	return relays
}

// bestConn returns the connection for a new stream, or nil. Among equals it is the one with the most streams, as in libp2p.
func (h *Host) bestConn(p peer.ID) (best network.Conn) {
	for _, c := range h.p2p.Network().ConnsToPeer(p) {
		if c.IsClosed() {
			continue
		}
		switch {
		case best == nil || h.outranks(c, best):
			best = c
		case !h.outranks(best, c) && c.Stat().NumStreams >= best.Stat().NumStreams:
			best = c
		}
	}
	return best
}

// outranks reports whether a has a better path than b.
func (h *Host) outranks(a, b network.Conn) bool { return h.rankOf(a) > h.rankOf(b) }

// rankOf orders the connections with a peer. A higher rank is better.
func (h *Host) rankOf(c network.Conn) int {
	switch {
	case relayed(c):
		return 0
	case h.hasTCPTwin(c):
		return 1
	case !h.isPreferred(c):
		return 2
	}
	return 3
}

// hasTCPTwin reports whether c is a QUIC connection, and a TCP connection leads to the same IP address. TCP is better, because the peer's
// machine closes it at once if the process ends.
func (h *Host) hasTCPTwin(c network.Conn) bool {
	isTwin := func(other network.Conn) bool {
		return isTCP(other.RemoteMultiaddr()) && !other.IsClosed() && endsOf(other).Remote == endsOf(c).Remote
	}
	return !isTCP(c.RemoteMultiaddr()) && slices.ContainsFunc(h.p2p.Network().ConnsToPeer(c.RemotePeer()), isTwin)
}

func relayed(c network.Conn) bool { return isCircuit(c.RemoteMultiaddr()) }

func isCircuit(a ma.Multiaddr) bool { return hasProtocol(a, ma.P_CIRCUIT) }

func hasProtocol(a ma.Multiaddr, code int) bool {
	for _, part := range a {
		if part.Code() == code {
			return true
		}
	}
	return false
}

// relayOf returns the relay of a connection, or "".
func relayOf(c network.Conn) cluster.NodeID {
	// Only the address of a relayed connection contains an id, which is the relay's.
	id, _ := c.RemoteMultiaddr().ValueForProtocol(ma.P_P2P)
	return cluster.NodeID(id)
}

// pathStream is a stream that can tell when a better path than its own has appeared. Only new streams take that path.
type pathStream struct {
	network.Stream
	host *Host
	// restarts means that the stream fails as soon as a better path appears. It is set for long-lived streams that lose nothing by being
	// dialed again. Responses finish on the path on which they began.
	restarts bool
}

// HeartbeatProtocol is the protocol of the streams that carry heartbeats.
const HeartbeatProtocol = "heartbeat/1"

// blobsProtocol begins the name of the protocol that replicates models, in pieces.
const blobsProtocol = "blobs/"

// onPath makes a pathStream of s. protocol is "" for an accepted stream.
func (h *Host) onPath(s network.Stream, protocol string) pathStream {
	restarts := strings.HasPrefix(protocol, "raft/") || strings.HasPrefix(protocol, blobsProtocol)
	// Heartbeats move from one direct path to another by themselves, so only relayed ones have to be restarted.
	relayedHeartbeats := protocol == HeartbeatProtocol && relayed(s.Conn())
	return pathStream{Stream: s, host: h, restarts: restarts || relayedHeartbeats}
}

var errBetterPath = errors.New("a better network path is available now: reconnect")

func (s pathStream) Read(b []byte) (int, error) {
	if s.restarts && hasBetterPath(s) {
		return 0, errBetterPath
	}
	return s.Stream.Read(b)
}

// hasBetterPath reports whether there is a connection on a better path than that of a stream.
func hasBetterPath(s stream) bool {
	p, ok := s.(pathStream)
	if !ok {
		return false
	}

	own := p.Conn()
	return slices.ContainsFunc(p.host.p2p.Network().ConnsToPeer(own.RemotePeer()), func(c network.Conn) bool {
		return c != own && !c.IsClosed() && p.host.outranks(c, own)
	})
}

// streamOf returns the stream of a Host's net.Conn. It returns false for any other.
func streamOf(netConn net.Conn) (s pathStream, ok bool) {
	if c, isConn := netConn.(*conn); isConn {
		s, ok = c.s.(pathStream)
	}
	return s, ok
}

// HasBetterPath reports whether there is a better path than that of a connection, which may be nil.
func HasBetterPath(c net.Conn) bool {
	s, ok := streamOf(c)
	return ok && hasBetterPath(s)
}

// FollowPath makes new streams take the path of c, on which the peer has opened its heartbeats. The peer may know that the old path
// is dead.
func FollowPath(c net.Conn) {
	if s, ok := streamOf(c); ok && !relayed(s.Conn()) {
		s.host.prefer(s.Conn())
	}
}

// ClassifyStreamError translates the error that has ended a heartbeat stream, so that a broken relay or a change of path is not taken for
// a failure of the peer.
func ClassifyStreamError(c net.Conn, err error) error {
	s, ok := streamOf(c)
	refused := errors.As(err, new(*RefusedError))
	if !ok || IsTimeout(err) || refused {
		return err
	}

	switch {
	case hasBetterPath(s):
		// This is reported as a timeout, because that too says nothing about the peer.
		return fmt.Errorf("%w: %w", errBetterPath, os.ErrDeadlineExceeded)
	case relayed(s.Conn()):
		return ErrRelayBroke
	}
	return err
}
