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
	"github.com/libp2p/go-libp2p/p2p/net/swarm"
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
	if err == nil || errors.Is(ctx.Err(), context.Canceled) {
		return err
	}
	if isRefused || h.showsRefusal(err, p, last.ip) {
		return errRefused
	}
	return err
}

// showsRefusal is like refuses, for a dial that has failed at all addresses before the machine was asked.
func (h *Host) showsRefusal(err error, p peer.ID, lastIP netip.Addr) bool {
	failed, ok := errors.AsType[*swarm.DialError](err)
	if !ok {
		return false
	}

	var tried, refused []ma.Multiaddr
	for _, attempt := range failed.DialErrors {
		tried = append(tried, attempt.Address)
		if socket.Refused(attempt.Cause) {
			refused = append(refused, attempt.Address)
		}
	}
	addrs := h.decisiveAddrs(p, tried, lastIP)
	return len(addrs) > 0 && !slices.ContainsFunc(addrs, func(a ma.Multiaddr) bool { return !ma.Contains(refused, a) })
}

// decisiveAddrs returns the TCP addresses of a peer that must all refuse to show that its process is gone. The first one with the IP
// address of its last connection is enough. Any other may lead to another machine, as that of Docker's bridge does.
func (h *Host) decisiveAddrs(p peer.ID, addrs []ma.Multiaddr, lastIP netip.Addr) []ma.Multiaddr {
	// If the peer is behind a NAT, all of its addresses may belong to other machines here.
	if h.nat.behindNAT(p) {
		return nil
	}

	addrs = slices.DeleteFunc(slices.Clone(addrs), func(a ma.Multiaddr) bool { return !isTCP(a) })
	if i := slices.IndexFunc(addrs, func(a ma.Multiaddr) bool { return lastIP.IsValid() && addrIP(a) == lastIP }); i >= 0 {
		return addrs[i : i+1]
	}
	return addrs
}

// refuses asks a peer's machine, and reports whether it refuses TCP connections. lastIP may be the zero value.
func (h *Host) refuses(ctx context.Context, p peer.ID, lastIP netip.Addr) bool {
	h.mu.Lock()
	known := h.addrs[p]
	h.mu.Unlock()
	addrs := h.decisiveAddrs(p, known, lastIP)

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
	return resetOnClose(conn).Close()
}

// closeIfRefused closes a silent QUIC connection if the peer's machine refuses TCP connections. No system closes the QUIC connections of a
// process that is killed, and while one is open, nothing dials the peer.
func (h *Host) closeIfRefused(c network.Conn) {
	var silent *quic.Conn
	if c.As(&silent) && h.refuses(silent.Context(), c.RemotePeer(), endsOf(c).Remote) {
		_ = c.Close()
	}
}
