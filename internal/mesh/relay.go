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
)

// RelayMode is the value of Config.Relay.
type RelayMode string

// The modes. Users may also write true and false.
const (
	RelayAuto RelayMode = "auto"
	RelayOn   RelayMode = "on"
	RelayOff  RelayMode = "off"
)

func (m RelayMode) on() bool    { return m == RelayOn || m == "true" }
func (m RelayMode) off() bool   { return m == RelayOff || m == "false" }
func (m RelayMode) valid() bool { return m == "" || m == RelayAuto || m.on() || m.off() }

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
	begin := !t.relaying && (t.reach.state == cluster.ReachPublic || t.h.config.Relay.on())
	t.relaying = t.relaying || begin
	t.mu.Unlock()
	if !begin {
		return nil
	}
	limits := t.h.config.Limits
	service, err := relay.New(t.gated(), relay.WithResources(relay.Resources{
		Limit:          nil,                  // a limit on time or bytes would break responses and model transfers
		ReservationTTL: 365 * 24 * time.Hour, // a reservation ends with its connection, and a member's clock may be wrong
		MaxCircuits:    limits.Relayed, BufferSize: maxFrame,
		MaxReservations: limits.Connections, MaxReservationsPerIP: limits.Connections, MaxReservationsPerASN: limits.Connections,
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
	c, err := client.New(relayUser{t.gated()}, t.upgrader)
	if err != nil {
		return fmt.Errorf("use relays: %w", err)
	}
	s := t.h.p2p.Network().(*swarm.Swarm)
	if err := errors.Join(s.AddTransport(&relayTransport{c, t}), s.AddListenAddr(anyRelay)); err != nil {
		return fmt.Errorf("use relays: %w", err)
	}
	s.Notify(&network.NotifyBundle{ConnectedF: func(_ network.Network, c network.Conn) {
		if relayed(c) { // the next step may be too late to see it
			t.mu.Lock()
			defer t.mu.Unlock()
			t.noteRoute(c).punch.hurry(time.Now())
		}
	}})
	c.Start()
	return nil
}

// reservation is this node's place at a relay.
type reservation struct {
	retry
	conn   network.Conn // with the relay
	held   bool         // the relay has agreed once
	failed bool         // the last attempt
}

// reserve keeps reservations at desiredRelays working relays in other networks, and at as many in this node's own. It prefers small ids.
func (t *traversal) reserve(ctx context.Context, conns []network.Conn) {
	t.mu.Lock()
	defer t.mu.Unlock()
	maps.DeleteFunc(t.reservations, func(p peer.ID, r *reservation) bool { return r.conn.IsClosed() || !t.h.trusts(p) })
	var far, near []network.Conn
	for _, c := range conns {
		switch {
		case t.pathOf(c) != cluster.Direct || !t.speaks(c.RemotePeer(), proto.ProtoIDv2Hop):
		case t.remote(c):
			far = append(far, c)
		default:
			near = append(near, c)
		}
	}
	for _, group := range [][]network.Conn{far, near} { // a neighbour may be the one that the other networks have chosen
		good := 0
		for _, c := range group {
			r := t.reservations[c.RemotePeer()]
			if r == nil && good >= desiredRelays {
				continue
			}
			if r == nil {
				r = &reservation{conn: c}
				t.reservations[c.RemotePeer()] = r
			}
			if !r.failed {
				good++
			}
			if r.begin() {
				t.work.Go(func() { t.renew(ctx, r) })
			}
		}
	}
}

// renew asks a relay for a place. With a new place it dials the peers without a connection, whose own dials have failed so far.
func (t *traversal) renew(ctx context.Context, r *reservation) {
	ctx, cancel := context.WithTimeout(ctx, relayTimeout)
	defer cancel()
	_, err := client.Reserve(ctx, relayUser{t.gated()}, peer.AddrInfo{ID: r.conn.RemotePeer()})
	t.mu.Lock()
	first := err == nil && !r.held
	r.held, r.failed = r.held || err == nil, err != nil
	r.end(time.Second, reserveEvery)
	if first {
		t.stun.hurry(time.Now())
	}
	t.mu.Unlock()
	if err != nil {
		t.h.log.Debug("cannot get a reservation on a relay", "relay", r.conn.RemotePeer(), "err", err)
	}
	if !first {
		return
	}
	signal(t.wake)
	t.h.mu.Lock()
	known := slices.Collect(maps.Keys(t.h.addrs))
	t.h.mu.Unlock()
	for _, p := range known {
		if t.h.deps.admit(cluster.NodeID(p.String())) != nil { // a removed member must not learn where this node is now
			continue
		}
		t.work.Go(func() {
			ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), relayTimeout) // closing the host ends the dial
			defer cancel()
			t.h.ClearBackoff(cluster.NodeID(p.String()))
			_ = t.h.dialPeer(ctx, p, false) // the heartbeats try again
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
	of *traversal
}

// Dial tries the relays in turn. It begins after the one that was tried last, so a relay that drops everything cannot keep two nodes apart.
func (r *relayTransport) Dial(ctx context.Context, _ ma.Multiaddr, p peer.ID) (transport.CapableConn, error) {
	relays, errs := r.of.relaysTo(p), []error{errors.New("no relay reaches it")}
	for i := 0; i < len(relays) && ctx.Err() == nil; i++ {
		r.of.mu.Lock()
		route := r.of.route(p)
		through := relays[route.relayDials%len(relays)]
		route.relayDials++
		r.of.mu.Unlock()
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

// relayUser is the host for libp2p's relay client, which would wait a minute for a silent relay, and try no other one meanwhile.
type relayUser struct{ gatedHost }

func (u relayUser) NewStream(ctx context.Context, p peer.ID, ids ...protocol.ID) (network.Stream, error) {
	s, err := u.Host.NewStream(network.WithNoDial(ctx, "the heartbeats dial relays"), p, ids...)
	if err != nil {
		return nil, err
	}
	return impatientStream{s}, nil
}

// impatientStream shortens the deadline of a handshake to relayTimeout.
type impatientStream struct{ network.Stream }

func (s impatientStream) SetDeadline(at time.Time) error {
	if latest := time.Now().Add(relayTimeout); at.After(latest) {
		at = latest
	}
	return s.Stream.SetDeadline(at)
}
