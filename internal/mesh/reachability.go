package mesh

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/libp2p/go-libp2p"
	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/p2p/host/autonat"
	ma "github.com/multiformats/go-multiaddr"
	manet "github.com/multiformats/go-multiaddr/net"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/periodic"
)

// A node finds out whether other networks can connect to it with libp2p's AutoNAT, in which it asks a member to dial it back.
const (
	checkEvery   = 10 * time.Minute
	checkTimeout = 30 * time.Second // AutoNAT says no after 15 s
)

// reachability is the last evidence of whether other networks can connect to this node.
type reachability struct {
	retry
	state cluster.Reach
	at    []ma.Multiaddr // the addresses at which this node is reachable
	asked string         // the addresses of the last check, as text
}

// Reachability returns what this node knows about its NAT and its relays. name returns the name of a member, and "" for other nodes.
func (h *Host) Reachability(name func(cluster.NodeID) string) cluster.Reachability {
	t := h.nat
	relays := t.relaysTo("")
	t.mu.Lock()
	defer t.mu.Unlock()

	r := cluster.Reachability{
		Node:         name(h.id),
		State:        t.reach.state,
		Relaying:     t.relaying,
		STUNError:    t.stun.err,
		MappingError: t.mappingError,
	}
	if t.stun.outside.IsValid() {
		r.Outside = t.stun.outside.String()
	}
	for _, a := range t.mapped {
		r.Mapped = append(r.Mapped, a.String())
	}
	for _, p := range relays {
		r.Relays = append(r.Relays, name(cluster.NodeID(p.String())))
	}

	for p, route := range t.routes {
		if to := name(cluster.NodeID(p.String())); to != "" && route.remote {
			r.Remote = append(r.Remote, cluster.Remote{Node: to, Path: route.path, Relay: name(route.relay), Lost: h.bestConn(p) == nil})
		}
	}
	slices.SortFunc(r.Remote, func(a, b cluster.Remote) int { return strings.Compare(a.Node, b.Node) })
	return r
}

// PublicAddrs returns the multiaddrs among addrs that have a public IP address and an id.
func PublicAddrs(addrs []string) []string {
	// This many bytes are enough for an address with IPv6, QUIC and an id.
	const longest = 128
	return slices.DeleteFunc(slices.Clone(addrs), func(s string) bool {
		a, err := ma.NewMultiaddr(s)
		if err != nil || len(s) > longest {
			return true
		}
		hasID := strings.Contains(s, "/p2p/")
		hasPublicIP := addrIP(a).IsValid() && manet.IsPublicAddr(a)
		return !hasID || !hasPublicIP
	})
}

// publicAddrs returns the public addresses that lead to this node. The address from the STUN servers counts as one until a member
// has tested this node's reachability.
func (t *traversal) publicAddrs() []ma.Multiaddr {
	t.mu.Lock()
	defer t.mu.Unlock()

	addrs := slices.Concat(t.mapped, t.reach.at)
	if t.reach.state == cluster.ReachUnknown && len(t.h.config.STUNServers) > 0 {
		addrs = append(addrs, t.tcpAt(t.stun.outside.Addr())...)
	}
	return ma.Unique(ma.FilterAddrs(addrs, manet.IsPublicAddr))
}

// tcpAt returns this node's TCP ports at another IP address.
func (t *traversal) tcpAt(ip netip.Addr) []ma.Multiaddr {
	return withIP(ip, ma.P_TCP, t.h.p2p.Network().ListenAddresses())
}

// serveAutoNAT connects to members that ask for it. It uses only TCP: many routers let UDP in from an address to which they have just sent.
// This is version 1 of AutoNAT, in which the client chooses the server, and one response is enough.
func (t *traversal) serveAutoNAT() error {
	dialer, err := libp2p.New(
		tcpOn(t.h.deps.Network),
		libp2p.NoListenAddrs,
		libp2p.DisableRelay(),
		libp2p.Ping(false),
		libp2p.DisableMetrics(),
		libp2p.ForceReachabilityPrivate(),
		libp2p.DisableIdentifyAddressDiscovery(),
		libp2p.IPv6BlackHoleSuccessCounter(nil),
		// No limits are needed here, because AutoNAT limits its dials, and closes each connection at once.
		libp2p.ResourceManager(&network.NullResourceManager{}),
	)
	if err != nil {
		return fmt.Errorf("start AutoNAT: %w", err)
	}
	t.services = append(t.services, dialer)

	// A fixed reachability turns AutoNAT's client off, so only its server runs.
	service, err := autonat.New(t.gated(), autonat.EnableService(dialer.Network()), autonat.WithReachability(network.ReachabilityPublic))
	if err != nil {
		return fmt.Errorf("start AutoNAT: %w", err)
	}
	t.services = append(t.services, service)
	return nil
}

// checkReachability asks a member in another network to connect to this node, unless one has done so by itself.
func (t *traversal) checkReachability(ctx context.Context, conns []network.Conn) {
	t.mu.Lock()
	defer t.mu.Unlock()

	var servers []peer.ID
	var guessed []ma.Multiaddr
	for _, c := range conns {
		// seen is this node's address as the member sees it.
		seen := t.observed[c]
		if !t.isRemote(c) || len(seen) == 0 {
			continue
		}

		// An inbound TCP connection from another network is proof enough.
		if c.Stat().Direction == network.DirInbound && hasProtocol(c.RemoteMultiaddr(), ma.P_TCP) {
			t.reach.state = cluster.ReachPublic
			t.reach.at = []ma.Multiaddr{seen}
			return
		}
		if t.active.Load() && t.speaks(c.RemotePeer(), autonat.AutoNATProto) {
			servers = append(servers, c.RemotePeer())
			guessed = append(guessed, t.tcpAt(addrIP(seen))...)
		}
	}
	if len(servers) == 0 {
		return
	}

	// Ports that the router has mapped are better than a guess.
	guessed = ma.Unique(guessed)
	if len(t.mapped) > 0 {
		guessed = t.mapped
	}

	// If the addresses have changed, they are checked at once.
	if text := fmt.Sprint(guessed); text != t.reach.asked && !t.reach.running {
		t.reach.asked = text
		t.reach.resetBackoff(time.Now())
	}
	if t.reach.begin() {
		t.work.Go(func() { t.askAutoNAT(ctx, servers[rand.IntN(len(servers))], guessed) })
	}
}

// askAutoNAT asks a member to dial this node at addrs, records the result, and schedules the next check.
func (t *traversal) askAutoNAT(ctx context.Context, server peer.ID, addrs []ma.Multiaddr) {
	ctx, cancel := context.WithTimeout(ctx, checkTimeout)
	defer cancel()
	client := autonat.NewAutoNATClient(t.h.p2p, func() []ma.Multiaddr { return t.h.announcedAddrs(addrs) }, nil)
	err := client.DialBack(ctx, server)

	defer periodic.Wake(t.wake)
	t.mu.Lock()
	defer t.mu.Unlock()
	switch {
	case err == nil:
		t.reach.state = cluster.ReachPublic
		t.reach.at = addrs
	case autonat.IsDialError(err):
		t.reach.state = cluster.ReachPrivate
		t.reach.at = nil
	default:
		// The server has not dialed, so nothing is known, and the check is repeated soon.
		t.reach.end(time.Second, time.Minute)
		return
	}
	t.reach.end(time.Minute, checkEvery)
}
