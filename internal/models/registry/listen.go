package registry

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/ollamamax/ollamamax/internal/netx"
)

// acceptRetryDelay is the pause after a failed accept, such as for lack of file descriptors.
const acceptRetryDelay = 100 * time.Millisecond

// Listener merges the connections of several sockets: one on loopback, and one for each open Entrance, which is a further address for an
// engine that cannot reach loopback. Entrances open and close while the registry serves.
type Listener struct {
	network      netx.Network
	loopbackAddr netip.AddrPort
	conns        chan net.Conn
	closed       chan struct{}
	loops        sync.WaitGroup

	mu      sync.Mutex
	sockets map[net.Listener][]netip.Prefix // with the addresses that may connect; nil after Close
	serving bool                            // Accept was called, and each socket has its loop
}

// Listen listens on the first of the given loopback addresses that is free. That socket stays open until Close.
func Listen(n netx.Network, addrs ...netip.AddrPort) (l *Listener, err error) {
	for _, addr := range addrs {
		var socket net.Listener
		socket, err = n.Listen("tcp4", addr.String())
		if err != nil {
			continue
		}

		return &Listener{
			network:      n,
			loopbackAddr: addrOf(socket.Addr()),
			sockets:      map[net.Listener][]netip.Prefix{socket: loopback},
			conns:        make(chan net.Conn),
			closed:       make(chan struct{}),
		}, nil
	}
	return nil, err
}

// Open listens at an entrance until closeEntrance is called. It returns the address, with the port that it got.
func (l *Listener) Open(ctx context.Context, e Entrance) (addr netip.AddrPort, closeEntrance func(), err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.sockets == nil {
		return addr, nil, net.ErrClosed
	}

	socket, err := l.listen(ctx, e.Device, e.Addr)
	if err != nil && e.AnyPort {
		socket, err = l.listen(ctx, e.Device, netip.AddrPortFrom(e.Addr.Addr(), 0))
	}
	if err != nil {
		return addr, nil, fmt.Errorf("open the registry: %w", err)
	}

	l.sockets[socket] = e.From
	if l.serving {
		l.loops.Go(func() { l.acceptLoop(socket, e.From) })
	}
	return addrOf(socket.Addr()), func() { l.closeSocket(socket) }, nil
}

// listen opens a socket that is bound to a device, unless device is empty. Only real interfaces have names, so such a socket comes from the
// operating system and not from l.network.
func (l *Listener) listen(ctx context.Context, device string, addr netip.AddrPort) (net.Listener, error) {
	if device == "" {
		return l.network.Listen("tcp4", addr.String())
	}
	config := net.ListenConfig{Control: bindTo(device)}
	return config.Listen(ctx, "tcp4", addr.String())
}

func (l *Listener) closeSocket(socket net.Listener) {
	l.mu.Lock()
	defer l.mu.Unlock()
	delete(l.sockets, socket)
	// The socket may be closed already.
	_ = socket.Close()
}

// acceptLoop passes on the connections that come from allowed addresses, and closes the others.
func (l *Listener) acceptLoop(socket net.Listener, from []netip.Prefix) {
	for {
		conn, err := socket.Accept()
		if errors.Is(err, net.ErrClosed) {
			return
		}
		if err != nil {
			select {
			case <-time.After(acceptRetryDelay):
			case <-l.closed:
			}
			continue
		}

		if !contains(from, addrOf(conn.RemoteAddr()).Addr()) {
			_ = conn.Close()
			continue
		}
		select {
		case l.conns <- conn:
		case <-l.closed:
			_ = conn.Close()
		}
	}
}

// Accept returns the next connection of any socket. Its first call starts the accept loops.
func (l *Listener) Accept() (net.Conn, error) {
	l.mu.Lock()
	if !l.serving {
		l.serving = true
		for socket, from := range l.sockets {
			l.loops.Go(func() { l.acceptLoop(socket, from) })
		}
	}
	l.mu.Unlock()

	select {
	case conn := <-l.conns:
		return conn, nil
	case <-l.closed:
		return nil, net.ErrClosed
	}
}

// Close closes all entrances. It may be called again.
func (l *Listener) Close() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.sockets == nil {
		return nil
	}

	close(l.closed)
	var errs []error
	for socket := range l.sockets {
		errs = append(errs, socket.Close())
	}
	l.sockets = nil
	l.loops.Wait()
	return errors.Join(errs...)
}

// Addr returns the address on loopback.
func (l *Listener) Addr() net.Addr { return net.TCPAddrFromAddrPort(l.loopbackAddr) }

// Loopback returns the address on loopback.
func (l *Listener) Loopback() netip.AddrPort { return l.loopbackAddr }

// addrOf converts an address. If that fails, it returns the zero value, which no prefix contains.
func addrOf(addr net.Addr) netip.AddrPort {
	parsed, _ := netip.ParseAddrPort(addr.String())
	return parsed
}

func contains(prefixes []netip.Prefix, addr netip.Addr) bool {
	return slices.ContainsFunc(prefixes, func(p netip.Prefix) bool { return p.Contains(addr) })
}
