package mesh

import (
	"context"
	"io"
	"maps"
	"net"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/libp2p/go-libp2p/core/event"
	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/protocol"
	"github.com/libp2p/go-libp2p/core/transport"
	"github.com/libp2p/go-libp2p/p2p/protocol/circuitv2/proto"
	"github.com/libp2p/go-libp2p/p2p/protocol/holepunch"
	"github.com/libp2p/go-libp2p/p2p/protocol/identify"
	"github.com/libp2p/go-libp2p/p2p/transport/quicreuse"
	ma "github.com/multiformats/go-multiaddr"
	manet "github.com/multiformats/go-multiaddr/net"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/periodic"
)

// traversal connects members across NATs. It sends nothing until a member is in another network, or offers to relay. Then:
//
//  1. A member in another network tries to connect to this node (reachability.go). If it can, this node relays.
//  2. This node gets reservations at some relays, and dials through them when no address of a peer responds (relay.go).
//  3. It asks the relays for the outside address of its UDP port (stun.go).
//  4. Two nodes with a relayed connection try to punch a direct one (punch.go).
//
// The protocols are libp2p's. Its automation of them is made for large public networks: it waits for minutes, and for four peers that
// agree.
type traversal struct {
	h *Host

	// Parts of the libp2p host.
	upgrader transport.Upgrader
	identify identify.IDService
	udp      *quicreuse.ConnManager

	work   sync.WaitGroup
	wake   chan struct{} // makes run take its next step at once
	active atomic.Bool   // the relay client and the AutoNAT server have been started

	// Only run uses these.
	services      []io.Closer
	puncher       *holepunch.Service
	reportedAddrs []ma.Multiaddr // publicAddrs at the last call of Deps.AddrsChanged

	mu            sync.Mutex
	stops         []func()                      // nil after stop
	observed      map[network.Conn]ma.Multiaddr // this node's address, as the peer of a connection sees it
	fresh         []network.Conn                // new connections that checkMoved has not seen yet
	routes        map[peer.ID]*route
	reservations  map[peer.ID]*reservation
	relaying      bool // this node runs the relay service
	reach         reachability
	stun          stunState
	mapped        []ma.Multiaddr // public addresses that the router forwards to this node
	mappingError  string
	networks      []net.Addr // of this machine's interfaces, valid until networksUntil
	networksUntil time.Time
}

// route is the last path to a member.
type route struct {
	path       cluster.Path // empty before the first connection
	relay      cluster.NodeID
	remote     bool  // the member is in another network
	wasRelayed bool  // this or an earlier path was relayed
	relayDials int   // number of dials through relays, which selects the next relay
	punch      retry // backoff of hole punching
	relayProbe retry // backoff of asking whether the member relays
}

func newTraversal(h *Host) *traversal {
	return &traversal{
		h:            h,
		wake:         make(chan struct{}, 1),
		reach:        reachability{state: cluster.ReachUnknown},
		observed:     map[network.Conn]ma.Multiaddr{},
		routes:       map[peer.ID]*route{},
		reservations: map[peer.ID]*reservation{},
	}
}

// observe notes how peers see this node, until stop. It begins before Host.Run, because a node joins its cluster before that.
func (t *traversal) observe() error {
	identified, err := t.h.p2p.EventBus().Subscribe(new(event.EvtPeerIdentificationCompleted))
	if err != nil {
		return err
	}
	t.stops = append(t.stops, func() { identified.Close() })

	t.work.Go(func() {
		for e := range identified.Out() {
			done := e.(event.EvtPeerIdentificationCompleted)
			t.mu.Lock()
			maps.DeleteFunc(t.observed, func(c network.Conn, _ ma.Multiaddr) bool { return c.IsClosed() })
			t.observed[done.Conn] = done.ObservedAddr
			t.fresh = slices.DeleteFunc(t.fresh, func(c network.Conn) bool { return c == done.Conn || c.IsClosed() })
			t.fresh = append(t.fresh, done.Conn)
			t.mu.Unlock()
			periodic.Wake(t.wake)
		}
	})
	return nil
}

// start begins the work, which ends with ctx or stop.
func (t *traversal) start(ctx context.Context) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.stops == nil {
		return
	}

	ctx, cancel := context.WithCancel(ctx)
	t.stops = append(t.stops, cancel)
	t.work.Go(func() { t.run(ctx) })
	if t.h.config.PortMapping {
		t.work.Go(func() { t.mapPorts(ctx) })
	}
}

func (t *traversal) stop() {
	t.mu.Lock()
	stops := t.stops
	t.stops = nil
	t.mu.Unlock()

	for _, stop := range stops {
		stop()
	}
}

// close waits for the work, and closes the services. First call stop and close all connections, because the work may wait for them.
func (t *traversal) close() {
	t.work.Wait()
	for _, s := range slices.Backward(t.services) {
		// An error does not matter, because the service's connections are already gone.
		_ = s.Close()
	}
}

func (t *traversal) run(ctx context.Context) {
	tick := time.NewTimer(periodic.UntilTick(time.Second))
	defer tick.Stop()

	for {
		if err := t.step(ctx); err != nil && ctx.Err() == nil {
			t.h.log.Error("cannot start NAT traversal; direct connections still work", "err", err)
			return
		}
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
			tick.Reset(periodic.UntilTick(time.Second))
		case <-t.wake:
		}
	}
}

// step starts what is due. It never waits for the network.
func (t *traversal) step(ctx context.Context) error {
	t.checkMoved(ctx)
	conns := t.memberConns()
	needed := t.noteRoutes(conns)

	mode := t.h.config.Relay
	shouldBeActive := mode.on() || (needed && !mode.off())
	if shouldBeActive && !t.active.Load() {
		if err := t.useRelays(); err != nil {
			return err
		}
		if err := t.serveAutoNAT(); err != nil {
			return err
		}
		t.active.Store(true)
	}

	t.checkReachability(ctx, conns)
	t.askSTUN(ctx)
	if addrs := t.publicAddrs(); !slices.EqualFunc(addrs, t.reportedAddrs, ma.Multiaddr.Equal) && t.h.deps.AddrsChanged != nil {
		t.reportedAddrs = addrs
		t.h.deps.AddrsChanged()
	}

	if !t.active.Load() {
		return nil
	}
	if err := t.serveRelay(); err != nil {
		return err
	}
	t.probeForRelays(ctx, conns)
	t.reserve(ctx, conns)
	return t.punch(ctx, conns)
}

// memberConns returns the best connection with each member, sorted by id.
func (t *traversal) memberConns() (conns []network.Conn) {
	for _, p := range slices.Sorted(slices.Values(t.h.p2p.Network().Peers())) {
		if c := t.h.bestConn(p); c != nil && t.h.trusts(p) {
			conns = append(conns, c)
		}
	}
	return conns
}

// noteRoutes records the paths. It reports whether a member is in another network, or offers to relay.
func (t *traversal) noteRoutes(conns []network.Conn) (needed bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, c := range conns {
		r := t.noteRoute(c)
		needed = needed || r.remote || t.speaks(c.RemotePeer(), proto.ProtoIDv2Hop)
	}
	return needed
}

// noteRoute records the path of a connection. The caller holds mu, as for route, pathOf and isRemote.
func (t *traversal) noteRoute(c network.Conn) *route {
	r := t.route(c.RemotePeer())
	r.path = t.pathOf(c)
	r.relay = relayOf(c)
	r.remote = relayed(c) || t.isRemote(c)
	r.wasRelayed = r.wasRelayed || relayed(c)
	return r
}

func (t *traversal) route(p peer.ID) *route {
	if t.routes[p] == nil {
		t.routes[p] = &route{}
	}
	return t.routes[p]
}

// pathOf returns the path of a connection. QUIC across the internet counts as punched if the two nodes needed a relay before.
func (t *traversal) pathOf(c network.Conn) cluster.Path {
	if relayed(c) {
		return cluster.Relayed
	}

	r := t.routes[c.RemotePeer()]
	wasRelayed := r != nil && r.wasRelayed
	if wasRelayed && hasProtocol(c.RemoteMultiaddr(), ma.P_QUIC_V1) && t.isRemote(c) {
		return cluster.Punched
	}
	return cluster.Direct
}

// isRemote reports whether a connection goes, without a relay, to a public address outside this machine's own networks.
func (t *traversal) isRemote(c network.Conn) bool {
	if relayed(c) || !manet.IsPublicAddr(c.RemoteMultiaddr()) {
		return false
	}

	if now := time.Now(); now.After(t.networksUntil) {
		// If the interfaces cannot be read, every public address counts as remote.
		t.networks, _ = t.h.deps.Network.InterfaceAddrs()
		t.networksUntil = now.Add(time.Minute)
	}

	return !slices.ContainsFunc(t.networks, func(a net.Addr) bool {
		own, ok := a.(*net.IPNet)
		return ok && own.Contains(addrIP(c.RemoteMultiaddr()).AsSlice())
	})
}

// behindNAT reports whether the last path to a peer was relayed or punched. The peer's private addresses may then belong to other
// machines in this node's network.
func (t *traversal) behindNAT(p peer.ID) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	r := t.routes[p]
	return r != nil && (r.path == cluster.Relayed || r.path == cluster.Punched)
}

// speaks reports whether a peer has announced a protocol.
func (t *traversal) speaks(p peer.ID, id protocol.ID) bool {
	found, err := t.h.p2p.Peerstore().FirstSupportedProtocol(p, id)
	return err == nil && found == id
}

// addrIP returns the IP address of a multiaddr, or the zero value.
func addrIP(a ma.Multiaddr) netip.Addr {
	ip, _ := manet.ToIP(a)
	addr, _ := netip.AddrFromSlice(ip)
	return addr.Unmap()
}

// withIP returns copies of addrs in which ip replaces the IP address. It leaves out the addresses of another IP version, and those
// without the protocol that code names, such as ma.P_TCP.
func withIP(ip netip.Addr, code int, addrs []ma.Multiaddr) (moved []ma.Multiaddr) {
	first, err := manet.FromIP(ip.AsSlice())
	if err != nil {
		return nil
	}

	for _, a := range addrs {
		if hasProtocol(a, code) && a[0].Code() == first[0].Code() {
			moved = append(moved, slices.Concat(first, a[1:]))
		}
	}
	return ma.Unique(moved)
}

// gatedHost is the host for libp2p's services, which would serve everybody. It gives them only the streams of members.
type gatedHost struct {
	host.Host
	owner *Host
}

func (t *traversal) gated() gatedHost { return gatedHost{t.h.p2p, t.h} }

// SetStreamHandler resets the streams of non-members, and disconnects one that opens too many, as the gate does.
func (g gatedHost) SetStreamHandler(name protocol.ID, handler network.StreamHandler) {
	g.Host.SetStreamHandler(name, func(s network.Stream) {
		id := cluster.NodeID(s.Conn().RemotePeer().String())
		if g.owner.admit(id) == nil {
			handler(s)
			return
		}

		// The refused stream still counts against the rate limit for non-members.
		s.Reset()
		if release, err := g.owner.gate.pendingStrangers.acquire(id); err == nil {
			release()
		} else {
			s.Conn().Close()
		}
	})
}
