package mesh

import (
	"errors"
	"fmt"
	"net"
	"os"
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

// WasPunched reports whether the last path to a peer was punched, even if that connection has ended.
func (h *Host) WasPunched(id cluster.NodeID) bool {
	p, _ := peer.Decode(string(id)) // an invalid id has no route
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

// bestConn returns the connection that libp2p takes for a new stream, or nil.
func (h *Host) bestConn(p peer.ID) (best network.Conn) {
	for _, c := range h.p2p.Network().ConnsToPeer(p) {
		switch {
		case c.IsClosed():
		case best == nil, relayed(best) && !relayed(c), relayed(best) == relayed(c) && c.Stat().NumStreams >= best.Stat().NumStreams:
			best = c
		}
	}
	return best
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
	id, _ := c.RemoteMultiaddr().ValueForProtocol(ma.P_P2P) // only the address of a relayed connection has an id
	return cluster.NodeID(id)
}

// relayedStream is a stream through a relay. libp2p opens only new streams on a direct connection that comes later.
type relayedStream struct {
	network.Stream
	host *Host
	// restarts says that the stream fails as soon as there is a direct connection. Heartbeats and Raft never end their streams, and lose nothing
	// if they must dial again. Answers end on the path on which they began. Package links moves copies.
	restarts bool
}

// markRelayed returns a relayedStream if s uses a relay, and else s. protocol is "" for an accepted stream.
func (h *Host) markRelayed(s network.Stream, protocol string) network.Stream {
	if !relayed(s.Conn()) {
		return s
	}
	return relayedStream{s, h, protocol == heartbeatProtocol || strings.HasPrefix(protocol, "raft/")}
}

var errDirectNow = errors.New("a direct connection is available now: reconnect")

func (s relayedStream) Read(b []byte) (int, error) {
	if s.restarts && detour(s) {
		return 0, errDirectNow
	}
	return s.Stream.Read(b)
}

// detour reports whether a stream uses a relay although there is a direct connection.
func detour(s stream) bool {
	r, ok := s.(relayedStream)
	if !ok {
		return false
	}
	best := r.host.bestConn(r.Conn().RemotePeer())
	return best != nil && !relayed(best)
}

// blameRelay returns what the error of a heartbeat stream says about the peer.
func blameRelay(of net.Conn, err error) error {
	c, ok := of.(*conn)
	if !ok || IsTimeout(err) || errors.As(err, new(*RefusedError)) {
		return err
	}
	if detour(c.s) {
		return fmt.Errorf("%w: %w", errDirectNow, os.ErrDeadlineExceeded) // as with a timeout, nothing is known
	}
	if _, ok := c.s.(relayedStream); ok {
		return ErrRelayBroke
	}
	return err
}
