package exchange

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/testenv"
	"github.com/ollamamax/ollamamax/internal/models/blob"
)

// faulty calls do before each read from an offset on.
type faulty struct {
	content
	from int64
	do   func() error
}

func (f faulty) ReadAt(b []byte, offset int64) (int, error) {
	if offset >= f.from {
		if err := f.do(); err != nil {
			return 0, err
		}
	}
	return f.content.ReadAt(b, offset)
}

func TestOneFaultySourceDoesNotDelayATransfer(t *testing.T) {
	const size, piece = 64*(64<<10) + 99, 64 << 10
	for name, c := range map[string]struct {
		bad    func() error
		within time.Duration
	}{
		"its disk is broken": {func() error { return errors.New("input/output error") }, time.Second},
		"it sends nothing":   {func() error { time.Sleep(time.Hour); return nil }, 4 * time.Second},
		"it is slow":         {func() error { time.Sleep(time.Second); return nil }, 4 * time.Second},
		"it works":           {func() error { return nil }, time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w, th := newWorld(t), newContent(size)
				good := w.peer("good", Config{Out: 10e6}, piece, th, nil)
				bad := w.peer("bad", Config{Out: 10e6}, piece, faulty{th, piece, c.bad}, nil)
				to := w.peer("to", Config{}, piece, nil, nil)
				began := time.Now()
				p, err := to.fetch(t.Context(), th, "bad", "good", "nobody")
				if took := time.Since(began); err != nil || took > c.within {
					t.Errorf("it took %v: %v", took, err)
				}
				if more := float64(p.Received) / size; more > 1.1 {
					t.Errorf("received %.2f times the size of the blob", more)
				}
				for _, n := range []*peer{to, good, bad} {
					n.stop()
				}
			})
		})
	}
}

func TestATransferWithoutSourcesEndsWithTheirErrors(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, th := newWorld(t), newContent(1000)
		without, to := w.peer("without", Config{}, 100, nil, nil), w.peer("to", Config{}, 100, nil, nil)
		began := time.Now()
		_, err := to.fetch(t.Context(), th, "without", "gone")
		if took := time.Since(began); !errors.Is(err, ErrNobody) || took < time.Minute || took > 2*time.Minute || !strings.Contains(err.Error(), "without: it responded with status 404") {
			t.Errorf("after %v: %v", took, err)
		}
		to.stop()
		without.stop()
	})
}

func TestATransferContinuesWhereItStopped(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const piece = 10_000
		w, th := newWorld(t), newContent(50*piece)
		from, to := w.peer("from", Config{Out: 100_000}, piece, th, nil), w.peer("to", Config{}, piece, nil, nil)
		ctx, cancel := context.WithTimeout(t.Context(), 3*time.Second)
		first, err := to.fetch(ctx, th, "from")
		cancel()
		if !errors.Is(err, context.DeadlineExceeded) || first.Received < 20*piece {
			t.Fatal(first, err)
		}
		rest, err := to.fetch(t.Context(), th, "from")
		if twice := first.Received + rest.Received - th.Size(); err != nil || twice > 2*requestsPerSource*piece {
			t.Errorf("received %d bytes twice: %v", twice, err)
		}
		to.stop()
		from.stop()
	})
}

func TestAFullDiskEndsATransferAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, th := newWorld(t), newContent(1<<20)
		from, to := w.peer("from", Config{Out: 100_000}, 10_000, th, nil), w.peer("to", Config{}, 10_000, nil, nil)
		time.AfterFunc(time.Second, func() { to.spool.Close() })
		if _, err := to.fetch(t.Context(), th, "from"); !errors.Is(err, blob.ErrWrite) {
			t.Error(err)
		}
		to.stop()
		from.stop()
	})
}

func TestTransfersGiveWayToInference(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, th := newWorld(t), newContent(4e6)
		var busy atomic.Bool
		from := w.peer("from", Config{Out: 1e6}, 100_000, th, busy.Load)
		took := func(id cluster.NodeID) float64 {
			to := w.peer(id, Config{}, 100_000, nil, nil)
			defer to.stop()
			began := time.Now()
			if _, err := to.fetch(t.Context(), th, "from"); err != nil {
				t.Error(err)
			}
			return time.Since(began).Seconds()
		}
		idle := took("a")
		busy.Store(true)
		if ratio := took("b") / idle; ratio < 3.5 || ratio > 4.5 {
			t.Errorf("during inference a transfer took %.1f times as long", ratio)
		}
		from.stop()
	})
}

func TestATransferWaitsForABusyNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, th := newWorld(t), newContent(1000)
		from, to := w.peer("from", Config{}, 100, th, nil), w.peer("to", Config{}, 100, nil, nil)
		var leave []func()
		for i := range maxRequests {
			f, _ := from.x.admit(fmt.Sprint("other", i))
			leave = append(leave, f)
		}
		time.AfterFunc(5*time.Minute, func() {
			for _, f := range leave {
				f()
			}
		})
		if _, err := to.fetch(t.Context(), th, "from"); err != nil {
			t.Error(err)
		}
		to.stop()
		from.stop()
	})
}

func TestATransferEndsSoonIfNoSourceHasTheRest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, th := newWorld(t), newContent(1000)
		half, to := w.peer("half", Config{}, 100, nil, nil), w.peer("to", Config{}, 100, nil, nil)
		p, err := half.spool.Open(th.digest, th.Size())
		if err == nil {
			err = p.Fill(3, th.Reader)
		}
		if err != nil {
			t.Fatal(err)
		}
		began := time.Now()
		_, err = to.fetch(t.Context(), th, "half")
		if took := time.Since(began); !errors.Is(err, ErrNobody) || took > 2*giveUpAfter || to.spool.Received(th.digest) != 100 {
			t.Errorf("after %v %d bytes have come: %v", took, to.spool.Received(th.digest), err)
		}
		to.stop()
		half.stop()
	})
}

// far is a node that serves from its spool over a slow connection.
type far struct {
	content
	piece int64
	delay time.Duration
}

func (f far) Have() blob.Map {
	time.Sleep(f.delay / 2) // called twice for each response
	n := int((f.Size() + f.piece - 1) / f.piece)
	m := blob.NewMap(n)
	for i := range n {
		m.Set(i)
	}
	return m
}

func TestASlowConnectionIsNoFailure(t *testing.T) {
	for _, delay := range []time.Duration{200 * time.Millisecond, 700 * time.Millisecond, 2 * time.Second} {
		t.Run(delay.String(), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w, th := newWorld(t), newContent(64*10_000)
				from, to := w.peer("from", Config{}, 10_000, far{th, 10_000, delay}, nil), w.peer("to", Config{}, 10_000, nil, nil)
				began := time.Now()
				p, err := to.fetch(t.Context(), th, "from")
				if err != nil {
					t.Errorf("after %v and %d bytes: %v", time.Since(began), p.Received, err)
				}
				to.stop()
				from.stop()
			})
		})
	}
}

// The fetching node serves inference at the same time, so its own rate limit is low.
func TestALowOwnRateLimitIsNotTheSourcesFault(t *testing.T) {
	testenv.Tier(t, "heavy")
	for name, c := range map[string]struct {
		in      int64
		sources int
	}{"64 KiB/s, 2 nodes": {64 << 10, 2}, "200 kB/s, 8 nodes": {200e3, 8}} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w, th := newWorld(t), newContent(64<<20)
				var ids []cluster.NodeID
				var all []*peer
				for i := range c.sources {
					id := cluster.NodeID(rune('a' + i))
					ids, all = append(ids, id), append(all, w.peer(id, Config{}, 4<<20, th, nil))
				}
				to := w.peer("to", Config{In: c.in}, 4<<20, nil, func() bool { return true })
				should := time.Duration(float64(th.Size()) / (float64(c.in) * busyShare) * float64(time.Second))
				ctx, cancel := context.WithTimeout(t.Context(), 20*should)
				defer cancel()
				began := time.Now()
				p, err := to.fetch(ctx, th, ids...)
				if times := float64(p.Received) / float64(th.Size()); err != nil || times > 1.5 {
					t.Errorf("received %.1f times the size of the blob, in %v instead of %v: %v: %v", times, time.Since(began).Round(time.Second), should.Round(time.Second), err, p.Sources[0].Failure)
				}
				to.stop()
				for _, n := range all {
					n.stop()
				}
			})
		})
	}
}
