package mesh

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"slices"

	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/netx"
	"github.com/ollamamax/ollamamax/internal/netx/hostaddr"
)

// DirectPath is one of the network paths to a peer without a relay, such as the LAN or a VPN. Package links chooses among them.
type DirectPath interface {
	// Ends identifies the path, also after it was connected again.
	Ends() Ends
	// Tunneled reports whether the path leaves this machine through a VPN.
	Tunneled() bool
	// Dial is like Transport.Dial, but uses this path.
	Dial(ctx context.Context, protocol string) (net.Conn, error)
	// Prefer makes new streams to the peer take this path, whenever it is connected.
	Prefer()
	// CloseIfDead closes the connection if the peer stays silent on it but responds on the other path. It blocks until that is decided.
	CloseIfDead(ctx context.Context, other DirectPath)
}

// Ends are the IP addresses of this node and of its peer on a connection.
type Ends struct{ Local, Remote netip.Addr }

func endsOf(c network.Conn) Ends {
	return Ends{addrIP(c.LocalMultiaddr()), addrIP(c.RemoteMultiaddr())}
}

// Tunnel returns the name of the VPN interface through which this machine sends to the peer, or "".
func (e Ends) Tunnel(n netx.Network) string {
	if !e.Remote.IsValid() {
		return ""
	}
	if own, ok := hostaddr.Towards(n, e.Remote); ok && own.Kind == hostaddr.Tunnel {
		return own.Interface
	}
	return ""
}

// Ends returns the ends of the direct connection that a new stream to a peer takes. It returns the zero value if there is no such
// connection, which includes an invalid id.
func (h *Host) Ends(id cluster.NodeID) Ends {
	p, _ := peer.Decode(string(id))
	if c := h.bestConn(p); c != nil && !relayed(c) {
		return endsOf(c)
	}
	return Ends{}
}

// DirectPaths connects to the addresses of a member that have no connection yet, and returns the connected paths.
// New streams take the first one. It returns nothing if the member is only reached through a relay, or not at all.
func (h *Host) DirectPaths(ctx context.Context, id cluster.NodeID) []DirectPath {
	// An invalid id simply has no connection.
	p, _ := peer.Decode(string(id))
	current := h.bestConn(p)
	if current == nil || relayed(current) {
		return nil
	}

	// The current path is pinned before others are dialed. Otherwise libp2p's own streams on a new connection would make that the best.
	h.prefer(current)
	h.connectStandbys(ctx, current)

	// The connection may have closed during the dials.
	current = h.bestConn(p)
	if current == nil || relayed(current) {
		return nil
	}

	// Of several connections on one path, the newest is taken.
	paths := []DirectPath{directPath{h, current}}
	for _, c := range slices.Backward(h.directConns(p)) {
		if !slices.ContainsFunc(paths, func(known DirectPath) bool { return known.Ends() == endsOf(c) }) {
			paths = append(paths, directPath{h, c})
		}
	}
	return paths
}

// Transferred returns how many bytes all streams of Dial and Accept have read and written so far.
func (h *Host) Transferred() int64 { return h.gate.transferred.Load() }

// directConns returns the open connections with a peer that use no relay and have no better twin, the oldest first.
func (h *Host) directConns(p peer.ID) []network.Conn {
	return slices.DeleteFunc(h.p2p.Network().ConnsToPeer(p), func(c network.Conn) bool {
		return c.IsClosed() || relayed(c) || h.hasTCPTwin(c)
	})
}

// prefer makes new streams to the peer of c take the path of c.
func (h *Host) prefer(c network.Conn) { h.preferred.Store(c.RemotePeer(), endsOf(c)) }

func (h *Host) isPreferred(c network.Conn) bool {
	ends, ok := h.preferred.Load(c.RemotePeer())
	return ok && ends.(Ends) == endsOf(c)
}

// directPath implements DirectPath with one connection.
type directPath struct {
	host *Host
	conn network.Conn
}

func (d directPath) Ends() Ends { return endsOf(d.conn) }

func (d directPath) Tunneled() bool { return d.Ends().Tunnel(d.host.deps.Network) != "" }

func (d directPath) Dial(ctx context.Context, protocol string) (net.Conn, error) {
	if err := checkProtocol(protocol); err != nil {
		return nil, fmt.Errorf("dial %s: %w", d.conn.RemotePeer(), err)
	}
	return d.host.openStream(ctx, d.conn, protocol)
}

func (d directPath) Prefer() {
	d.host.prefer(d.conn)
	d.host.log.Info("switched to a better network path", "peer", d.conn.RemotePeer(), "address", d.Ends().Remote)
}

func (d directPath) CloseIfDead(ctx context.Context, other DirectPath) {
	closeIfDead(ctx, d.conn, other.(directPath).conn)
}
