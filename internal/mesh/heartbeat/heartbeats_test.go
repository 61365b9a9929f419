package heartbeat

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/periodic"
	"github.com/ollamamax/ollamamax/internal/mesh"
	"github.com/ollamamax/ollamamax/internal/mesh/meshtest"
)

// beater is a node with heartbeats. It records every callback.
type beater struct {
	mesh.Transport
	hb   *Heartbeats
	stop func()
	told chan struct{} // signalled for each callback

	mu      sync.Mutex
	members []cluster.NodeID
	pulse   Pulse
	version uint64
	entry   []byte
	changes []byte // nil: the others must pull
	refuses bool   // to take changes

	pulses  map[cluster.NodeID]Pulse
	beats   map[cluster.NodeID]int
	at      map[cluster.NodeID]time.Time
	entries map[cluster.NodeID]string // "boot version data"
	pulls   map[cluster.NodeID]int
	closed  map[cluster.NodeID][]error
}

func newBeater(t *testing.T, transport mesh.Transport, boot uint64, members ...cluster.NodeID) *beater {
	b := &beater{
		Transport: transport, told: make(chan struct{}, 1), members: members, version: 1, entry: []byte("first"),
		pulses: make(map[cluster.NodeID]Pulse), beats: make(map[cluster.NodeID]int),
		at: make(map[cluster.NodeID]time.Time), entries: make(map[cluster.NodeID]string),
		pulls: make(map[cluster.NodeID]int), closed: make(map[cluster.NodeID][]error),
	}
	locked := func(fn func()) { b.mu.Lock(); defer b.mu.Unlock(); fn(); periodic.Wake(b.told) }
	var err error
	b.hb, err = New(Config{Boot: boot}, transport, Deps{
		Members: func() (m []cluster.NodeID) { locked(func() { m = b.members }); return m },
		Pulse:   func() (p Pulse) { locked(func() { p = b.pulse }); return p },
		Entry:   func() (v uint64, e []byte) { locked(func() { v, e = b.version, b.entry }); return v, e },
		Changes: func(uint64) (v uint64, c []byte) { locked(func() { v, c = b.version, b.changes }); return v, c },
		ChangesReceived: func(id cluster.NodeID, boot, since, version uint64, data []byte) (ok bool) {
			locked(func() {
				if ok = !b.refuses; ok {
					b.entries[id] = fmt.Sprintf("%d %d-%d %s", boot, since, version, data)
				}
			})
			return ok
		},
		Heard: func(id cluster.NodeID, p Pulse, at time.Time) {
			locked(func() { b.pulses[id] = p; b.beats[id]++; b.at[id] = at })
		},
		EntryReceived: func(id cluster.NodeID, boot, version uint64, data []byte) {
			locked(func() { b.entries[id] = fmt.Sprintf("%d %d %s", boot, version, data); b.pulls[id]++ })
		},
		Closed: func(id cluster.NodeID, err error) {
			locked(func() { b.closed[id] = append(b.closed[id], err) })
		},
	})
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan error, 1)
	go func() { done <- b.hb.Run(ctx) }()
	b.stop = sync.OnceFunc(func() {
		cancel()
		if err := <-done; err != nil {
			t.Error(err)
		}
	})
	return b
}

// set changes the node's state and calls Notify.
func (b *beater) set(fn func()) {
	b.mu.Lock()
	fn()
	b.mu.Unlock()
	b.hb.MembersChanged()
	b.hb.Notify()
}

// with calls fn under the lock.
func with[T any](b *beater, fn func() T) T {
	b.mu.Lock()
	defer b.mu.Unlock()
	return fn()
}

func (b *beater) beatsOf(id cluster.NodeID) int { return with(b, func() int { return b.beats[id] }) }

func (b *beater) entryOf(id cluster.NodeID) string {
	return with(b, func() string { return b.entries[id] })
}

func (b *beater) closedOf(id cluster.NodeID) []error {
	return with(b, func() []error { return b.closed[id] })
}

func admitAll(cluster.NodeID) error { return nil }

var five = []cluster.NodeID{"a", "b", "c", "d", "e"}

// beating starts nodes that are members to each other, and waits until all are connected. The test's end stops them.
func beating(t *testing.T, m *mesh.Memory, ids ...cluster.NodeID) map[cluster.NodeID]*beater {
	nodes := make(map[cluster.NodeID]*beater)
	for _, id := range ids {
		nodes[id] = newBeater(t, m.Node(id, mesh.Deps{Admit: admitAll}), 1, ids...)
	}
	t.Cleanup(func() {
		for id, n := range nodes {
			n.stop()
			m.Kill(id)
		}
	})
	settle(4 * time.Second)
	return nodes
}

// settle lets fake time pass, and then waits until nothing runs.
func settle(d time.Duration) {
	time.Sleep(d)
	synctest.Wait()
}

func TestBeatsComeEverySecond(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		nodes := beating(t, mesh.NewMemory(), five...)
		before := nodes["a"].beatsOf("b")
		settle(10 * time.Second)
		for _, x := range nodes {
			for _, y := range nodes {
				if x == y {
					continue
				}
				if e := x.entryOf(y.ID()); e != "1 1 first" {
					t.Errorf("%s has of %s the entry %q", x.ID(), y.ID(), e)
				}
				if n := with(x, func() int { return x.pulls[y.ID()] }); n != 1 {
					t.Errorf("%s pulled the entry of %s %d times", x.ID(), y.ID(), n)
				}
				if c := x.closedOf(y.ID()); len(c) > 1 { // a dial before the other listened
					t.Errorf("%s saw the stream with %s close: %v", x.ID(), y.ID(), c)
				}
			}
		}
		if n := nodes["a"].beatsOf("b") - before; n != 10 {
			t.Errorf("%d beats in 10 s", n)
		}
	})
}

func TestAChangeReachesAllAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		nodes := beating(t, mesh.NewMemory(), five...)
		want := Pulse{Busy: 1, Total: 2, Queue: 3, Draining: true}
		c := nodes["c"]
		c.set(func() { c.pulse, c.version, c.entry = want, 2, []byte("second") })
		settle(100 * time.Millisecond)
		for id, n := range nodes {
			if id == "c" {
				continue
			}
			if e := n.entryOf("c"); e != "1 2 second" {
				t.Errorf("%s has the entry %q", id, e)
			}
			if p := with(n, func() Pulse { return n.pulses["c"] }); p != want {
				t.Errorf("%s has the pulse %+v", id, p)
			}
		}
	})
}

func TestManyChangesMakeFewBeats(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		nodes := beating(t, mesh.NewMemory(), "a", "b")
		before := nodes["b"].beatsOf("a")
		for i := range 1000 {
			nodes["a"].set(func() { nodes["a"].pulse.Busy = i })
			settle(time.Millisecond)
		}
		settle(100 * time.Millisecond)
		if n := nodes["b"].beatsOf("a") - before; n > 25 {
			t.Errorf("%d beats in 1.1 s", n)
		}
		if p := with(nodes["b"], func() Pulse { return nodes["b"].pulses["a"] }); p.Busy != 999 {
			t.Errorf("the last change was not told: %+v", p)
		}
	})
}

func TestAKilledPeerIsSeenAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := mesh.NewMemory()
		nodes := beating(t, m, five...)
		before := make(map[cluster.NodeID]int)
		for id, n := range nodes {
			before[id] = len(n.closedOf("c"))
		}
		m.Kill("c")
		synctest.Wait()
		for _, id := range []cluster.NodeID{"a", "b", "d", "e"} {
			c := nodes[id].closedOf("c")
			if len(c) <= before[id] || mesh.IsTimeout(c[len(c)-1]) {
				t.Errorf("%s saw %v", id, c)
			}
		}
		settle(3 * time.Second)
		var dial *mesh.DialError
		if c := nodes["a"].closedOf("c"); !errors.As(c[len(c)-1], &dial) || !dial.Refused {
			t.Errorf("a redialed and saw %v", c[len(c)-1])
		}
	})
}

func TestAFrozenPeerIsSilentAndBlocksNobody(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := mesh.NewMemory()
		nodes := beating(t, m, five...)
		m.Freeze("c")
		a := nodes["a"]
		heard, others, closed := a.beatsOf("c"), a.beatsOf("b"), len(a.closedOf("c"))
		settle(8 * time.Second)
		if n := a.beatsOf("c"); n != heard {
			t.Errorf("heard %d beats of a frozen peer", n-heard)
		}
		if c := a.closedOf("c"); len(c) != closed {
			t.Errorf("closed: %v", c)
		}
		if n := a.beatsOf("b") - others; n != 8 {
			t.Errorf("heard %d beats of another in 8 s", n)
		}
		settle(20 * time.Second)
		if c := a.closedOf("c"); len(c) == closed || !mesh.IsTimeout(c[len(c)-1]) {
			t.Errorf("after 30 s of silence: %v", c)
		}
		m.Thaw("c")
		settle(3 * time.Second)
		if a.beatsOf("c") == heard {
			t.Error("heard nothing after the thaw")
		}
	})
}

func TestALinkRecovers(t *testing.T) {
	for _, silence := range []time.Duration{2 * time.Second, 20 * time.Second, 5 * time.Minute} {
		for _, disconnect := range []string{"", "a", "b", "ab"} {
			t.Run(fmt.Sprint(silence, " disconnected by ", disconnect), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					m := mesh.NewMemory()
					nodes := beating(t, m, "a", "b")
					m.Cut("a", "b")
					settle(time.Second)
					for _, id := range disconnect {
						nodes[cluster.NodeID(id)].Disconnect(map[rune]cluster.NodeID{'a': "b", 'b': "a"}[id])
					}
					settle(silence)
					m.Heal("a", "b")
					settle(4 * time.Second)
					a, b := nodes["a"].beatsOf("b"), nodes["b"].beatsOf("a")
					settle(10 * time.Second)
					if a, b = nodes["a"].beatsOf("b")-a, nodes["b"].beatsOf("a")-b; a != 10 || b != 10 {
						t.Errorf("%d and %d beats in 10 s; %v; %v", a, b, nodes["a"].closedOf("b"), nodes["b"].closedOf("a"))
					}
				})
			})
		}
	}
}

func TestARestartedPeerIsHeardAndAnOldOneIsNot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := mesh.NewMemory()
		nodes := beating(t, m, "a", "b")
		a := nodes["a"]
		restart := func(boot uint64) {
			m.Kill("b")
			nodes["b"].stop()
			nodes["b"] = newBeater(t, m.Node("b", mesh.Deps{Admit: admitAll}), boot, "a", "b")
			settle(4 * time.Second)
		}
		before := a.beatsOf("b")
		restart(7)
		if a.beatsOf("b") == before || a.entryOf("b") != "7 1 first" {
			t.Errorf("after a restart: %d beats, entry %q", a.beatsOf("b")-before, a.entryOf("b"))
		}
		before = a.beatsOf("b")
		restart(6)
		if stale := a.hb.stale.Load(); a.beatsOf("b") != before || a.entryOf("b") != "7 1 first" || stale == 0 {
			t.Errorf("after a stale restart: %d beats, entry %q, %d stale", a.beatsOf("b")-before, a.entryOf("b"), stale)
		}
	})
}

func TestTheOtherSideDialsWhenTheFirstCannot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := mesh.NewMemory()
		var refuse sync.Map
		admit := func(id cluster.NodeID) error {
			if _, no := refuse.Load(id); no {
				return errors.New("not here")
			}
			return nil
		}
		refuse.Store(cluster.NodeID("a"), true) // b refuses what a dials
		// Both are there before either beats: what a meets first is the refusal, not that nobody is there.
		na, nb := m.Node("a", mesh.Deps{Admit: admit}), m.Node("b", mesh.Deps{Admit: admit})
		a := newBeater(t, na, 1, "b")
		b := newBeater(t, nb, 1, "a")
		defer m.Kill("a")
		defer m.Kill("b")
		defer a.stop()
		defer b.stop()
		settle(10 * time.Second)
		var refused *mesh.RefusedError
		if c := a.closedOf("b"); len(c) == 0 || !errors.As(c[0], &refused) || refused.Reason != "not here" {
			t.Errorf("a saw %v", c)
		}
		if a.beatsOf("b") == 0 || b.beatsOf("a") == 0 {
			t.Errorf("%d and %d beats", a.beatsOf("b"), b.beatsOf("a"))
		}
	})
}

func TestAPeerThatIsNotReadyYetIsHeardSoon(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := mesh.NewMemory()
		var ready atomic.Bool
		nb := m.Node("b", mesh.Deps{Admit: func(cluster.NodeID) error {
			if !ready.Load() {
				return errors.New("not a member yet")
			}
			return nil
		}})
		a := newBeater(t, m.Node("a", mesh.Deps{Admit: admitAll}), 1, "b")
		b := newBeater(t, nb, 1, "a")
		defer m.Kill("a")
		defer m.Kill("b")
		defer a.stop()
		defer b.stop()
		settle(100 * time.Millisecond)
		ready.Store(true)
		settle(300 * time.Millisecond)
		if len(a.closedOf("b")) == 0 || a.beatsOf("b") == 0 || b.beatsOf("a") == 0 {
			t.Errorf("after refusals %v: %d and %d beats", a.closedOf("b"), a.beatsOf("b"), b.beatsOf("a"))
		}
	})
}

func TestAMemberWeHaveNotHeardOfIsHeard(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := mesh.NewMemory()
		a := newBeater(t, m.Node("a", mesh.Deps{Admit: admitAll}), 1)
		b := newBeater(t, m.Node("b", mesh.Deps{Admit: admitAll}), 1, "a")
		defer m.Kill("a")
		defer a.stop()
		settle(10 * time.Second)
		if a.beatsOf("b") == 0 || b.beatsOf("a") == 0 || a.entryOf("b") != "1 1 first" {
			t.Errorf("%d and %d beats, entry %q", a.beatsOf("b"), b.beatsOf("a"), a.entryOf("b"))
		}
		b.stop()
		m.Kill("b")
		settle(time.Second)
		a.hb.mu.Lock()
		defer a.hb.mu.Unlock()
		if len(a.hb.peers) != 0 {
			t.Error("it is not forgotten when it goes")
		}
	})
}

func TestALeavingNodeSaysSo(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		nodes := beating(t, mesh.NewMemory(), five...)
		nodes["c"].set(func() { nodes["c"].pulse.Leaving = true })
		nodes["c"].stop()
		synctest.Wait()
		for id, n := range nodes {
			if id == "c" {
				continue
			}
			if !with(n, func() bool { return n.pulses["c"].Leaving }) {
				t.Errorf("%s was not told", id)
			}
			if c := n.closedOf("c"); len(c) == 0 || c[len(c)-1] != io.EOF {
				t.Errorf("%s saw %v", id, c)
			}
		}
	})
}

func TestALeavingNodeWaitsUntilItsGoodbyeWasRead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := mesh.NewMemory()
		a, b := m.Node("a", mesh.Deps{Admit: admitAll}), m.Node("b", mesh.Deps{Admit: admitAll})
		defer m.Kill("a")
		defer m.Kill("b")
		streams, err := b.Listen(mesh.HeartbeatProtocol)
		if err != nil {
			t.Fatal(err)
		}
		defer streams.Close()
		leaver := newBeater(t, a, 1, "a", "b")
		conn, err := streams.Accept()
		if err != nil {
			t.Fatal(err)
		}
		leaver.set(func() { leaver.pulse.Leaving = true })
		var stopped atomic.Bool
		go func() { leaver.stop(); stopped.Store(true) }()
		settle(time.Second) // b is busy
		if stopped.Load() {
			t.Error("a has stopped before b has read its goodbye")
		}
		var last beat
		for next, err := readBeat(conn); err == nil; next, err = readBeat(conn) {
			last = next
		}
		conn.Close()
		synctest.Wait()
		if !last.pulse.Leaving || !stopped.Load() {
			t.Errorf("the last heartbeat is %+v, and a has stopped: %v", last, stopped.Load())
		}
	})
}

func TestALargeEntryArrivesAndATooLargeOneDoesNot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		nodes := beating(t, mesh.NewMemory(), "a", "b")
		large := bytes.Repeat([]byte("x"), MaxEntry)
		nodes["b"].set(func() { nodes["b"].version, nodes["b"].entry = 2, large })
		settle(100 * time.Millisecond)
		if e := nodes["a"].entryOf("b"); e != "1 2 "+string(large) {
			t.Errorf("an entry of %d bytes arrived as %d", len(large), len(e)-4)
		}
		nodes["b"].set(func() { nodes["b"].version, nodes["b"].entry = 3, append(large, 'x') })
		settle(5 * time.Second)
		if nodes["b"].hb.failedPulls.Load() == 0 {
			t.Error("nobody counted the failure")
		}
		if with(nodes["a"], func() int { return nodes["a"].pulls["b"] }) != 2 {
			t.Error("a too large entry arrived")
		}
	})
}

func TestHeartbeatsOverHosts(t *testing.T) {
	hosts, err := meshtest.Hosts(2)
	if err != nil {
		t.Fatal(err)
	}
	defer hosts[0].Close()
	defer hosts[1].Close()
	a, b := newBeater(t, hosts[0], 1, hosts[1].ID()), newBeater(t, hosts[1], 1, hosts[0].ID())
	defer a.stop()
	defer b.stop()
	for a.entryOf(hosts[1].ID()) == "" {
		<-a.told
	}
	for b.entryOf(hosts[0].ID()) == "" {
		<-b.told
	}
	hosts[1].Close()
	for c := a.closedOf(hosts[1].ID()); len(c) == 0 || mesh.IsTimeout(c[len(c)-1]); c = a.closedOf(hosts[1].ID()) {
		<-a.told
	}
}

func FuzzReadBeat(f *testing.F) {
	f.Add(beat{boot: 1, seq: 2, version: 3, pulse: Pulse{Busy: 4, Total: 5, Queue: 6, Draining: true, Slots: "\x01\x02"}}.append(nil))
	f.Add([]byte{199})
	f.Fuzz(func(t *testing.T, data []byte) {
		b, err := readBeat(bytes.NewReader(data))
		if err != nil {
			return
		}
		again, err := readBeat(bytes.NewReader(b.append(nil)))
		if err != nil || again != b {
			t.Errorf("%+v became %+v, %v", b, again, err)
		}
	})
}
