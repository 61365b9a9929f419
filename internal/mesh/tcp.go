package mesh

import (
	"context"
	"errors"
	"net"
	"time"

	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/transport"
	"github.com/libp2p/go-libp2p/p2p/transport/tcp"
	ma "github.com/multiformats/go-multiaddr"
	manet "github.com/multiformats/go-multiaddr/net"

	"github.com/ollamamax/ollamamax/internal/netx"
)

// networkTCP is libp2p's TCP transport on a netx.Network. It does its own dialing and listening, because libp2p's transport knows only
// the system's network, and hides its sockets.
type networkTCP struct {
	*tcp.TcpTransport
	network  netx.Network
	upgrader transport.Upgrader
	manager  network.ResourceManager
	sockets  *sockets                   // the open sockets, for their packet counters
	standbys chan transport.CapableConn // spare connections that this node has dialed, which the listeners hand to libp2p
}

func newTCP(on netx.Network, upgrader transport.Upgrader, manager network.ResourceManager) (*networkTCP, error) {
	t, err := tcp.NewTCPTransport(upgrader, manager, nil, tcp.DisableReuseport())
	return &networkTCP{
		TcpTransport: t,
		network:      on,
		upgrader:     upgrader,
		manager:      manager,
		sockets:      &sockets{},
		standbys:     make(chan transport.CapableConn),
	}, err
}

// Dial implements transport.Transport.
func (t *networkTCP) Dial(ctx context.Context, at ma.Multiaddr, p peer.ID) (transport.CapableConn, error) {
	return t.DialWithUpdates(ctx, at, p, nil)
}

// DialWithUpdates implements transport.DialUpdater.
func (t *networkTCP) DialWithUpdates(
	ctx context.Context, at ma.Multiaddr, p peer.ID, updates chan<- transport.DialUpdate,
) (transport.CapableConn, error) {
	scope, err := t.manager.OpenConnection(network.DirOutbound, true, at)
	if err != nil {
		return nil, err
	}

	var conn manet.Conn
	if err = scope.SetPeer(p); err == nil {
		conn, err = t.connect(ctx, at)
	}
	if err != nil {
		scope.Done()
		return nil, err
	}

	// The dial reports its progress, but does not wait for the receiver.
	if updates != nil {
		select {
		case updates <- transport.DialUpdate{Kind: transport.UpdateKindHandshakeProgressed, Addr: at}:
		default:
		}
	}

	// If Upgrade fails, it releases the scope itself.
	upgraded, err := t.upgrader.Upgrade(ctx, t, conn, network.DirOutbound, p, scope)
	if err != nil {
		return nil, err
	}
	return &replaceable{CapableConn: upgraded}, nil
}

// connectTimeout limits the TCP connect, without the TLS handshake. libp2p uses the same value.
const connectTimeout = 5 * time.Second

func (t *networkTCP) connect(ctx context.Context, at ma.Multiaddr) (manet.Conn, error) {
	network, addr, err := manet.DialArgs(at)
	if err != nil {
		return nil, err
	}
	plain, err := netx.DialWithin(t.network, connectTimeout)(ctx, network, addr)
	if err != nil {
		return nil, err
	}

	t.sockets.add(plain)
	conn, err := manet.WrapNetConn(resetOnClose(plain))
	if err != nil {
		_ = plain.Close()
	}
	return conn, err
}

// resetOnClose makes Close reset a connection, as libp2p does: the kernel then keeps no data and no port for it.
func resetOnClose(conn net.Conn) net.Conn {
	if tcp, ok := conn.(interface{ SetLinger(int) error }); ok {
		// This fails only if the connection is closed, which its next use reports.
		_ = tcp.SetLinger(0)
	}
	return conn
}

// recordingListener records and sets up accepted connections, as connect does with dialed ones.
type recordingListener struct {
	net.Listener
	sockets *sockets
}

func (l recordingListener) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	if errors.Is(err, net.ErrClosed) {
		return nil, err
	}
	if err != nil {
		return nil, temporaryError{err}
	}
	l.sockets.add(conn)
	return resetOnClose(conn), nil
}

// temporaryError has libp2p accept again after a pause. After any other error, it closes the listener for good, although the error may
// concern only one connection that was reset before it was accepted.
type temporaryError struct{ error }

func (temporaryError) Temporary() bool { return true }

// Listen implements transport.Transport. It does not set SO_REUSEPORT as libp2p does: a second node could then listen on
// the same port, and take half of the connections.
func (t *networkTCP) Listen(at ma.Multiaddr) (transport.Listener, error) {
	network, addr, err := manet.DialArgs(at)
	if err != nil {
		return nil, err
	}
	plain, err := t.network.Listen(network, addr)
	if err != nil {
		return nil, err
	}

	l, err := manet.WrapNetListener(recordingListener{plain, t.sockets})
	if err != nil {
		_ = plain.Close()
		return nil, err
	}

	upgraded := t.upgrader.UpgradeGatedMaListener(t, t.upgrader.GateMaListener(l))
	return &replaceableListener{Listener: upgraded, standbys: t.standbys}, nil
}
