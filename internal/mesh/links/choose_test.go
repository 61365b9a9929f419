package links

import (
	"context"
	"math/rand/v2"
	"net"
	"net/netip"
	"os"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/mesh"
)

// A line is a single path.
func (l *line) DirectPaths(context.Context, cluster.NodeID) []mesh.DirectPath { return nil }
func (l *line) Ends(cluster.NodeID) mesh.Ends                                 { return mesh.Ends{} }
func (l *line) Transferred() int64                                            { return 0 }

// multihomed is a Host with several paths to one member.
type multihomed struct {
	Host

	mu       sync.Mutex
	random   *rand.Rand
	paths    []*fakePath // the one in use first
	switches int
	bytes    int64 // of pings
	// This node's other traffic fills the path in use, and causes this queue there.
	queue     time.Duration
	load      float64 // its bytes so far
	loadUntil time.Time
}

type fakePath struct {
	of           *multihomed
	number       byte
	mbit         float64
	trip, jitter time.Duration
	tunnel, dead bool
}

func gigabit() *fakePath { return &fakePath{mbit: 1000, trip: ms / 5} }

func startChooser(t *testing.T, seed uint64, paths ...*fakePath) *multihomed {
	h := &multihomed{random: rand.New(rand.NewPCG(seed, 0)), loadUntil: time.Now()}
	for _, p := range paths {
		h.add(p)
	}
	ctx, stop := context.WithCancel(t.Context())
	var running sync.WaitGroup
	running.Go(func() { newChooser(h, "0", make(chan struct{}, 1)).run(ctx) })
	t.Cleanup(func() { stop(); running.Wait() })
	return h
}

func (h *multihomed) with(f func()) { h.mu.Lock(); defer h.mu.Unlock(); f() }

func (h *multihomed) add(p *fakePath) {
	h.with(func() { p.of, p.number, h.paths = h, byte(len(h.paths)), append(h.paths, p) })
}

func (h *multihomed) wantAfter(t *testing.T, d time.Duration, path *fakePath, switches int) {
	t.Helper()
	time.Sleep(d)
	h.with(func() {
		if h.paths[0] != path || h.switches != switches {
			t.Errorf("path %d is in use after %d switches, want %d after %d", h.paths[0].number, h.switches, path.number, switches)
		}
	})
}

func (h *multihomed) DirectPaths(context.Context, cluster.NodeID) (all []mesh.DirectPath) {
	h.with(func() {
		for _, p := range h.paths {
			all = append(all, p)
		}
	})
	return all
}

func (h *multihomed) Transferred() (n int64) {
	h.with(func() {
		if h.queue > 0 {
			h.load += time.Since(h.loadUntil).Seconds() * h.paths[0].mbit * 1e6 / 8
		}
		n, h.loadUntil = h.bytes+int64(h.load), time.Now()
	})
	return n
}

func (h *multihomed) Packets(cluster.NodeID) (sent, lost uint64) {
	return uint64(h.Transferred() / 1400), 0
}

func (p *fakePath) Ends() mesh.Ends {
	return mesh.Ends{Remote: netip.AddrFrom4([4]byte{192, 0, 2, p.number})}
}

func (p *fakePath) Tunneled() bool { return p.tunnel }

func (p *fakePath) Prefer() {
	p.of.with(func() {
		i := slices.Index(p.of.paths, p)
		p.of.paths[0], p.of.paths[i] = p, p.of.paths[0]
		p.of.switches++
	})
}

func (p *fakePath) CloseIfDead(context.Context, mesh.DirectPath) {
	p.of.with(func() {
		p.of.paths = slices.DeleteFunc(p.of.paths, func(other *fakePath) bool { return other == p && p.dead })
	})
}

func (p *fakePath) Dial(ctx context.Context, _ string) (net.Conn, error) {
	return &pingStream{path: p, ended: ctx.Done()}, nil
}

// pingStream replies to each ping after the time that it takes on its path.
type pingStream struct {
	net.Conn
	path  *fakePath
	ended <-chan struct{}
	takes time.Duration
}

func (s *pingStream) Close() error                { return nil }
func (s *pingStream) SetDeadline(time.Time) error { return nil }

func (s *pingStream) Write(b []byte) (int, error) {
	p, h := s.path, s.path.of
	h.with(func() {
		h.bytes += int64(len(b))
		s.takes = p.trip + time.Duration(h.random.Int64N(int64(p.jitter)+1)) + time.Duration(float64(len(b))*8000/p.mbit)
		if p == h.paths[0] {
			s.takes += h.queue
		}
		if p.dead {
			s.takes = time.Hour
		}
	})
	return len(b), nil
}

func (s *pingStream) Read([]byte) (int, error) {
	select {
	case <-time.After(s.takes):
		return 1, nil
	case <-s.ended:
		return 0, os.ErrDeadlineExceeded
	}
}

func TestTheBetterPathIsTakenAndKept(t *testing.T) {
	for name, tc := range map[string]struct{ worse, better fakePath }{
		"less bandwidth":        {fakePath{mbit: 10, trip: ms / 5}, *gigabit()},
		"a longer round trip":   {fakePath{mbit: 1000, trip: 30 * ms}, *gigabit()},
		"Wi-Fi beside a cable":  {fakePath{mbit: 200, trip: 2 * ms, jitter: 5 * ms}, *gigabit()},
		"a VPN over the Wi-Fi":  {fakePath{mbit: 180, trip: 3 * ms, tunnel: true}, fakePath{mbit: 200, trip: 3 * ms}},
		"a VPN that is faster":  {fakePath{mbit: 5, trip: 20 * ms}, fakePath{mbit: 500, trip: ms, tunnel: true}},
		"two very narrow paths": {fakePath{mbit: 0.2, trip: 50 * ms}, fakePath{mbit: 1, trip: 50 * ms}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				h := startChooser(t, 1, &tc.worse, &tc.better)
				h.wantAfter(t, 20*time.Second, &tc.better, 1)
				h.wantAfter(t, time.Hour, &tc.better, 1)
			})
		})
	}
}

func TestThePathChangesWithinAMinute(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		vpn, lan := &fakePath{mbit: 100, trip: 2 * ms, tunnel: true}, gigabit()
		h := startChooser(t, 1, vpn)
		h.wantAfter(t, time.Hour, vpn, 0)
		if n := h.Transferred(); n != 0 {
			t.Errorf("%d bytes were sent on the only path", n)
		}
		h.add(lan)
		h.wantAfter(t, time.Minute, lan, 1)
		h.with(func() { lan.trip = 50 * ms })
		h.wantAfter(t, time.Minute, vpn, 2)
		h.with(func() { lan.trip = ms / 5 })
		h.wantAfter(t, time.Minute, lan, 3)
		h.with(func() { lan.dead = true })
		h.wantAfter(t, 30*time.Second, vpn, 4)
		if left := h.DirectPaths(t.Context(), "0"); len(left) != 1 {
			t.Errorf("%d paths are left, want the dead one closed", len(left))
		}
	})
}

func TestJitterCausesNoFlapping(t *testing.T) {
	for seed := range uint64(12) {
		synctest.Test(t, func(t *testing.T) {
			a := fakePath{mbit: []float64{1, 20, 1000}[seed%3], trip: ms, jitter: []time.Duration{5 * ms, 400 * ms}[seed%2]}
			b := a
			h := startChooser(t, seed, &a, &b)
			time.Sleep(time.Hour)
			h.with(func() { h.queue = 25 * ms })
			time.Sleep(time.Hour)
			h.with(func() {
				if h.switches > 1 {
					t.Errorf("seed %d: %d switches between equal paths", seed, h.switches)
				}
			})
		})
	}
}

func TestOwnTrafficDoesNotDriveANodeOffItsPath(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		lan := gigabit()
		h := startChooser(t, 1, lan, &fakePath{mbit: 300, trip: ms})
		time.Sleep(5 * time.Second)
		h.with(func() { h.queue = 200 * ms })
		h.wantAfter(t, time.Hour, lan, 0)
	})
}

func TestATransferLeavesAPathThatHasLostItsBandwidth(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		lan, other := gigabit(), &fakePath{mbit: 300, trip: ms}
		h := startChooser(t, 1, lan, other)
		h.wantAfter(t, time.Hour, lan, 0)
		h.with(func() { lan.mbit, h.queue = 10, 25*ms })
		h.wantAfter(t, time.Minute, other, 1)
		h.wantAfter(t, time.Hour, other, 1)
	})
}

func TestChoosingCostsLittleAtRest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := startChooser(t, 1, gigabit(), &fakePath{mbit: 10, trip: 20 * ms, tunnel: true})
		time.Sleep(time.Minute)
		atFirst := h.Transferred()
		time.Sleep(5 * time.Hour)
		if later := h.Transferred() - atFirst; atFirst > 1100<<10 || later > 8<<10 {
			t.Errorf("%d bytes in the first minute, and %d in the next five hours", atFirst, later)
		}
	})
}
