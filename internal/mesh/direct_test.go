package mesh

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"slices"
	"sync"
	"syscall"
	"testing"
	"time"

	ma "github.com/multiformats/go-multiaddr"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/periodic"
	"github.com/ollamamax/ollamamax/internal/lib/testenv"
	"github.com/ollamamax/ollamamax/internal/netx/hostaddr"
)

// twoPaths returns two members that are connected at one of their two addresses. a has the smaller id.
func twoPaths(t *testing.T) (a, b *Host) {
	t.Helper()
	open := func() *Host {
		config := Config{Listen: []string{loopbackTCP, "/ip4/127.0.0.2/tcp/0"}}
		h, err := Open(config, newKey(t), nil, Deps{Admit: func(cluster.NodeID) error { return nil }})
		if err != nil {
			t.Log(err)
			testenv.Missing(t, "a second loopback address", "on macOS, run `sudo ifconfig lo0 alias 127.0.0.2 up`")
		}
		t.Cleanup(func() { h.Close() })
		return h
	}
	if a, b = open(), open(); a.ID() > b.ID() {
		a, b = b, a
	}
	a.Protect([]cluster.NodeID{b.ID()})
	b.Protect([]cluster.NodeID{a.ID()})
	if _, err := a.Connect(t.Context(), b.Addrs()[:1]); err != nil {
		t.Fatal(err)
	}
	a.AddAddrs(b.ID(), b.Addrs())
	return a, b
}

func otherPath(t *testing.T, from, to *Host) DirectPath {
	t.Helper()
	paths := from.DirectPaths(t.Context(), to.ID())
	if len(paths) != 2 || paths[0].Ends().Remote.String() != "127.0.0.1" {
		t.Fatalf("%d paths, want the one in use and then a standby", len(paths))
	}
	return paths[1]
}

func TestOnlyRaftAndReplicationRestartOnABetterPath(t *testing.T) {
	a, b := twoPaths(t)
	streams := map[string]net.Conn{}
	echo := func(c net.Conn) error {
		_, failed := c.Write([]byte{1})
		_, err := c.Read(make([]byte, 1))
		return errors.Join(failed, err)
	}
	for _, protocol := range []string{"http/1", "raft/1", "blobs/2"} {
		l, err := b.Listen(protocol)
		if err != nil {
			t.Fatal(err)
		}
		go func() {
			if c, err := l.Accept(); err == nil {
				io.Copy(c, c)
			}
		}()
		if streams[protocol], err = a.Dial(t.Context(), b.ID(), protocol); err != nil {
			t.Fatal(err)
		}
	}
	better := otherPath(t, a, b)
	for protocol, c := range streams {
		if err := echo(c); err != nil {
			t.Errorf("%s beside a standby: %v", protocol, err)
		}
	}
	better.Prefer()
	for protocol, want := range map[string]error{"http/1": nil, "raft/1": errBetterPath, "blobs/2": errBetterPath} {
		if err := echo(streams[protocol]); !errors.Is(err, want) {
			t.Errorf("%s: %v, want %v", protocol, err, want)
		}
	}
	if !streams["http/1"].(*conn).Stale() {
		t.Error("the next request would reuse a stream on the old path")
	}
	fresh, err := a.Dial(t.Context(), b.ID(), "http/1")
	if s, _ := streamOf(fresh); err != nil || endsOf(s.Conn()) != better.Ends() {
		t.Errorf("a new stream does not take the preferred path: %v", err)
	}
	if otherPaths := a.DirectPaths(t.Context(), b.ID()); len(otherPaths) != 2 || len(a.directConns(b.p2p.ID())) != 2 {
		t.Error("a connected address was dialed again")
	}
}

func TestHeartbeatsMoveWithoutAFailureAndThePeerFollows(t *testing.T) {
	a, b := twoPaths(t)
	ctx, stop := context.WithTimeout(t.Context(), time.Minute)
	var running sync.WaitGroup
	defer running.Wait()
	defer stop()
	heard := make(chan struct{}, 1)
	run := func(h, peer *Host) {
		beat, err := NewHeartbeats(h, HeartbeatHooks{
			Members:       func() []cluster.NodeID { return []cluster.NodeID{peer.ID()} },
			Heard:         func(cluster.NodeID) { periodic.Wake(heard) },
			EntryReceived: func(cluster.NodeID) {},
			Closed: func(_ cluster.NodeID, err error) {
				if ctx.Err() == nil && !errors.Is(err, ErrNoListener) && !IsTimeout(err) {
					t.Errorf("the peer would be suspect: %v", err)
				}
			},
		})
		if err != nil {
			t.Fatal(err)
		}
		running.Go(func() { beat(ctx) })
	}
	run(b, a)
	run(a, b)
	await := func() {
		select {
		case <-heard:
		case <-ctx.Done():
			t.Fatal("the heartbeats have not moved")
		}
	}
	await()
	better := otherPath(t, a, b)
	better.Prefer()
	for b.Ends(a.ID()).Local != better.Ends().Remote {
		await()
	}
	await()
	await()
}

func TestAMachineWithoutIPv6Starts(t *testing.T) {
	listen := func(failure error) func(string) error {
		return func(addr string) error {
			if addr[:4] == "/ip6" {
				return fmt.Errorf("listen: %w", failure)
			}
			return nil
		}
	}
	for name, tc := range map[string]struct {
		addrs   []string
		failure error
		starts  bool
	}{
		"the defaults":       {DefaultConfig().Listen, syscall.EAFNOSUPPORT, true},
		"a port in use":      {DefaultConfig().Listen, cluster.ErrPortInUse, false},
		"nothing else":       {[]string{"/ip6/::/tcp/1"}, syscall.EAFNOSUPPORT, false},
		"a specific address": {[]string{loopbackTCP, "/ip6/fd00::1/tcp/1"}, syscall.EAFNOSUPPORT, false},
	} {
		h := &Host{config: Config{Listen: tc.addrs}}
		if err := h.listenAll(listen(tc.failure)); (err == nil) != tc.starts {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func TestTheBestAddressIsAnnouncedFirst(t *testing.T) {
	var own []hostaddr.Address
	found := []ma.Multiaddr{ma.StringCast("/ip6/::1/tcp/1"), ma.StringCast("/ip4/127.0.0.1/tcp/1")}
	if got := usefulAddrs(found, nil); len(got) != 1 || !got[0].Equal(found[1]) {
		t.Errorf("without a network: %v", got)
	}
	for _, a := range []string{"192.168.1.2/24", "2001:db8::7/64", "2001:db8::5/64", "100.101.0.1/32"} {
		prefix := netip.MustParsePrefix(a)
		own = append(own, hostaddr.Address{Prefix: prefix})
		found = append(found, ma.StringCast(multiaddrAt(prefix.Addr(), 1, false)))
	}
	var got []string
	for _, a := range usefulAddrs(found, own) {
		got = append(got, addrIP(a).String())
	}
	if want := []string{"192.168.1.2", "2001:db8::7", "100.101.0.1"}; !slices.Equal(got, want) {
		t.Errorf("announced %v, want %v", got, want)
	}
}
