package mesh

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/netx/memnet"
)

func admitAll(cluster.NodeID) error { return nil }

// withBothTransports returns two members that listen as nodes do by default.
func withBothTransports(t *testing.T) (a, b *Host) {
	t.Helper()
	open := func() *Host {
		h, err := Open(Config{Listen: []string{loopbackTCP, loopbackQUIC}}, newKey(t), nil, Deps{Admit: admitAll})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { h.Close() })
		return h
	}

	a, b = open(), open()
	a.Protect([]cluster.NodeID{b.ID()})
	b.Protect([]cluster.NodeID{a.ID()})
	return a, b
}

func quicAddrs(h *Host) []string {
	return slices.DeleteFunc(h.Addrs(), func(a string) bool { return !strings.Contains(a, "/quic-v1") })
}

// closedTCPAddr returns an address on this machine that refuses connections.
func closedTCPAddr(t *testing.T) []string {
	h := openHost(t, loopbackTCP, Deps{})
	addr, _, _ := strings.Cut(h.Addrs()[0], "/p2p/")
	h.Close()
	return []string{addr}
}

func isRefusal(err error) bool {
	failed, ok := errors.AsType[*DialError](err)
	return ok && failed.Refused && !IsTimeout(err)
}

func TestADeadProcessIsRefusedAlthoughQUICIsSilent(t *testing.T) {
	t.Parallel()
	a, b := withBothTransports(t)
	a.AddAddrs(b.ID(), b.Addrs())
	b.Close()

	if _, err := a.Dial(t.Context(), b.ID(), "test/1"); !isRefusal(err) {
		t.Errorf("got %v, want a refusal", err)
	}
}

func TestAPeerWhoseFirewallRefusesTCPIsReachedOverQUIC(t *testing.T) {
	t.Parallel()
	a, b := withBothTransports(t)
	a.AddAddrs(b.ID(), append(closedTCPAddr(t), quicAddrs(b)...))

	if _, err := a.Dial(t.Context(), b.ID(), "test/1"); err != nil {
		t.Errorf("got %v, want a connection", err)
	}
}

func TestAConnectionOverQUICGivesWayToTCP(t *testing.T) {
	t.Parallel()
	a, b := withBothTransports(t)
	if _, err := a.Connect(t.Context(), quicAddrs(b)); err != nil {
		t.Fatal(err)
	}
	overQUIC, err := a.Dial(t.Context(), b.ID(), "test/1")
	if err != nil {
		t.Fatal(err)
	}

	a.AddAddrs(b.ID(), b.Addrs())
	if paths := a.DirectPaths(t.Context(), b.ID()); len(paths) != 1 {
		t.Errorf("got %d paths, want one", len(paths))
	}
	if best := a.bestConn(b.p2p.ID()).RemoteMultiaddr(); !isTCP(best) || !HasBetterPath(overQUIC) {
		t.Errorf("new streams take %s, want TCP, also for heartbeats", best)
	}
}

func TestASilentQUICConnectionIsClosedOnlyIfTheMachineRefuses(t *testing.T) {
	t.Parallel()
	a, b := withBothTransports(t)
	if _, err := a.Connect(t.Context(), quicAddrs(b)); err != nil {
		t.Fatal(err)
	}
	conn := a.bestConn(b.p2p.ID())

	a.AddAddrs(b.ID(), b.Addrs())
	if a.closeIfRefused(conn); conn.IsClosed() {
		t.Error("got a closed connection, want it open while the peer's port is")
	}
	a.AddAddrs(b.ID(), closedTCPAddr(t))
	if a.closeIfRefused(conn); !conn.IsClosed() {
		t.Error("got an open connection, want it closed after a refusal")
	}
}

// The peer also has an address that leads nowhere from here, as a machine with Docker or a VPN has.
func TestAKilledProcessShowsAtOnceWhereItWasConnected(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		lan := memnet.New()
		open := func(process *memnet.Process) *Host {
			return openHost(t, "/ip4/0.0.0.0/tcp/11436", Deps{Network: process, Admit: admitAll})
		}
		killed := lan.AddHost("b").NewProcess()
		a, b := open(lan.AddHost("a").NewProcess()), open(killed)
		a.Protect([]cluster.NodeID{b.ID()})
		a.AddAddrs(b.ID(), append(b.Addrs(), "/ip4/192.0.2.1/tcp/11436"))

		listen(t, b)
		conn, err := a.Dial(t.Context(), b.ID(), "test/1")
		if err != nil {
			t.Fatal(err)
		}
		if _, err := conn.Read(nil); err != nil {
			t.Fatal(err)
		}

		killed.Kill()
		if _, err := conn.Read(make([]byte, 1)); !IsClosedByMachine(err) {
			t.Errorf("read: got %v, want a connection that the machine has closed", err)
		}

		synctest.Wait()
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if _, err := a.Dial(ctx, b.ID(), "test/1"); !isRefusal(err) || ctx.Err() != nil {
			t.Errorf("dial: got %v, want a refusal within a second", err)
		}
	})
}
