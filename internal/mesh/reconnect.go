package mesh

import (
	"sync/atomic"

	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/transport"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// maxReplaced is the number of connections with open streams to a peer at which no more are replaced, because long responses may still be
// using them all.
const maxReplaced = 4

// replaceable is a connection that Reconnect can replace. libp2p opens no stream on a connection that says it is closed.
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

// replaceableListener accepts replaceable connections. It also returns the standbys that this node has dialed.
// libp2p calls Accept from one goroutine, until it fails.
type replaceableListener struct {
	transport.Listener
	standbys <-chan transport.CapableConn
	next     chan accepted // of the running Accept of Listener, or nil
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

// Reconnect implements Transport. It also closes the connections that have no streams. It leaves QUIC connections alone, which end after
// 30 s of silence, except for a punched one if only a relay still reaches the peer.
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
			if h.nat.behindNAT(p) {
				h.nat.closeIfCut(conn)
			}
		case len(conn.GetStreams()) == 0:
			_ = conn.Close() // nobody uses it
		case used < maxReplaced:
			old.replaced.Store(true)
		}
	}
}
