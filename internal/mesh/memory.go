package mesh

import (
	"context"
	"errors"
	"io"
	"maps"
	"net"
	"slices"
	"sync"
	"time"

	"github.com/libp2p/go-libp2p/core/network"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// Memory is a network within one process, for tests. Its nodes are Transports with the same gate and the
// same muxer as a Host. Links can be cut, and nodes frozen and killed. It works in testing/synctest bubbles.
// Data on a cut link, or to or from a frozen node, waits until the link or the node works again, as in TCP. So does the closing
// of a connection.
type Memory struct {
	mu      sync.Mutex
	changed *sync.Cond
	nodes   map[cluster.NodeID]*MemoryNode
	cuts    map[[2]cluster.NodeID]bool // by both ids, the smaller first
}

// MemoryNode is a node of a Memory.
type MemoryNode struct {
	memory   *Memory
	id       cluster.NodeID
	gate     *gate
	frozen   bool
	dead     bool
	conns    map[cluster.NodeID]network.MuxedConn // the newest one with each peer
	watchers map[*func(cluster.NodeID)]bool
}

var _ Transport = (*MemoryNode)(nil)

// NewMemory makes a network without nodes.
func NewMemory() *Memory {
	m := &Memory{nodes: make(map[cluster.NodeID]*MemoryNode), cuts: make(map[[2]cluster.NodeID]bool)}
	m.changed = sync.NewCond(&m.mu)
	return m
}

// Node adds a node. If there is one with the same id, it is killed first: a restart.
func (m *Memory) Node(id cluster.NodeID, deps Deps) *MemoryNode {
	m.Kill(id)
	n := &MemoryNode{
		memory:   m,
		id:       id,
		gate:     newGate(id, deps.admit, Limits{}.withDefaults()),
		conns:    make(map[cluster.NodeID]network.MuxedConn),
		watchers: make(map[*func(cluster.NodeID)]bool),
	}
	m.change(func() { m.nodes[id] = n })
	return n
}

// change runs fn under the lock, and wakes all reads and dials that are waiting.
func (m *Memory) change(fn func()) {
	m.mu.Lock()
	defer m.mu.Unlock()
	fn()
	m.changed.Broadcast()
}

// Cut makes the link between two nodes swallow everything, without an error.
func (m *Memory) Cut(a, b cluster.NodeID) { m.change(func() { m.cuts[link(a, b)] = true }) }

// Heal restores a cut link, and delivers the data that was waiting.
func (m *Memory) Heal(a, b cluster.NodeID) { m.change(func() { delete(m.cuts, link(a, b)) }) }

func link(a, b cluster.NodeID) [2]cluster.NodeID { return [2]cluster.NodeID{min(a, b), max(a, b)} }

// Freeze makes a node silent: nothing from it or to it is delivered, and nothing fails.
func (m *Memory) Freeze(id cluster.NodeID) { m.change(func() { m.nodes[id].frozen = true }) }

// Thaw ends a Freeze.
func (m *Memory) Thaw(id cluster.NodeID) { m.change(func() { m.nodes[id].frozen = false }) }

// Kill ends a node as the death of its process does: its connections break at once, its
// listeners close, and dialing it is refused. Killing an unknown or dead node does nothing.
func (m *Memory) Kill(id cluster.NodeID) {
	var conns []network.MuxedConn
	var killed *MemoryNode
	m.change(func() {
		if n := m.nodes[id]; n != nil && !n.dead {
			n.dead = true
			n.frozen = false
			killed = n
			conns = slices.Collect(maps.Values(n.conns))
		}
	})

	if killed != nil {
		for _, c := range conns {
			c.Close()
		}
		killed.gate.close()
	}
}

// ID returns this node's id.
func (n *MemoryNode) ID() cluster.NodeID { return n.id }

// Close kills the node, unless another one has taken its place.
func (n *MemoryNode) Close() error {
	n.memory.mu.Lock()
	current := n.memory.nodes[n.id] == n
	n.memory.mu.Unlock()
	if current {
		n.memory.Kill(n.id)
	}
	return nil
}

// Listen implements Transport.
func (n *MemoryNode) Listen(protocol string) (net.Listener, error) {
	return n.gate.listen(protocol, false)
}

// ListenOpen implements Transport.
func (n *MemoryNode) ListenOpen(protocol string) (net.Listener, error) {
	return n.gate.listen(protocol, true)
}

// Reconnect does nothing: a connection works as soon as the link does.
func (n *MemoryNode) Reconnect(cluster.NodeID) {}

// ClearBackoff does nothing: there is no backoff here.
func (n *MemoryNode) ClearBackoff(cluster.NodeID) {}

// Watch implements Transport.
func (n *MemoryNode) Watch(connected func(id cluster.NodeID)) (stop func()) {
	n.memory.mu.Lock()
	defer n.memory.mu.Unlock()
	n.watchers[&connected] = true
	return func() {
		n.memory.mu.Lock()
		defer n.memory.mu.Unlock()
		delete(n.watchers, &connected)
	}
}

// Disconnect implements Transport.
func (n *MemoryNode) Disconnect(id cluster.NodeID) {
	n.memory.mu.Lock()
	c := n.conns[id]
	n.memory.mu.Unlock()
	if c != nil {
		c.Close()
	}
}

// Dial implements Transport. Like libp2p, it needs no reply if there is a connection already, even over a cut link.
func (n *MemoryNode) Dial(ctx context.Context, id cluster.NodeID, protocol string) (net.Conn, error) {
	if err := checkProtocol(protocol); err != nil {
		return nil, &DialError{Peer: id, Err: err}
	}

	ctx, cancel := withDialTimeout(ctx)
	defer cancel()
	c, err := n.connect(ctx, id)
	if err != nil {
		return nil, err
	}

	s, err := c.OpenStream(ctx)
	if err == nil {
		_, err = s.Write(preamble(protocol))
	}
	if err != nil {
		return nil, &DialError{Peer: id, Err: err, TimedOut: IsTimeout(err)}
	}
	return n.gate.newConn(s, id, func() {}), nil
}

var errNoAddress = errors.New("no known address")

// connect returns the connection with a peer, or makes one. It waits while the link is blocked.
func (n *MemoryNode) connect(ctx context.Context, id cluster.NodeID) (network.MuxedConn, error) {
	m := n.memory
	// When ctx ends, an empty change wakes the loop below.
	stop := context.AfterFunc(ctx, func() { m.change(func() {}) })
	defer stop()

	m.mu.Lock()
	defer m.mu.Unlock()
	for {
		peer := m.nodes[id]
		switch c := n.conns[id]; {
		case peer == nil || id == n.id:
			return nil, &DialError{Peer: id, Err: errNoAddress}
		case n.dead:
			return nil, &DialError{Peer: id, Err: net.ErrClosed}
		case c != nil && !c.IsClosed():
			return c, nil
		case ctx.Err() != nil:
			return nil, &DialError{Peer: id, Err: ctx.Err(), TimedOut: IsTimeout(ctx.Err())}
		case m.blocked(n, peer):
			m.changed.Wait()
		case peer.dead:
			return nil, &DialError{Peer: id, Err: errRefused, Refused: true}
		default:
			near := &memoryConn{local: n, remote: peer}
			far := &memoryConn{local: peer, remote: n, peer: near}
			near.peer = far
			if err := errors.Join(peer.add(far), n.add(near)); err != nil {
				return nil, &DialError{Peer: id, Err: err}
			}
			return n.conns[id], nil
		}
	}
}

func (m *Memory) blocked(a, b *MemoryNode) bool {
	return a.frozen || b.frozen || m.cuts[link(a.id, b.id)]
}

// add accepts streams from a new connection until it closes.
func (n *MemoryNode) add(conn *memoryConn) error {
	from := conn.remote.id
	isServer := n.id < from
	c, err := newMuxer().NewConn(conn, isServer, nil)
	if err != nil {
		return err
	}

	n.conns[from] = c
	for connected := range n.watchers {
		(*connected)(from)
	}

	go func() {
		for {
			s, err := c.AcceptStream()
			if err != nil {
				return
			}
			go n.gate.serve(s, from, true)
		}
	}()
	return nil
}

// memoryConn is one end of a connection, as the muxer needs it. A write never blocks.
type memoryConn struct {
	net.Conn      // nil: the muxer calls no other methods
	local, remote *MemoryNode
	peer          *memoryConn
	received      []byte
	closed        bool
}

// RemoteAddr is only for the muxer's log.
func (*memoryConn) RemoteAddr() net.Addr { return nil }

func (c *memoryConn) Read(b []byte) (int, error) {
	m := c.local.memory
	m.mu.Lock()
	defer m.mu.Unlock()

	for !c.closed {
		linkWorks := !m.blocked(c.local, c.remote)
		if linkWorks && len(c.received) > 0 {
			n := copy(b, c.received)
			c.received = c.received[n:]
			return n, nil
		}
		if linkWorks && c.peer.closed {
			return 0, io.EOF
		}
		m.changed.Wait()
	}
	return 0, net.ErrClosed
}

func (c *memoryConn) Write(b []byte) (int, error) {
	c.local.memory.change(func() { c.peer.received = append(c.peer.received, b...) })
	return len(b), nil
}

func (c *memoryConn) Close() error {
	c.local.memory.change(func() { c.closed = true })
	return nil
}

func (*memoryConn) SetWriteDeadline(time.Time) error { return nil }
