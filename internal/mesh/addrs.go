package mesh

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/peerstore"
	"github.com/libp2p/go-libp2p/p2p/net/swarm"
	ma "github.com/multiformats/go-multiaddr"
	manet "github.com/multiformats/go-multiaddr/net"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/netx/hostaddr"
)

// maxAddrs is how many addresses are kept for a peer.
const maxAddrs = 32

// Addrs returns the multiaddrs at which others can dial this node, each ending in /p2p/ and its id. They are Config.Announce, if that is
// set. Otherwise they are the addresses of the network interfaces, followed by the public addresses that a router forwards to this node.
// There are none while the port is closed.
func (h *Host) Addrs() []string {
	if !h.IsPortOpen() {
		return nil
	}

	addrs := h.announcedAddrs(h.listening())
	for _, a := range h.nat.publicAddrs() {
		if len(h.config.Announce) == 0 && !ma.Contains(addrs, a) {
			addrs = append(addrs, a)
		}
	}

	var out []string
	for _, a := range addrs {
		out = append(out, a.String()+"/p2p/"+string(h.id))
	}
	return out
}

// listening returns the addresses that this node listens on. They are at most 3 s old. libp2p's own list can be a
// minute old, and misses a network that has just come up.
func (h *Host) listening() []ma.Multiaddr {
	h.mu.Lock()
	defer h.mu.Unlock()

	if now := time.Now(); now.After(h.listenedUntil) {
		found, err := manet.ResolveUnspecifiedAddresses(h.p2p.Network().ListenAddresses(), nil)
		if err != nil {
			// The interfaces cannot be read now, so wildcard addresses stay unresolved.
			found = h.p2p.Network().ListenAddresses()
		}
		h.listened = slices.DeleteFunc(found, isCircuit)
		h.listenedUntil = now.Add(listenedTTL)
	}
	return h.listened
}

// listenedTTL is how long the result of listening is cached.
const listenedTTL = 3 * time.Second

// announcedAddrs chooses the addresses to tell others. libp2p's identify protocol calls it, too.
func (h *Host) announcedAddrs(found []ma.Multiaddr) []ma.Multiaddr {
	if len(h.config.Announce) > 0 {
		var addrs []ma.Multiaddr
		for _, s := range h.config.Announce {
			// Config.Validate has already refused invalid addresses.
			if a, err := ma.NewMultiaddr(s); err == nil {
				transport, _ := peer.SplitAddr(a)
				addrs = append(addrs, transport)
			}
		}
		return addrs
	}

	return usefulAddrs(found, hostaddr.All(h.deps.Network))
}

// usefulAddrs returns those of the found addresses that other machines can dial, or the loopback addresses if there are none.
// own lists the addresses of this machine's interfaces, and gives the order of the result.
func usefulAddrs(found []ma.Multiaddr, own []hostaddr.Address) []ma.Multiaddr {
	rank := func(a ma.Multiaddr) int {
		i := slices.IndexFunc(own, func(o hostaddr.Address) bool { return o.Addr() == addrIP(a) })
		if i < 0 {
			return len(own)
		}
		return i
	}
	found = slices.SortedFunc(slices.Values(found), func(a, b ma.Multiaddr) int {
		return cmp.Or(cmp.Compare(rank(a), rank(b)), strings.Compare(a.String(), b.String()))
	})

	var useful []ma.Multiaddr
	firstInSubnet := map[netip.Prefix]netip.Addr{}
	for _, a := range found {
		if manet.IsIPLoopback(a) || manet.IsIP6LinkLocal(a) || isCircuit(a) {
			continue
		}

		// A floating address may have moved to another machine since found was read.
		ip := addrIP(a)
		if hostaddr.IsNeighbour(own, ip) {
			continue
		}

		// An interface may have many temporary IPv6 addresses, so only the first of each subnet is taken.
		if i := rank(a); i < len(own) && own[i].Addr().Is6() {
			subnet := own[i].Masked()
			if !firstInSubnet[subnet].IsValid() {
				firstInSubnet[subnet] = ip
			}
			if firstInSubnet[subnet] != ip {
				continue
			}
		}
		useful = append(useful, a)
	}

	if len(useful) > 0 {
		return useful
	}

	// Only local addresses are left. If they begin with IPv4, those of IPv6 are not needed.
	if len(found) > 0 && addrIP(found[0]).Is4() {
		return slices.DeleteFunc(found, func(a ma.Multiaddr) bool { return addrIP(a).Is6() })
	}
	return found
}

// Connect dials peers at multiaddrs that end in /p2p/ and an id, all at once and without any backoff. It returns the peers that
// it reached, and an error that names the others. If a multiaddr has only an id, Connect waits for that peer to dial in: see Caller.
func (h *Host) Connect(ctx context.Context, addrs []string) (reached []cluster.NodeID, err error) {
	var (
		mu   sync.Mutex
		work sync.WaitGroup
		errs []error
	)
	ctx, cancel := withDialTimeout(ctx)
	defer cancel()

	awaitCall := make(map[peer.ID]bool)
	byPeer := make(map[peer.ID][]ma.Multiaddr)
	for _, s := range addrs {
		info, err := peer.AddrInfoFromString(s)
		if err != nil {
			errs = append(errs, fmt.Errorf("connect to %q: want a multiaddr such as /ip4/192.0.2.1/tcp/11436/p2p/ID: %w", s, err))
			continue
		}
		if len(info.Addrs) == 0 {
			awaitCall[info.ID] = true
		}
		byPeer[info.ID] = append(byPeer[info.ID], info.Addrs...)
	}
	delete(byPeer, h.p2p.ID())

	for p, addrs := range byPeer {
		work.Go(func() {
			id := cluster.NodeID(p.String())
			h.p2p.Peerstore().AddAddrs(p, addrs, peerstore.TempAddrTTL)

			// An earlier dial may have failed only because the peer had not opened its port yet.
			h.ClearBackoff(id)
			err := h.dialPeer(ctx, p, awaitCall[p])

			mu.Lock()
			defer mu.Unlock()
			if err != nil {
				errs = append(errs, fmt.Errorf("connect: %w", dialError(ctx, id, err)))
				return
			}
			reached = append(reached, id)
		})
	}
	work.Wait()
	return reached, errors.Join(errs...)
}

// AddAddrs adds multiaddrs at which a peer may be reached, with or without /p2p/ and its id. The 32 newest are
// kept. Text that is no multiaddr, or names another peer, is skipped and counted in the result.
func (h *Host) AddAddrs(id cluster.NodeID, addrs []string) (skipped int) {
	p, err := peer.Decode(string(id))
	if err != nil {
		return len(addrs)
	}

	var known []ma.Multiaddr
	for _, s := range addrs {
		a, err := ma.NewMultiaddr(s)
		transport, named := peer.SplitAddr(a)
		if err != nil || (named != "" && named != p) {
			skipped++
		} else if len(transport) > 0 {
			known = append(known, transport)
		}
	}

	h.mu.Lock()
	defer h.mu.Unlock()
	for _, a := range h.addrs[p] {
		if !ma.Contains(known, a) {
			known = append(known, a)
		}
	}

	// A TTL of 0 removes addresses from the peerstore.
	kept := min(len(known), maxAddrs)
	h.p2p.Peerstore().SetAddrs(p, known[kept:], 0)
	h.p2p.Peerstore().SetAddrs(p, known[:kept], peerstore.PermanentAddrTTL)
	h.addrs[p] = slices.Clone(known[:kept])
	return skipped
}

// ClearBackoff implements Transport. After a failed dial libp2p does not dial the peer again for 5 s, growing to 5 min.
func (h *Host) ClearBackoff(id cluster.NodeID) {
	if p, err := peer.Decode(string(id)); err == nil {
		h.p2p.Network().(*swarm.Swarm).Backoff().Clear(p)
	}
}

// secondChoiceDelay is the head start of a LAN's IPv4 addresses over IPv6 and VPNs. It only saves a later change of path.
const secondChoiceDelay = 50 * time.Millisecond

// rankDials tries TCP first, and QUIC after 250 ms in case TCP is blocked. libp2p does the opposite. On a local
// network TCP is faster and takes less CPU. Relays come last.
func rankDials(addrs []ma.Multiaddr) []network.AddrDelay {
	var first, second, later []ma.Multiaddr
	for _, a := range addrs {
		switch ip := addrIP(a); {
		case !hasProtocol(a, ma.P_TCP):
			later = append(later, a)
		case ip.Is6() || hostaddr.InVPNRange(ip):
			second = append(second, a)
		default:
			first = append(first, a)
		}
	}

	// libp2p skips a delay if no other dial is running.
	ranked := swarm.DefaultDialRanker(first)
	for _, d := range swarm.DefaultDialRanker(second) {
		d.Delay += secondChoiceDelay
		ranked = append(ranked, d)
	}

	var offset time.Duration
	if len(ranked) > 0 {
		offset = swarm.PublicTCPDelay
	}
	for _, d := range swarm.DefaultDialRanker(later) {
		d.Delay += offset
		if isCircuit(d.Addr) {
			d.Delay = swarm.RelayDelay
		}
		ranked = append(ranked, d)
	}
	return ranked
}
