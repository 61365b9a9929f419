package mesh

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libp2p/go-libp2p"
	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	"golang.org/x/time/rate"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/periodic"
	"github.com/ollamamax/ollamamax/internal/lib/testenv"
	"github.com/ollamamax/ollamamax/internal/netx/memnet"
)

func TestAPortInUseIsExplained(t *testing.T) {
	for _, listen := range []string{loopbackTCP, loopbackQUIC} {
		first := openHost(t, listen, Deps{})
		addr := first.p2p.Network().ListenAddresses()[0].String()
		h, err := Open(Config{Listen: []string{loopbackTCP, addr}}, newKey(t), nil, Deps{})
		if err == nil {
			h.Close()
			t.Fatalf("%s: two hosts on one port", listen)
		}
		for _, want := range []string{addr, "in use", "--p2p-listen"} {
			if !strings.Contains(err.Error(), want) {
				t.Errorf("%s: %v, want %q", listen, err, want)
			}
		}
	}
}

func TestConfigIsChecked(t *testing.T) {
	if err := DefaultConfig().Validate(); err != nil {
		t.Error(err)
	}
	for name, c := range map[string]Config{
		"no address":     {},
		"no multiaddr":   {Listen: []string{"0.0.0.0:11436"}},
		"no relay mode":  {Listen: []string{loopbackTCP}, Relay: "always"},
		"no STUN server": {Listen: []string{loopbackQUIC}, STUNServers: []string{"stun://example.org"}},
		"STUN over TCP":  {Listen: []string{loopbackTCP}, STUNServers: []string{"example.org"}},
		"negative limit": {Listen: []string{loopbackTCP}, Limits: Limits{Backlog: -1}},
	} {
		if h, err := Open(c, newKey(t), nil, Deps{}); err == nil {
			h.Close()
			t.Errorf("%s: no error", name)
		}
	}
}

func TestConnectAndAddresses(t *testing.T) {
	a, b := openHost(t, loopbackTCP, Deps{}), openHost(t, "/ip4/0.0.0.0/tcp/0", Deps{})
	for _, addr := range b.Addrs() {
		if !strings.HasSuffix(addr, "/p2p/"+string(b.ID())) || strings.Contains(addr, "0.0.0.0") {
			t.Errorf("address %s", addr)
		}
	}
	if addrs := a.Addrs(); len(addrs) != 1 || !strings.HasPrefix(addrs[0], "/ip4/127.0.0.1/tcp/") {
		t.Errorf("addresses %v", addrs)
	}
	reached, err := b.Connect(t.Context(), append(a.Addrs(), b.Addrs()...))
	if err != nil || !slices.Equal(reached, []cluster.NodeID{a.ID()}) {
		t.Errorf("reached %v, %v", reached, err)
	}
	if reached, err = b.Connect(t.Context(), append(a.Addrs(), "nonsense")); err == nil || len(reached) != 1 {
		t.Errorf("reached %v, %v", reached, err)
	}
	announcing, err := Open(Config{Listen: []string{loopbackTCP}, Announce: []string{"/dns4/example.org/tcp/1"}},
		newKey(t), nil, Deps{})
	if err != nil {
		t.Fatal(err)
	}
	defer announcing.Close()
	if addrs := announcing.Addrs(); len(addrs) != 1 || addrs[0] != "/dns4/example.org/tcp/1/p2p/"+string(announcing.ID()) {
		t.Errorf("announced %v", addrs)
	}
}

func TestOnlyTheNewestAddressesAreKept(t *testing.T) {
	a, b := openHost(t, loopbackTCP, Deps{}), openHost(t, loopbackTCP, Deps{})
	id, _ := peer.Decode(string(b.ID()))
	for i := range 3 * maxAddrs {
		a.AddAddrs(b.ID(), []string{fmt.Sprintf("/ip4/192.0.2.1/tcp/%d", i+1)})
	}
	if skipped := a.AddAddrs(b.ID(), []string{"nonsense", "/ip4/192.0.2.1/tcp/7/p2p/" + string(a.ID())}); skipped != 2 {
		t.Errorf("skipped %d of 2 bad addresses", skipped)
	}
	addrs := a.p2p.Peerstore().Addrs(id)
	if len(addrs) != maxAddrs {
		t.Errorf("%d addresses", len(addrs))
	}
	for _, addr := range addrs {
		if port, _ := addr.ValueForProtocol(6); len(port) < 2 || port <= "64" {
			t.Errorf("kept the old %s", addr)
		}
	}
}

func TestADeadProcessAndASilentMachineDiffer(t *testing.T) {
	a, b := openHost(t, loopbackTCP, Deps{}), openHost(t, loopbackTCP, Deps{})
	a.AddAddrs(b.ID(), b.Addrs())
	b.Close()
	var e *DialError
	if _, err := a.Dial(t.Context(), b.ID(), "test/1"); !errors.As(err, &e) || !e.Refused || IsTimeout(err) {
		t.Errorf("closed host: %v", err)
	}
	silent, err := net.Listen("tcp", "127.0.0.1:0") // the kernel accepts, and nobody responds
	if err != nil {
		t.Fatal(err)
	}
	defer silent.Close()
	c := openHost(t, loopbackTCP, Deps{})
	a.AddAddrs(c.ID(), []string{fmt.Sprintf("/ip4/127.0.0.1/tcp/%d", silent.Addr().(*net.TCPAddr).Port)})
	ctx, cancel := context.WithTimeout(t.Context(), 300*time.Millisecond)
	defer cancel()
	if _, err := a.Dial(ctx, c.ID(), "test/1"); !errors.As(err, &e) || e.Refused || !IsTimeout(err) {
		t.Errorf("silent machine: %v", err)
	}
}

// stranger connects a libp2p host that follows no rules. open does nothing once the stranger was cut off.
func stranger(t *testing.T, to *Host) (open func(data string)) {
	t.Helper()
	h, err := libp2p.New(libp2p.NoListenAddrs, libp2p.DisableMetrics(), libp2p.ResourceManager(&network.NullResourceManager{}))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { h.Close() })
	info, err := peer.AddrInfoFromString(to.Addrs()[0])
	if err != nil {
		t.Fatal(err)
	}
	if err := h.Connect(t.Context(), *info); err != nil {
		t.Fatal(err)
	}
	conn := h.Network().ConnsToPeer(info.ID)[0]
	return func(data string) {
		if s, err := conn.NewStream(t.Context()); err == nil {
			s.Write([]byte(data))
		}
	}
}

// allowFewStreams lets a stranger open only three more streams, however slowly it does so. The real limit is a rate,
// which a test on a busy machine may never reach.
func allowFewStreams(h *Host, stranger cluster.NodeID) {
	limiter := h.gate.pendingStrangers
	limiter.mu.Lock()
	defer limiter.mu.Unlock()
	limiter.peers[stranger] = rate.NewLimiter(0, 3)
}

func TestAStrangerBlocksNobody(t *testing.T) {
	p := pair{refusal: new(atomic.Pointer[string])}
	a, b := openHost(t, loopbackTCP, p.deps()), openHost(t, loopbackTCP, p.deps())
	a.AddAddrs(b.ID(), b.Addrs())
	l := listen(t, b)
	go echoes(l)
	for range 3 {
		open := stranger(t, b)
		for range 100 {
			open(greeting) // and no preamble
		}
	}
	for _, bad := range []string{
		greeting + "\x00", greeting + "\x06test/", greeting + strings.Repeat("\xff", 300),
		"\x13/multistream/9.9.9\n", strings.Repeat("\x00", 100), "\x13/multistream/1.0.0\n\x05/no/\n",
	} {
		open := stranger(t, b)
		open(bad)
	}
	c := dial(t, a, b)
	mustWrite(t, c, "hello")
	mustRead(t, c, "hello")
	if len(b.strangers()) == 0 || b.Streams() != 1 {
		t.Errorf("%d strangers, %d streams", len(b.strangers()), b.Streams())
	}
}

func TestAStrangerWhoOpensTooManyStreamsIsCutOff(t *testing.T) {
	p := pair{refusal: new(atomic.Pointer[string])}
	a, b := openHost(t, loopbackTCP, p.deps()), openHost(t, loopbackTCP, p.deps())
	reason := "not a member"
	p.refusal.Store(&reason)
	cut := make(chan struct{}, 1)
	b.p2p.Network().Notify(&network.NotifyBundle{DisconnectedF: func(network.Network, network.Conn) { periodic.Wake(cut) }})
	open := stranger(t, b)
	allowFewStreams(b, cluster.NodeID(b.strangers()[0].RemotePeer().String()))
	for range 4 {
		open(greeting + string(preamble("test/1")))
	}
	<-cut
	p.refusal.Store(nil)
	go echoes(listen(t, b))
	a.AddAddrs(b.ID(), b.Addrs())
	c := dial(t, a, b)
	mustWrite(t, c, "hello")
	mustRead(t, c, "hello")
}

func TestStrangersAreFewAndGo(t *testing.T) {
	p := pair{refusal: new(atomic.Pointer[string])}
	b, err := Open(Config{Listen: []string{loopbackTCP}, Limits: Limits{Strangers: 3, StrangerStreams: 4}}, newKey(t), nil, p.deps())
	if err != nil {
		t.Fatal(err)
	}
	defer b.Close()
	for range 3 {
		stranger(t, b)
	}
	stranger(t, b) // the newest gets in, and the oldest has to go
	if n := len(b.strangers()); n != 3 {
		t.Errorf("%d strangers", n)
	}
	// A member still gets in, with a member's limits.
	a := openHost(t, loopbackTCP, p.deps())
	b.Protect([]cluster.NodeID{a.ID()})
	a.Protect([]cluster.NodeID{b.ID()})
	a.AddAddrs(b.ID(), b.Addrs())
	checkManyStreams(t, pair{a: a, b: b})

	b.closeOldStrangers(time.Now().Add(time.Hour))
	if strangers, all := len(b.strangers()), len(b.p2p.Network().Conns()); strangers != 0 || all != 1 {
		t.Errorf("%d strangers of %d connections", strangers, all)
	}
}

// TestARefusedMemberIsAStranger removes a member that was admitted before.
func TestARefusedMemberIsAStranger(t *testing.T) {
	p := pair{refusal: new(atomic.Pointer[string])}
	a, b := openHost(t, loopbackTCP, p.deps()), openHost(t, loopbackTCP, p.deps())
	a.AddAddrs(b.ID(), b.Addrs())
	go echoes(listen(t, b))
	c := dial(t, a, b)
	mustWrite(t, c, "x")
	mustRead(t, c, "x")
	if len(b.strangers()) != 0 {
		t.Error("an admitted node is a stranger")
	}
	reason := "removed"
	p.refusal.Store(&reason)
	if _, err := dial(t, a, b).Read(make([]byte, 1)); err == nil {
		t.Fatal("not refused")
	}
	if len(b.strangers()) != 1 {
		t.Error("a refused node is no stranger")
	}
}

// TestDisconnectDoesNotWaitForASilentPeer has full buffers and a network that delivers nothing, as when a machine loses
// power.
func TestDisconnectDoesNotWaitForASilentPeer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		lan := memnet.New()
		near, far := lan.AddHost("a"), lan.AddHost("b")
		open := func(on *memnet.Host) *Host {
			deps := Deps{Network: on, Admit: func(cluster.NodeID) error { return nil }}
			return openHost(t, fmt.Sprintf("/ip4/%s/tcp/11436", on.IP()), deps)
		}
		a, b := open(near), open(far)
		a.Protect([]cluster.NodeID{b.ID()})
		b.Protect([]cluster.NodeID{a.ID()}) // a stranger may not open so many streams before the first is admitted
		a.AddAddrs(b.ID(), b.Addrs())
		listen(t, b)
		conns := make([]net.Conn, 100)
		for i := range conns {
			conns[i] = dial(t, a, b)
		}
		synctest.Wait()
		far.Isolate()
		var work sync.WaitGroup
		var ended atomic.Int64
		data := make([]byte, 1<<20)
		for _, c := range conns {
			work.Go(func() { c.Write(data); ended.Add(1) })
			work.Go(func() { io.Copy(io.Discard, c); ended.Add(1) })
		}
		synctest.Wait() // all buffers are full
		if n := ended.Load(); n > 0 {
			t.Errorf("%d reads and writes did not wait for the peer", n)
		}
		begin := time.Now()
		a.Disconnect(b.ID())
		work.Wait()
		if d := time.Since(begin); d > 0 {
			t.Errorf("everything had failed after %v", d)
		}
	})
}

func TestARequestPassesABulkTransfer(t *testing.T) {
	testenv.Tier(t, "long")
	for _, write := range []int{16 << 10, 64 << 10, 1 << 20} {
		for _, streams := range []int{1, 4} {
			t.Run(fmt.Sprintf("%d streams write %d KiB", streams, write>>10), func(t *testing.T) {
				requestBesideBulk(t, write, streams)
			})
		}
	}
}

// requestBesideBulk logs the times of requests, but does not check them.
func requestBesideBulk(t *testing.T, write, streams int) {
	p := hostPair(loopbackTCP)(t)
	go echoes(listen(t, p.b))
	bulk, err := p.b.Listen("bulk/1")
	if err != nil {
		t.Fatal(err)
	}
	defer bulk.Close()
	var received atomic.Int64
	var work sync.WaitGroup
	defer work.Wait()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	for range streams {
		out, err := p.a.Dial(ctx, p.b.ID(), "bulk/1")
		if err != nil {
			t.Fatal(err)
		}
		in := accept(t, bulk)
		work.Go(func() {
			defer out.Close()
			for b := make([]byte, write); ctx.Err() == nil; {
				if _, err := out.Write(b); err != nil {
					t.Error(err)
					return
				}
			}
		})
		work.Go(func() {
			b := make([]byte, 256<<10)
			for {
				n, err := in.Read(b)
				received.Add(int64(n))
				if err != nil {
					return
				}
			}
		})
	}
	c := dial(t, p.a, p.b)
	begin := time.Now()
	var trips []time.Duration
	for received.Load() < 64<<20 || len(trips) < 10 {
		start := time.Now()
		mustWrite(t, c, "heartbeat")
		mustRead(t, c, "heartbeat")
		trips = append(trips, time.Since(start))
	}
	rate := float64(received.Load()) / time.Since(begin).Seconds() / 1e6
	slices.Sort(trips)
	t.Logf("%.0f MB/s; round trip: median %v, longest %v", rate, trips[len(trips)/2], trips[len(trips)-1])
	cancel()
}
