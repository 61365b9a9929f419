package mesh

import (
	"maps"
	"net"
	"sync"
	"syscall"

	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	manet "github.com/multiformats/go-multiaddr/net"
	"github.com/quic-go/quic-go"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// Packets returns how many packets the open connections with a peer have sent, and how many of them were lost. Relayed connections
// count nothing, and TCP counts only on Linux and macOS.
func (h *Host) Packets(id cluster.NodeID) (sent, lost uint64) {
	p, err := peer.Decode(string(id))
	if err != nil {
		return 0, 0
	}

	for _, conn := range h.p2p.Network().ConnsToPeer(p) {
		var overQUIC *quic.Conn
		var other *replaceable
		if conn.As(&overQUIC) {
			stats := overQUIC.ConnectionStats()
			sent += stats.PacketsSent
			lost += stats.PacketsLost
		} else if conn.As(&other) {
			if tcp, ok := other.Transport().(*networkTCP); ok {
				tcpSent, tcpLost := tcp.sockets.packets(conn)
				sent += tcpSent
				lost += tcpLost
			}
		}
	}
	return sent, lost
}

// sockets finds the socket of a TCP connection, which libp2p hides.
type sockets struct {
	mu   sync.Mutex
	open map[[2]string]syscall.RawConn // by the local and the remote address
}

// add remembers a connection, and forgets the closed ones.
func (s *sockets) add(conn net.Conn) {
	socket, ok := conn.(syscall.Conn)
	if !ok {
		return
	}
	raw, err := socket.SyscallConn()
	if err != nil {
		// The connection is already closed.
		return
	}

	s.mu.Lock()
	defer s.mu.Unlock()
	if s.open == nil {
		s.open = map[[2]string]syscall.RawConn{}
	}
	isClosed := func(_ [2]string, c syscall.RawConn) bool { return c.Control(func(uintptr) {}) != nil }
	maps.DeleteFunc(s.open, isClosed)
	s.open[[2]string{conn.LocalAddr().String(), conn.RemoteAddr().String()}] = raw
}

// packets returns the kernel's counters for a connection. They are 0 if its addresses cannot be read, or its socket is closed.
func (s *sockets) packets(conn network.ConnMultiaddrs) (sent, lost uint64) {
	_, local, _ := manet.DialArgs(conn.LocalMultiaddr())
	_, remote, _ := manet.DialArgs(conn.RemoteMultiaddr())

	s.mu.Lock()
	defer s.mu.Unlock()
	if raw := s.open[[2]string{local, remote}]; raw != nil {
		_ = raw.Control(func(fd uintptr) { sent, lost = tcpPackets(fd) })
	}
	return sent, lost
}
