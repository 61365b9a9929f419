package mesh

import (
	"sync/atomic"

	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/transport"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// maxReplaced limits how many connections with a peer can pile up. A replaced connection stays open while long responses use it,
// so Reconnect replaces no more once this many have open streams.
const maxReplaced = 4

// replaceable is a connection that Reconnect can retire without breaking its streams. Once replaced, it claims to be closed, so libp2p
// opens no new stream on it and dials again.
type replaceable struct {
	transport.CapableConn
	replaced atomic.Bool
}

func (c *replaceable) IsClosed() bool { return c.replaced.Load() || c.CapableConn.IsClosed() }

// As lets Reconnect find the replaceable below libp2p's own type.
func (c *replaceable) As(target any) bool {
	if t, ok := target.(**replaceable); ok {
		*t = c
		return true
	}
	return c.CapableConn.As(target)
}

// replaceableListener accepts replaceable connections. Its Accept also returns standbys, the spare connections that this node has
// dialed itself, because a listener is the only way to hand those to libp2p.
// libp2p calls Accept from one goroutine, until it fails.
type replaceableListener struct {
	transport.Listener
	standbys <-chan transport.CapableConn
	next     chan accepted // result of the pending Listener.Accept, or nil if none is pending
}

type accepted struct {
	conn transport.CapableConn
	err  error
}

func (l *replaceableListener) Accept() (transport.CapableConn, error) {
	if l.next == nil {
		next := make(chan accepted, 1)
		l.next = next
		go func() {
			conn, err := l.Listener.Accept()
			next <- accepted{conn, err}
		}()
	}

	select {
	case conn := <-l.standbys:
		return conn, nil
	case a := <-l.next:
		l.next = nil
		if a.err != nil {
			return nil, a.err
		}
		return &replaceable{CapableConn: a.conn}, nil
	}
}

// Reconnect implements Transport. It replaces the connections with a peer that have streams, and closes those that have none.
func (h *Host) Reconnect(id cluster.NodeID) {
	p, err := peer.Decode(string(id))
	if err != nil {
		return
	}

	conns := h.p2p.Network().ConnsToPeer(p)
	used := 0
	for _, conn := range conns {
		if conn.Stat().NumStreams > 0 {
			used++
		}
	}

	for _, conn := range conns {
		var old *replaceable
		switch {
		case !conn.As(&old):
			// This is a QUIC connection, which ends by itself after 30 s of silence. It is closed sooner if the peer's process is gone,
			// or if it was made by hole punching and only a relay still reaches the peer.
			if h.nat.behindNAT(p) {
				h.nat.closeIfCut(conn)
			} else {
				go h.closeIfRefused(conn)
			}
		case len(conn.GetStreams()) == 0:
			_ = conn.Close()
		case used < maxReplaced:
			old.replaced.Store(true)
		}
	}
}
