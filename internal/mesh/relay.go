package mesh

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/protocol"
	"github.com/libp2p/go-libp2p/core/transport"
	"github.com/libp2p/go-libp2p/p2p/net/swarm"
	"github.com/libp2p/go-libp2p/p2p/protocol/circuitv2/client"
	"github.com/libp2p/go-libp2p/p2p/protocol/circuitv2/proto"
	"github.com/libp2p/go-libp2p/p2p/protocol/circuitv2/relay"
	ma "github.com/multiformats/go-multiaddr"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/periodic"
)

// RelayMode is the value of Config.Relay.
type RelayMode string

// The modes. Users may also write true and false.
const (
	RelayAuto RelayMode = "auto"
	RelayOn   RelayMode = "on"
	RelayOff  RelayMode = "off"
)

func (m RelayMode) on() bool  { return m == RelayOn || m == "true" }
func (m RelayMode) off() bool { return m == RelayOff || m == "false" }

func (m RelayMode) valid() bool {
	auto := m == "" || m == RelayAuto
	return auto || m.on() || m.off()
}

const (
	desiredRelays = 3
	relayTimeout  = 5 * time.Second // to reserve, or to connect through one relay
	reserveEvery  = 30 * time.Second
)

// anyRelay is the address of a peer that means: through one of this node's relays. Nodes do not tell each other their relays, because
// they choose the same ones.
var anyRelay = ma.StringCast("/p2p-circuit")

// serveRelay starts the relay service if this node is reachable. The service then keeps running, because responses may be passing through
// it.
func (t *traversal) serveRelay() error {
	t.mu.Lock()
	shouldRelay := t.reach.state == cluster.ReachPublic || t.h.config.Relay.on()
	mustStart := shouldRelay && !t.relaying
	if mustStart {
		t.relaying = true
	}
	t.mu.Unlock()
	if !mustStart {
		return nil
	}

	limits := t.h.config.Limits
	service, err := relay.New(t.gated(), relay.WithResources(relay.Resources{
		// A limit on time or bytes would break responses and model transfers.
		Limit: nil,
		// A reservation ends with its connection. It should not expire before, because a member's clock may be wrong.
		ReservationTTL:        365 * 24 * time.Hour,
		MaxCircuits:           limits.Relayed,
		BufferSize:            maxFrame,
		MaxReservations:       limits.Connections,
		MaxReservationsPerIP:  limits.Connections,
		MaxReservationsPerASN: limits.Connections,
	}))
	if err != nil {
		return fmt.Errorf("start the relay: %w", err)
	}

	t.services = append(t.services, service)
	t.h.log.Info("this node acts as a relay for nodes that cannot reach each other; set p2p.relay: off to disable that")
	return nil
}

// useRelays lets the host dial and accept connections through relays.
func (t *traversal) useRelays() error {
	c, err := client.New(relayClientHost{t.gated()}, t.upgrader)
	if err != nil {
		return fmt.Errorf("use relays: %w", err)
	}

	s := t.h.p2p.Network().(*swarm.Swarm)
	if err := errors.Join(s.AddTransport(&relayTransport{c, t}), s.AddListenAddr(anyRelay)); err != nil {
		return fmt.Errorf("use relays: %w", err)
	}

	// A relayed connection is recorded at once, because it may be gone by the next periodic step. Hole punching then starts over.
	s.Notify(&network.NotifyBundle{ConnectedF: func(_ network.Network, c network.Conn) {
		if relayed(c) {
			t.mu.Lock()
			defer t.mu.Unlock()
			t.noteRoute(c).punch.resetBackoff(time.Now())
		}
	}})
	c.Start()
	return nil
}

// probeForRelays regularly asks the directly connected members that are not known as relays whether they are. libp2p announces a new
// relay only once. A rate limit may drop that message, and an older list of protocols that arrives after it overwrites it.
func (t *traversal) probeForRelays(ctx context.Context, conns []network.Conn) {
	t.mu.Lock()
	defer t.mu.Unlock()

	for _, c := range conns {
		p := c.RemotePeer()
		if t.pathOf(c) != cluster.Direct || t.speaks(p, proto.ProtoIDv2Hop) {
			continue
		}
		if r := t.route(p); r.relayProbe.begin() {
			t.work.Go(func() { t.probeForRelay(ctx, p, r) })
		}
	}
}

// probeForRelay opens a stream of the relay protocol. If the member accepts it, libp2p records that the member speaks that protocol.
func (t *traversal) probeForRelay(ctx context.Context, p peer.ID, r *route) {
	ctx, cancel := context.WithTimeout(ctx, relayTimeout)
	defer cancel()
	host := relayClientHost{t.gated()}
	if s, err := host.NewStream(ctx, p, proto.ProtoIDv2Hop); err == nil {
		s.Reset()
	}

	t.mu.Lock()
	defer t.mu.Unlock()
	r.relayProbe.end(time.Second, reserveEvery)
}

// reservation is a relay's agreement to forward connections to this node. Its retry schedules the renewals.
type reservation struct {
	retry
	conn   network.Conn // with the relay
	held   bool         // the relay has agreed once
	failed bool         // the last request has failed
}

// reserve keeps reservations at desiredRelays working relays in other networks, and at as many in this node's own.
// conns has a connection with each member, sorted by id, so all nodes prefer the same relays.
func (t *traversal) reserve(ctx context.Context, conns []network.Conn) {
	t.mu.Lock()
	defer t.mu.Unlock()
	maps.DeleteFunc(t.reservations, func(p peer.ID, r *reservation) bool { return r.conn.IsClosed() || !t.h.trusts(p) })

	var far, near []network.Conn
	for _, c := range conns {
		isRelay := t.pathOf(c) == cluster.Direct && t.speaks(c.RemotePeer(), proto.ProtoIDv2Hop)
		if !isRelay {
			continue
		}
		if t.isRemote(c) {
			far = append(far, c)
		} else {
			near = append(near, c)
		}
	}

	// A relay in this node's own network is needed too, because it may be the one that the other networks have chosen.
	t.reserveAmong(ctx, far)
	t.reserveAmong(ctx, near)
}

// reserveAmong adds reservations at the first relays until desiredRelays of them work, and renews those that are due.
// The caller holds mu.
func (t *traversal) reserveAmong(ctx context.Context, relays []network.Conn) {
	working := 0
	for _, c := range relays {
		r := t.reservations[c.RemotePeer()]
		if r == nil && working >= desiredRelays {
			continue
		}
		if r == nil {
			r = &reservation{conn: c}
			t.reservations[c.RemotePeer()] = r
		}

		if !r.failed {
			working++
		}
		if r.begin() {
			t.work.Go(func() { t.renew(ctx, r) })
		}
	}
}

// renew asks a relay to grant or renew a reservation.
func (t *traversal) renew(ctx context.Context, r *reservation) {
	ctx, cancel := context.WithTimeout(ctx, relayTimeout)
	defer cancel()
	_, err := client.Reserve(ctx, relayClientHost{t.gated()}, peer.AddrInfo{ID: r.conn.RemotePeer()})

	t.mu.Lock()
	newlyHeld := err == nil && !r.held
	r.failed = err != nil
	r.end(time.Second, reserveEvery)
	if newlyHeld {
		r.held = true
		// A relay is also a STUN server, which can now tell this node its outside address.
		t.stun.resetBackoff(time.Now())
	}
	t.mu.Unlock()

	if err != nil {
		t.h.log.Debug("cannot get a reservation on a relay", "relay", r.conn.RemotePeer(), "err", err)
	}
	if newlyHeld {
		periodic.Wake(t.wake)
		t.dialMembers(ctx)
	}
}

// dialMembers dials the members that have no connection. It follows a new reservation, without which their own dials have failed.
func (t *traversal) dialMembers(ctx context.Context) {
	t.h.mu.Lock()
	known := slices.Collect(maps.Keys(t.h.addrs))
	t.h.mu.Unlock()

	for _, p := range known {
		// A removed member must not learn where this node is now.
		if t.h.deps.admit(cluster.NodeID(p.String())) != nil {
			continue
		}
		t.work.Go(func() {
			// The dial outlives the caller's context, and ends when the host closes. If it fails, the heartbeats try again.
			ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), relayTimeout)
			defer cancel()
			t.h.ClearBackoff(cluster.NodeID(p.String()))
			_ = t.h.dialPeer(ctx, p, false)
		})
	}
}

// relaysTo returns the relays through which a peer can be dialed, sorted.
func (t *traversal) relaysTo(p peer.ID) (relays []peer.ID) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for id, r := range t.reservations {
		if r.held && id != p && !r.conn.IsClosed() {
			relays = append(relays, id)
		}
	}
	slices.Sort(relays)
	return relays
}

// relayTransport is libp2p's transport through relays, for the address anyRelay.
type relayTransport struct {
	*client.Client
	nat *traversal
}

// Dial tries the relays in turn. It begins after the one that was tried last, so a relay that drops everything cannot keep two nodes apart.
func (r *relayTransport) Dial(ctx context.Context, _ ma.Multiaddr, p peer.ID) (transport.CapableConn, error) {
	relays := r.nat.relaysTo(p)
	errs := []error{errors.New("no relay reaches it")}
	for i := 0; i < len(relays) && ctx.Err() == nil; i++ {
		r.nat.mu.Lock()
		route := r.nat.route(p)
		through := relays[route.relayDials%len(relays)]
		route.relayDials++
		r.nat.mu.Unlock()

		attempt, cancel := context.WithTimeout(ctx, relayTimeout)
		conn, err := r.Client.Dial(attempt, ma.StringCast("/p2p/"+through.String()+"/p2p-circuit"), p)
		cancel()
		if err == nil {
			return &replaceable{CapableConn: conn}, nil
		}
		errs = append(errs, fmt.Errorf("relay %s: %w", through, err))
	}
	return nil, errors.Join(errs...)
}

// Listen implements transport.Transport.
func (r *relayTransport) Listen(at ma.Multiaddr) (transport.Listener, error) {
	l, err := r.Client.Listen(at)
	if err != nil {
		return nil, err
	}
	return &replaceableListener{Listener: l}, nil
}

// relayClientHost is the host for libp2p's relay client. It shortens the client's deadlines, because the client would wait a minute
// for a silent relay, and try no other one meanwhile.
type relayClientHost struct{ gatedHost }

func (u relayClientHost) NewStream(ctx context.Context, p peer.ID, ids ...protocol.ID) (network.Stream, error) {
	s, err := u.Host.NewStream(network.WithNoDial(ctx, "the heartbeats dial relays"), p, ids...)
	if err != nil {
		return nil, err
	}
	return shortDeadlineStream{s}, nil
}

// shortDeadlineStream shortens the deadline of a handshake to relayTimeout.
type shortDeadlineStream struct{ network.Stream }

func (s shortDeadlineStream) SetDeadline(at time.Time) error {
	if latest := time.Now().Add(relayTimeout); at.After(latest) {
		at = latest
	}
	return s.Stream.SetDeadline(at)
}
