package mesh

import (
	"context"
	"fmt"
	"io"
	"net"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	pb "github.com/libp2p/go-libp2p-kad-dht/pb"
	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-msgio/pbio"
	ma "github.com/multiformats/go-multiaddr"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/testenv"
	"github.com/ollamamax/ollamamax/internal/mesh/dnstest"
)

// silentAddrs returns addresses that take connections and say nothing.
func silentAddrs(t *testing.T, n int) (addrs []string) {
	for range n {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { l.Close() })
		addrs = append(addrs, fmt.Sprintf("/ip4/127.0.0.1/tcp/%d", l.Addr().(*net.TCPAddr).Port))
	}
	return addrs
}

func triesOf(f *Finder) uint64 {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.turns
}

func (c *scattered) connect(from, to *Host) {
	c.t.Helper()
	if _, err := from.Connect(c.t.Context(), to.Addrs()); err != nil {
		c.t.Fatal(err)
	}
}

// wantOnlyTheTruth checks that a host keeps the true address of a member, and no other. One hint may be on trial.
func wantOnlyTheTruth(t *testing.T, f *Finder, member *Host, truth ma.Multiaddr) {
	t.Helper()
	p := member.p2p.ID()
	known, dialed := f.knownAddrs(p), f.host.p2p.Peerstore().Addrs(p)
	if slices.ContainsFunc(known, func(a ma.Multiaddr) bool { return !a.Equal(truth) }) || !ma.Contains(dialed, truth) || len(dialed) > 2 {
		t.Errorf("knows %v and dials %v, want %v", known, dialed, truth)
	}
}

func TestLiesAndASilentDNSPushOutNoAddress(t *testing.T) {
	t.Parallel()
	c, server, outsider := scatter(t, 4), dnstest.Start(t), openHost(t, loopbackTCP, Deps{})
	a, known, moved, liar := c.hosts[0], c.hosts[1], c.hosts[2], c.hosts[3]
	a.AddAddrs(known.ID(), known.Addrs())
	truth := known.listening()[0]
	known.Close() // it sleeps
	lies := silentAddrs(t, 2*maxAddrs)
	for _, lie := range lies {
		server.Add("_lies._tcp.test.", lie)
	}
	server.Add("_outsider._tcp.test.", outsider.Addrs()[0])
	began := time.Now()
	f := c.find(a, Discovery{DNS: []string{dnstest.Silent, "_lies._tcp.test.", "_outsider._tcp.test.", "_true._tcp.test."}, DNSServer: server.Addr, Rendezvous: true})
	f.Seen(known.ID(), lies[maxAddrs:])
	f.AddRendezvousHints(liar.ID(), map[cluster.NodeID][]string{known.ID(): lies, moved.ID(): {"", "nonsense", "/p2p-circuit", outsider.Addrs()[0]}, outsider.ID(): outsider.Addrs()})
	c.await("lies are tried", func() bool { return triesOf(f) > 8 })
	server.Add("_true._tcp.test.", moved.Addrs()[0])
	c.await("the member that has moved", func() bool { return f.connected(moved.ID()) })

	wantOnlyTheTruth(t, f, known, truth)
	wantOnlyTheTruth(t, f, moved, moved.listening()[0])
	if f.connected(outsider.ID()) {
		t.Error("connected to a stranger")
	}
	if tries, most := triesOf(f), uint64(time.Since(began)/tryEvery)+2; tries > most {
		t.Errorf("%d tries, want at most %d", tries, most)
	}
	ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
	defer cancel()
	if r := findingOf(ctx, f, byDNS); r.Err == nil || !strings.Contains(r.Err.Error(), "did not respond") {
		t.Errorf("the silent name: %+v", r)
	}
}

func TestALiarWastesOnlyItsOwnTurns(t *testing.T) {
	t.Parallel()
	c := scatter(t, 3)
	f, b := NewFinder(Discovery{Rendezvous: true}, c.hosts[0], c.members), c.hosts[1]
	var lies []string
	for i := range maxAddrs {
		lies = append(lies, fmt.Sprintf("/ip4/127.0.0.1/udp/%d", i))
	}
	f.Seen(b.ID(), lies)
	f.AddRendezvousHints(c.hosts[2].ID(), map[cluster.NodeID][]string{b.ID(): {"/ip4/127.0.0.1/udp/98", "/ip4/127.0.0.1/udp/99", b.Addrs()[0]}})
	for range 6 {
		f.nextTry = time.Time{}
		f.step(t.Context())
		f.work.Wait()
	}
	if !f.connected(b.ID()) {
		t.Error("the third address of one of two sources was not among six tries")
	}
}

func TestOneHonestMemberIsEnoughInADHTFullOfLiars(t *testing.T) {
	testenv.Tier(t, "long")
	t.Parallel()
	c, outsider := scatter(t, 12), openHost(t, loopbackTCP, Deps{})
	a, honest, known, moved := c.hosts[0], c.hosts[1], c.hosts[2], c.hosts[3]
	a.AddAddrs(known.ID(), known.Addrs())
	truth := known.listening()[0]
	known.Close() // it sleeps
	var lies []ma.Multiaddr
	for _, lie := range silentAddrs(t, 2*maxAddrs) {
		lies = append(lies, ma.StringCast(lie))
	}
	for i, liar := range c.hosts[4:] {
		liar.p2p.SetStreamHandler(dhtProtocol, func(s network.Stream) {
			defer s.Close()
			switch i {
			case 0: // says nothing
			case 1:
				s.Write([]byte("\xff\xff\xff\x7f"))
			default:
				pbio.NewDelimitedWriter(s).WriteMsg(&pb.Message{Type: pb.Message_FIND_NODE, CloserPeers: pb.RawPeerInfosToPBPeers([]peer.AddrInfo{
					{ID: known.p2p.ID(), Addrs: lies[4*i:]}, {ID: moved.p2p.ID(), Addrs: lies[4*i:]}, {ID: outsider.p2p.ID(), Addrs: outsider.p2p.Addrs()}, {ID: "invented", Addrs: lies},
				})})
			}
			io.Copy(io.Discard, s)
		})
		c.connect(a, liar)
	}
	f := c.find(a, Discovery{DHT: true})
	c.await("lies are tried", func() bool { return triesOf(f) > 8 })
	honest.AddAddrs(moved.ID(), moved.Addrs())
	c.find(honest, Discovery{DHT: true})
	c.connect(a, honest)
	c.await("the member that has moved", func() bool { return f.connected(moved.ID()) })

	wantOnlyTheTruth(t, f, known, truth)
	wantOnlyTheTruth(t, f, moved, moved.listening()[0])
	for _, p := range []peer.ID{outsider.p2p.ID(), "invented"} {
		if addrs := a.p2p.Peerstore().Addrs(p); len(addrs) > 0 {
			t.Errorf("kept addresses of a stranger: %v", addrs)
		}
	}
}

func TestOnlyMembersCanUseTheDHT(t *testing.T) {
	t.Parallel()
	c, outsider := scatter(t, 3), openHost(t, loopbackTCP, Deps{})
	a, away, leaver := c.hosts[0], c.hosts[1], c.hosts[2]
	relayed := a.Addrs()[0] + "/p2p-circuit"
	a.AddAddrs(away.ID(), []string{relayed})
	var asked atomic.Bool
	outsider.p2p.SetStreamHandler(dhtProtocol, func(s network.Stream) { asked.Store(true); s.Reset() })
	f, leavers := c.find(a, Discovery{DHT: true}), c.find(leaver, Discovery{DHT: true})
	c.connect(outsider, a)
	c.connect(leaver, a)
	c.await("a member gets the address, with its relay", func() bool {
		leavers.mu.Lock()
		defer leavers.mu.Unlock()
		return slices.Contains(leavers.hintsOf(source{strategy: byDHT, member: a.ID()}).addrs[away.ID()], relayed)
	})
	for _, kind := range []pb.Message_MessageType{pb.Message_GET_VALUE, pb.Message_GET_PROVIDERS} {
		if _, err := exchangeDHT(t.Context(), leaver.p2p, a.p2p.ID(), pb.NewMessage(kind, []byte("key"), 0)); err == nil {
			t.Errorf("the DHT serves %v", kind)
		}
	}
	where := pb.NewMessage(pb.Message_FIND_NODE, []byte(away.p2p.ID()), 0)
	old, err := leaver.p2p.NewStream(t.Context(), a.p2p.ID(), dhtProtocol)
	if err != nil {
		t.Fatal(err)
	}
	defer old.Reset()
	askOnOld := func() error {
		pbio.NewDelimitedWriter(old).WriteMsg(where)
		return pbio.NewDelimitedReader(old, maxDHTResponse).ReadMsg(new(pb.Message))
	}
	if err := askOnOld(); err != nil {
		t.Fatal(err)
	}

	c.setMembers(c.members()[:2])
	if askOnOld() == nil {
		t.Error("a removed member is answered on its old stream")
	}
	f.askDHT(t.Context())
	for name, h := range map[string]*Host{"a stranger": outsider, "a removed member": leaver} {
		allowFewStreams(a, h.ID())
		c.await(name+" that keeps asking is disconnected", func() bool {
			for range 20 {
				if response, err := exchangeDHT(t.Context(), h.p2p, a.p2p.ID(), where); err == nil {
					t.Fatalf("%s reads %v", name, response)
				}
			}
			return !f.connected(h.ID())
		})
		if a.trusts(h.p2p.ID()) {
			t.Errorf("%s has a member's limits", name)
		}
	}
	if asked.Load() {
		t.Error("a stranger was asked")
	}
}
