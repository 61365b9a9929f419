package mesh

import (
	"context"
	"maps"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/p2p/net/swarm"
	ma "github.com/multiformats/go-multiaddr"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/periodic"
	"github.com/ollamamax/ollamamax/internal/netx/hostaddr"
)

// A standby is a spare TCP connection to a member, at another address than the one in use. It stays open, so that it can be measured
// cheaply, and so that no stream ever breaks because of a change of path.

const (
	maxPaths       = 4 // connected addresses of one member
	maxStandbyDial = 8 // addresses of one member that are tried at a time
	standbyTimeout = 5 * time.Second
	// An address behind a router is often that of a network which only the member has, so its dials back off.
	firstRoutedRetry = 15 * time.Second
	lastRoutedRetry  = 10 * time.Minute
)

// connectStandbys dials the addresses of current's peer that may lead over another network, and waits for the results.
func (h *Host) connectStandbys(ctx context.Context, current network.Conn) {
	// A standby is handed to libp2p through a TCP listener: see connectStandby.
	listensOnTCP := slices.ContainsFunc(h.p2p.Network().ListenAddresses(), isTCP)
	if !listensOnTCP {
		return
	}

	ctx, cancel := context.WithTimeout(ctx, standbyTimeout)
	defer cancel()
	var dials sync.WaitGroup
	defer dials.Wait()
	for _, a := range h.standbyAddrs(current) {
		dials.Go(func() { h.connectStandby(ctx, current.RemotePeer(), a) })
	}
}

func isTCP(a ma.Multiaddr) bool { return hasProtocol(a, ma.P_TCP) && !isCircuit(a) }

// standbyAddrs returns the addresses of current's peer that are due to be dialed.
func (h *Host) standbyAddrs(current network.Conn) (due []ma.Multiaddr) {
	p := current.RemotePeer()
	var connected []Ends
	for _, c := range h.directConns(p) {
		// QUIC often wins the dial to a node that is just starting. Its address is then dialed again, over TCP.
		mayGetTCP := !isTCP(c.RemoteMultiaddr()) && !h.nat.behindNAT(p)
		if !mayGetTCP && !slices.Contains(connected, endsOf(c)) {
			connected = append(connected, endsOf(c))
		}
	}
	if len(connected) >= maxPaths {
		return nil
	}

	// The slice can be used without the lock, because AddAddrs replaces it instead of changing it.
	h.mu.Lock()
	addrs := h.addrs[p]
	h.mu.Unlock()
	h.forgetRoutedRetries(p, addrs)

	for _, a := range addrs {
		ip := addrIP(a)
		if !isTCP(a) || !ip.IsValid() || len(due) == maxStandbyDial {
			continue
		}
		if ip.IsLoopback() != endsOf(current).Remote.IsLoopback() {
			continue
		}

		isOther, routed := h.isOtherPath(ip, connected)
		if isOther && (!routed || h.routedRetryDue(p, ip)) {
			due = append(due, a)
		}
	}
	return due
}

// isOtherPath reports whether a peer's address may be a path besides the connected ones, and whether it is behind a router.
func (h *Host) isOtherPath(ip netip.Addr, connected []Ends) (other, routed bool) {
	if slices.ContainsFunc(connected, func(e Ends) bool { return e.Remote == ip }) {
		return false, false
	}
	if ip.IsLoopback() {
		return true, false
	}

	// The peer's address may also be this machine's, because many machines have the same one on Docker's bridge.
	from, reachable := hostaddr.Towards(h.deps.Network, ip)
	if !reachable || from.Addr() == ip {
		return false, false
	}

	// IPv6 on an interface that already has an IPv4 connection would only be the same network again.
	hasIPv4 := slices.ContainsFunc(connected, func(e Ends) bool {
		own, _ := hostaddr.Find(h.deps.Network, e.Local)
		return e.Local.Is4() && own.Interface == from.Interface
	})
	if ip.Is6() && hasIPv4 {
		return false, false
	}

	routed = !from.Contains(ip) && !hostaddr.InVPNRange(ip)
	return true, routed
}

// peerAddr is one address of a peer.
type peerAddr struct {
	peer peer.ID
	ip   netip.Addr
}

// routedRetryDue reports whether an address behind a router may be dialed now. If so, it doubles the wait for the next dial.
func (h *Host) routedRetryDue(p peer.ID, ip netip.Addr) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	r := h.routedRetries[peerAddr{p, ip}]
	if !r.begin() {
		return false
	}

	r.end(firstRoutedRetry, lastRoutedRetry)
	h.routedRetries[peerAddr{p, ip}] = r
	return true
}

// forgetRoutedRetries forgets the addresses that a peer no longer has.
func (h *Host) forgetRoutedRetries(p peer.ID, addrs []ma.Multiaddr) {
	h.mu.Lock()
	defer h.mu.Unlock()
	maps.DeleteFunc(h.routedRetries, func(at peerAddr, _ retry) bool {
		return at.peer == p && !slices.ContainsFunc(addrs, func(a ma.Multiaddr) bool { return addrIP(a) == at.ip })
	})
}

// connectStandby dials one address, and waits until libp2p has taken the connection. libp2p never dials a peer that is already
// connected. So the transport dials directly, and its listener passes the connection on as if it had accepted it.
func (h *Host) connectStandby(ctx context.Context, p peer.ID, a ma.Multiaddr) {
	tcp, ok := h.p2p.Network().(*swarm.Swarm).TransportForDialing(a).(*networkTCP)
	if !ok {
		return
	}
	conn, err := tcp.Dial(ctx, a, p)
	if err != nil {
		// This is not worth a log line, because most addresses lead nowhere.
		return
	}

	added := make(chan struct{}, 1)
	stopWatching := h.Watch(func(id cluster.NodeID) {
		if string(id) == p.String() {
			periodic.Wake(added)
		}
	})
	defer stopWatching()

	select {
	case tcp.standbys <- conn:
	case <-ctx.Done():
		_ = conn.Close()
	}
	select {
	case <-added:
	case <-ctx.Done():
	}
}
