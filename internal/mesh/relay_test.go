package mesh

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/p2p/protocol/circuitv2/client"
	"github.com/libp2p/go-libp2p/p2p/protocol/circuitv2/proto"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/periodic"
	"github.com/ollamamax/ollamamax/internal/lib/testenv"
)

// relayedPair returns two members that have no working address of each other, and their relays in the order in which they are tried. b
// echoes.
func relayedPair(t *testing.T, count int) (a, b *Host, relays []*Host) {
	t.Helper()
	var ids []cluster.NodeID
	open := func(c Config) *Host {
		c.Listen = []string{loopbackTCP}
		h, err := Open(c, newKey(t), nil, Deps{Admit: func(id cluster.NodeID) error {
			if !slices.Contains(ids, id) {
				return errors.New("a stranger")
			}
			return nil
		}})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { h.Close() })
		h.nat.start(t.Context())
		ids = append(ids, h.ID())
		return h
	}
	hidden := Config{Announce: []string{"/ip4/127.0.0.1/tcp/9"}}
	a, b = open(hidden), open(hidden)
	for range count {
		// A host that needs no NAT traversal learns of a relay only from its list of protocols, so that must be complete when they connect.
		r := open(Config{Relay: RelayOn})
		awaitRelay(t, "the relay has started", func() bool { return slices.Contains(r.p2p.Mux().Protocols(), proto.ProtoIDv2Hop) })
		relays = append(relays, r)
	}
	slices.SortFunc(relays, func(x, y *Host) int { return strings.Compare(string(x.p2p.ID()), string(y.p2p.ID())) })
	for _, h := range []*Host{a, b} {
		h.Protect(ids)
		for _, r := range relays {
			if _, err := h.Connect(t.Context(), r.Addrs()); err != nil {
				t.Fatal(err)
			}
		}
	}
	awaitRelay(t, "both have their places", func() bool { return len(a.nat.relaysTo(""))+len(b.nat.relaysTo("")) == 2*count })
	l, err := b.Listen("echo")
	if err != nil {
		t.Fatal(err)
	}
	go echoes(l)
	return a, b, relays
}

func awaitRelay(t *testing.T, what string, ok func() bool) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	for ; !ok(); periodic.Sleep(ctx, 10*time.Millisecond) {
		if ctx.Err() != nil {
			t.Fatalf("not within a minute: %s", what)
		}
	}
}

// dialThrough opens a stream, which must use the relay and carry much more than libp2p's usual 128 KiB.
func dialThrough(t *testing.T, a, b, relay *Host) net.Conn {
	t.Helper()
	c, err := a.Dial(t.Context(), b.ID(), "echo")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	echoMegabyte(t, c)
	if path, through := a.Path(b.ID()); path != cluster.Relayed || through != relay.ID() {
		t.Errorf("the path is %q through %q, want through %s", path, through, relay.ID())
	}
	return c
}

func echoMegabyte(t *testing.T, c net.Conn) {
	t.Helper()
	sent, got := bytes.Repeat([]byte("a model "), 1<<17), make([]byte, 1<<20)
	go c.Write(sent)
	if _, err := io.ReadFull(c, got); err != nil || !bytes.Equal(got, sent) {
		t.Fatalf("the echo differs: %v", err)
	}
}

func TestAStreamGoesOnThroughTheRelayWhenADirectConnectionComes(t *testing.T) {
	t.Parallel()
	a, b, relays := relayedPair(t, 1)
	c := dialThrough(t, a, b, relays[0])
	if c.(*conn).Stale() {
		t.Error("a relayed stream is not used again")
	}
	a.AddAddrs(b.ID(), []string{b.listening()[0].String()})
	awaitRelay(t, "a direct connection", func() bool { path, _ := a.Path(b.ID()); return path == cluster.Direct })
	echoMegabyte(t, c)
	if !c.(*conn).Stale() {
		t.Error("the next request would use the relay")
	}
}

// The dial has real deadlines, and under the race detector the package has one thread. So no other test runs beside this one.
func TestARelayThatDropsEverythingIsPassedOver(t *testing.T) {
	testenv.Tier(t, "long")
	a, b, relays := relayedPair(t, 2)
	relays[0].p2p.SetStreamHandler(proto.ProtoIDv2Hop, func(s network.Stream) { io.Copy(io.Discard, s) })
	dialThrough(t, a, b, relays[1])
}

func TestADeadRelaySaysNothingAboutThePeer(t *testing.T) {
	t.Parallel()
	a, b, relays := relayedPair(t, 1)
	c := dialThrough(t, a, b, relays[0])
	a.AddAddrs(b.ID(), b.Addrs()) // where the connection is refused
	relays[0].Close()
	if _, err := c.Read(make([]byte, 1)); !errors.Is(ClassifyStreamError(c, err), ErrRelayBroke) {
		t.Errorf("read: %v", err)
	}
	a.ClearBackoff(b.ID())
	var failed *DialError
	if _, err := a.Dial(t.Context(), b.ID(), "echo"); !errors.As(err, &failed) || failed.Refused {
		t.Errorf("dial: %#v", err)
	}
	if got := a.LastRelays()[b.ID()]; got != relays[0].ID() {
		t.Errorf("the last relay is %q", got)
	}
}

func TestARelayServesNoStranger(t *testing.T) {
	t.Parallel()
	_, _, relays := relayedPair(t, 1)
	stranger := openHost(t, loopbackTCP, Deps{})
	if _, err := stranger.Connect(t.Context(), relays[0].Addrs()); err != nil {
		t.Fatal(err)
	}
	if _, err := client.Reserve(t.Context(), stranger.p2p, peer.AddrInfo{ID: relays[0].p2p.ID()}); err == nil {
		t.Error("a stranger has a place")
	}
	conn := stranger.bestConn(relays[0].p2p.ID())
	allowFewStreams(relays[0], stranger.ID())
	awaitRelay(t, "a stranger that keeps asking is disconnected", func() bool {
		_, _ = client.Reserve(t.Context(), stranger.p2p, peer.AddrInfo{ID: conn.RemotePeer()})
		return conn.IsClosed()
	})
}

func TestNothingForNATStartsInOneHouse(t *testing.T) {
	p := hostPair(loopbackTCP)(t)
	a := p.a.(*Host)
	if _, err := a.Connect(t.Context(), p.b.(*Host).Addrs()); err != nil {
		t.Fatal(err)
	}
	if err := a.nat.step(t.Context()); err != nil || len(a.nat.routes) != 1 || len(a.nat.services) > 0 || a.nat.active.Load() {
		t.Errorf("%v, %d routes, %d services", err, len(a.nat.routes), len(a.nat.services))
	}
}

func TestANewPlaceAtARelayDialsNoFormerMember(t *testing.T) {
	t.Parallel()
	a, _, relays := relayedPair(t, 1)
	removed := openHost(t, loopbackTCP, Deps{})
	a.AddAddrs(removed.ID(), removed.Addrs())
	place := &reservation{conn: a.bestConn(relays[0].p2p.ID())}
	a.nat.renew(t.Context(), place)
	a.nat.stop()
	a.nat.work.Wait()
	if c := a.bestConn(removed.p2p.ID()); c != nil || !place.held {
		t.Errorf("connection: %v, place: %v", c, place.held)
	}
}
