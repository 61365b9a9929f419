package mesh

import (
	"context"
	"errors"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	ma "github.com/multiformats/go-multiaddr"
	manet "github.com/multiformats/go-multiaddr/net"
	"github.com/quic-go/quic-go"

	"github.com/ollamamax/ollamamax/internal/lib/periodic"
	"github.com/ollamamax/ollamamax/internal/netx"
	"github.com/ollamamax/ollamamax/internal/netx/socket"
)

// A machine whose node has ended refuses TCP connections. QUIC has no refusal, and libp2p reports a dial's errors only when all addresses
// have failed, which takes seconds. So this file asks the machine itself, with a plain TCP connection.

const (
	// askAfter is how long a dial runs before the machine is asked. A dial to a live peer in the LAN has ended by then.
	askAfter = 50 * time.Millisecond
	// justLostFor is how long after the end of a TCP connection a refusal ends the whole dial. Later dials try all addresses to the end,
	// because the peer may have moved, or may now be reachable only over QUIC.
	justLostFor = 30 * time.Second
)

var errRefused = errors.New("connection refused")

// lostConn describes the last direct connection with a member that has ended.
type lostConn struct {
	ip     netip.Addr // the member's
	wasTCP bool
	at     time.Time
}

func (h *Host) noteLostConn(c network.Conn) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.members[c.RemotePeer()] && !relayed(c) {
		h.lost[c.RemotePeer()] = lostConn{ip: endsOf(c).Remote, wasTCP: isTCP(c.RemoteMultiaddr()), at: time.Now()}
	}
}

// dialUnlessRefused is dialPeer. It returns errRefused if the dial fails, and the peer's machine has refused a connection meanwhile.
func (h *Host) dialUnlessRefused(ctx context.Context, p peer.ID) error {
	if h.bestConn(p) != nil {
		return nil
	}

	h.mu.Lock()
	last := h.lost[p]
	h.mu.Unlock()
	wasJustLost := last.wasTCP && time.Since(last.at) < justLostFor

	dialing, stop := context.WithCancel(ctx)
	var asking sync.WaitGroup
	isRefused := false
	asking.Go(func() {
		periodic.Sleep(dialing, askAfter)
		isRefused = dialing.Err() == nil && h.refuses(dialing, p, last.ip)
		if isRefused && wasJustLost {
			stop()
		}
	})

	err := h.dialPeer(dialing, p, false)
	stop()
	asking.Wait()
	if err != nil && isRefused && !errors.Is(ctx.Err(), context.Canceled) {
		return errRefused
	}
	return err
}

// refuses reports whether a peer's machine refuses TCP connections at the IP address where it was last connected. If there is no such
// address, all must refuse, because some may lead to other machines from here, as that of Docker's bridge does.
func (h *Host) refuses(ctx context.Context, p peer.ID, lastIP netip.Addr) bool {
	// If the peer is behind a NAT, all of its addresses may belong to other machines here.
	if h.nat.behindNAT(p) {
		return false
	}

	h.mu.Lock()
	addrs := slices.DeleteFunc(slices.Clone(h.addrs[p]), func(a ma.Multiaddr) bool { return !isTCP(a) })
	h.mu.Unlock()
	if newest := slices.IndexFunc(addrs, func(a ma.Multiaddr) bool { return lastIP.IsValid() && addrIP(a) == lastIP }); newest >= 0 {
		addrs = addrs[newest : newest+1]
	}

	var refusals atomic.Int32
	var dials sync.WaitGroup
	for _, a := range addrs {
		dials.Go(func() {
			if socket.Refused(h.connectAndClose(ctx, a)) {
				refusals.Add(1)
			}
		})
	}
	dials.Wait()
	return len(addrs) > 0 && int(refusals.Load()) == len(addrs)
}

func (h *Host) connectAndClose(ctx context.Context, a ma.Multiaddr) error {
	network, addr, err := manet.DialArgs(a)
	if err != nil {
		return err
	}
	conn, err := netx.DialWithin(h.deps.Network, connectTimeout)(ctx, network, addr)
	if err != nil {
		return err
	}
	return wrapSocket(conn).Close()
}

// closeIfRefused closes a silent QUIC connection if the peer's machine refuses TCP connections. No system closes the QUIC connections of a
// process that is killed, and while one is open, nothing dials the peer.
func (h *Host) closeIfRefused(c network.Conn) {
	var silent *quic.Conn
	if c.As(&silent) && h.refuses(silent.Context(), c.RemotePeer(), endsOf(c).Remote) {
		_ = c.Close()
	}
}
