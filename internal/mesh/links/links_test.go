package links

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/testenv"
	"github.com/ollamamax/ollamamax/internal/mesh"
)

const ms = time.Millisecond

// line is a Host whose streams to all nodes share one modem with a buffer of 10 s.
type line struct {
	ctx context.Context

	mu           sync.Mutex
	rate         float64 // bytes a second
	trip, jitter time.Duration
	writeLag     time.Duration // the longest time before a transfer's bytes are in the buffer; a ping may overtake them
	path         cluster.Path
	silent       bool      // the other nodes do not reply to pings
	emptyAt      time.Time // the buffer
	bytes        int
}

func start(t *testing.T, rate float64, trip time.Duration) (*line, *Meter) {
	l := &line{ctx: t.Context(), rate: rate, trip: trip, path: cluster.Direct}
	m := New(l, func() []cluster.NodeID { return []cluster.NodeID{"0"} })
	go m.Run(t.Context())
	return l, m
}

func (l *line) with(f func()) { l.mu.Lock(); defer l.mu.Unlock(); f() }

// send returns how long the bytes stay in the buffer, and when a reply to them comes.
func (l *line) send(n int) (queue time.Duration, replyAt time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()
	queue = max(0, time.Until(l.emptyAt)) + time.Duration(float64(n)/l.rate*1e9)
	l.emptyAt, l.bytes = time.Now().Add(queue), l.bytes+n
	return queue, l.emptyAt.Add(l.trip + rand.N(l.jitter+1))
}

func (l *line) sent() (n int) { l.with(func() { n = l.bytes }); return n }

func (l *line) wait(d time.Duration) {
	if d <= 0 { // timers that are due at once can crash Go's race detector in a bubble
		return
	}
	select {
	case <-time.After(d):
	case <-l.ctx.Done():
	}
}

func (l *line) Listen(string) (net.Listener, error)     { return make(listener), nil }
func (l *line) Packets(cluster.NodeID) (uint64, uint64) { return 0, 0 }
func (l *line) Path(cluster.NodeID) (p cluster.Path, _ cluster.NodeID) {
	l.with(func() { p = l.path })
	return p, ""
}

func (l *line) Dial(context.Context, cluster.NodeID, string) (net.Conn, error) {
	near, far := net.Pipe()
	s := &stream{Conn: near, line: l, replies: make(chan time.Time, 2*maxPendingPings)}
	l.with(func() { s.refused = l.silent })
	go func() {
		for {
			select {
			case at := <-s.replies:
				l.wait(time.Until(at))
				far.Write([]byte{0})
			case <-l.ctx.Done():
				return
			}
		}
	}()
	return s, nil
}

type stream struct {
	net.Conn
	line    *line
	to      string
	refused bool
	replies chan time.Time // nil for a model transfer
}

func (s *stream) RemoteAddr() net.Addr { return &net.UnixAddr{Name: s.to} }

func (s *stream) Read(b []byte) (int, error) {
	n, err := s.Conn.Read(b)
	if s.refused {
		return 0, mesh.ErrNoListener
	}
	return n, err
}

func (s *stream) Write(b []byte) (int, error) {
	if s.replies == nil {
		var lag time.Duration
		s.line.with(func() { lag = s.line.writeLag })
		s.line.wait(rand.N(lag + 1))
	}
	if queue, at := s.line.send(len(b)); s.replies != nil {
		s.replies <- at
	} else if queue > 10*time.Second {
		s.line.wait(queue - 10*time.Second)
	}
	return len(b), s.line.ctx.Err()
}

type listener chan net.Conn

func (l listener) Addr() net.Addr { return nil }
func (l listener) Close() error   { close(l); return nil }
func (l listener) Accept() (net.Conn, error) {
	if c, ok := <-l; ok {
		return c, nil
	}
	return nil, net.ErrClosed
}

// copyTo starts endless model transfers to some nodes, one a second, with two streams each.
func (l *line) copyTo(m *Meter, nodes int, pause time.Duration) {
	streams := make(listener, 1)
	yielding := m.Yield(l.ctx, streams)
	for i := range 2 * nodes {
		streams <- &stream{line: l, to: fmt.Sprint(i / 2)}
		conn, err := yielding.Accept()
		go func() {
			for b := make([]byte, 256<<10); err == nil; l.wait(pause) {
				_, err = conn.Write(b)
			}
		}()
		time.Sleep(500 * ms)
	}
}

func TestTransfersFillALinkButNotItsBuffer(t *testing.T) {
	testenv.Tier(t, "long")
	for name, c := range map[string]struct {
		rate        float64
		trip, queue time.Duration
		nodes       int
		change      func(*line)
	}{
		"a phone":                      {125e3, 80 * ms, 200 * ms, 1, nil},
		"a home":                       {1.25e6, 30 * ms, 70 * ms, 1, nil},
		"a cable":                      {125e6, ms / 5, 60 * ms, 1, nil},
		"across an ocean":              {50e6, 200 * ms, 300 * ms, 1, nil},
		"six nodes share it":           {2.5e6, 30 * ms, 100 * ms, 6, nil},
		"a restless Wi-Fi":             {20e6, 2 * ms, 200 * ms, 1, func(l *line) { l.jitter = 60 * ms }},
		"a bad Wi-Fi":                  {30e6, 2 * ms, time.Second, 1, func(l *line) { l.jitter = 300 * ms }},
		"it gets thinner":              {12e6, 30 * ms, 80 * ms, 1, func(l *line) { l.rate = 500e3 }},
		"it gets wider":                {500e3, 30 * ms, 70 * ms, 1, func(l *line) { l.rate = 12e6 }},
		"somebody else adds a queue":   {1.25e6, 30 * ms, 300 * ms, 1, func(l *line) { l.trip, l.writeLag = 300*ms, time.Microsecond }},
		"it stands still for a moment": {1.25e6, 30 * ms, 70 * ms, 1, func(l *line) { l.emptyAt = time.Now().Add(8 * time.Second) }},
		"no reply to pings":            {1.25e6, 30 * ms, time.Minute, 1, func(l *line) { l.silent = true }},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				l, m := start(t, c.rate, c.trip)
				l.copyTo(m, c.nodes, 0)
				if c.change != nil {
					l.with(func() { c.change(l) })
				}
				time.Sleep(20 * time.Second)
				var queues []time.Duration
				for range 1000 {
					queue, _ := l.send(0)
					queues = append(queues, queue)
					time.Sleep(31 * ms)
				}
				slices.Sort(queues)
				idle, _ := slices.BinarySearch(queues, 1)
				t.Logf("idle %d of 1000 times; queue: median %v, p95 %v", idle, queues[500], queues[950])
				if idle > 80+int(l.jitter/ms) || queues[950] > c.queue {
					t.Errorf("want a busy link with a queue below %v", c.queue)
				}
				if got := m.Link("0").Bandwidth; c.change == nil && c.nodes == 1 && (got < .85*c.rate || got > 1.15*c.rate) {
					t.Errorf("bandwidth %.0f, want %.0f", got, c.rate)
				}
			})
		})
	}
}

func TestASlowDiskIsNoThinLink(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, m := start(t, 100e6, 30*ms)
		l.copyTo(m, 1, 300*ms)
		time.Sleep(time.Minute)
		if got := m.Link("0").Bandwidth; got != 0 || l.sent() < 95e6 {
			t.Errorf("bandwidth %.0f after %d bytes", got, l.sent())
		}
	})
}

func TestAtRestOnlyPingsAreSentAndABusyNetworkStaysNear(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, m := start(t, 1e12, 2*ms)
		for _, step := range []struct {
			lasts time.Duration
			want  cluster.Link
		}{
			{time.Minute, cluster.Link{Path: cluster.Direct, RoundTrip: 2 * ms}},
			{50 * time.Minute, cluster.Link{Path: cluster.Direct, RoundTrip: 90 * ms}},
			{15 * time.Minute, cluster.Link{Path: cluster.Direct, RoundTrip: 90 * ms, Far: true}},
			{3 * time.Second, cluster.Link{Path: cluster.Relayed, RoundTrip: 5 * ms, Far: true}},
			{8 * time.Second, cluster.Link{Path: cluster.Punched, RoundTrip: 40 * ms, Far: true}},
			{2 * time.Second, cluster.Link{}},
		} {
			l.with(func() { l.path, l.trip = step.want.Path, step.want.RoundTrip })
			time.Sleep(step.lasts + ms)
			if got := m.Link("0"); got != step.want {
				t.Errorf("%+v, want %+v", got, step.want)
			}
		}
		if l.sent() > 1000 {
			t.Errorf("%d bytes in about an hour", l.sent())
		}
	})
}

func TestANewMemberThatGetsTransfersAtOnceIsNear(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, m := start(t, 10e6, ms)
		m.Heard("0")
		time.Sleep(5 * ms)
		l.copyTo(m, 1, 0)
		time.Sleep(20 * time.Second)
		if got := m.Link("0"); got.Far || got.RoundTrip > 2*ms {
			t.Errorf("%+v", got)
		}
	})
}

func TestATransferLeavesTheRelayForABetterPath(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, m := start(t, 1e6, 30*ms)
		l.with(func() { l.path = cluster.Relayed })
		l.copyTo(m, 1, 0)
		time.Sleep(4 * time.Second)
		l.with(func() { l.path = cluster.Punched })
		time.Sleep(time.Minute)
		if n := l.sent(); n < 4e6 || n > 6e6 {
			t.Errorf("%d bytes went through the relay, want those of 5 s", n)
		}
	})
}

func TestMeasure(t *testing.T) {
	for _, c := range []struct {
		rate, want float64
		trip       time.Duration
		most       int // bytes
	}{{100e6, 100e6, ms, 1.2e6}, {10e6, 10e6, 40 * ms, 1.2e6}, {50e3, 50e3, 300 * ms, 70e3}} {
		synctest.Test(t, func(t *testing.T) {
			l, m := start(t, c.rate, c.trip)
			err := m.Measure(t.Context(), "0")
			if got := m.Link("0"); err != nil || got.RoundTrip.Round(ms) != c.trip || got.Bandwidth < .9*c.want || got.Bandwidth > 1.1*c.want || l.sent() > c.most {
				t.Errorf("%+v, %v after %d bytes; want %+v", got, err, l.sent(), c)
			}
		})
	}
}

func TestASilentNodeEndsTheMeasurement(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, m := start(t, 1e6, time.Hour)
		began := time.Now()
		if err := m.Measure(t.Context(), "0"); !errors.Is(err, context.DeadlineExceeded) || time.Since(began) != pingTimeout {
			t.Errorf("%v after %v", err, time.Since(began))
		}
	})
}

func TestAPingThatIsTooLargeEndsTheStream(t *testing.T) {
	near, far := net.Pipe()
	go servePings(t.Context(), far)
	if _, err := ping(near, maxPing); err != nil {
		t.Error(err)
	}
	if _, err := ping(near, maxPing+1); !errors.Is(err, io.EOF) {
		t.Errorf("%v, want the end", err)
	}
}

func TestLossFadesAndOutlastsAConnection(t *testing.T) {
	var l link
	for _, step := range []struct {
		sent, lost uint64
		want       float64
	}{{1000, 100, .1}, {10, 0, .1}, {510, 0, .05}} {
		if l.addPackets(step.sent, step.lost); *l.Loss != step.want {
			t.Errorf("%v, want %+v", *l.Loss, step)
		}
	}
}
