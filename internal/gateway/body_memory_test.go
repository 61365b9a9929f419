package gateway

import (
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"runtime"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/klauspost/compress/zstd"
)

func TestWhatABodyBecomesIsCountedWhileItGrows(t *testing.T) {
	nodes := testNodes("a")
	g := newGateway(t, inOrder(nodes), nodes, func(string, *http.Request) (*http.Response, error) {
		t.Error("an engine was asked")
		return respond(200, "{}"), nil
	})
	g.bodies.max = 1 << 20
	mux := http.NewServeMux()
	g.Register(mux)
	encoder, err := zstd.NewWriter(nil)
	if err != nil {
		t.Fatal(err)
	}
	small := encoder.EncodeAll([]byte(`{"model":"m","prompt":"`+strings.Repeat("x", 16<<20)+`"}`), nil)
	least := new(runtime.MemStats)
	runtime.ReadMemStats(least)
	if w := do(mux, "POST", "/v1/completions", string(small), "Content-Encoding", "zstd"); w.Code != 503 {
		t.Errorf("%d bytes that become 16 MiB: %d %.100s", len(small), w.Code, w.Body)
	}
	after := new(runtime.MemStats)
	if runtime.ReadMemStats(after); after.TotalAlloc-least.TotalAlloc > 14<<20 {
		t.Errorf("%d MB were taken to refuse it", (after.TotalAlloc-least.TotalAlloc)>>20)
	}
	if held := g.bodies.held.Load(); held != 0 {
		t.Errorf("%d bytes are still counted", held)
	}
}

// greedy is a scheduler whose queue has requests to shed.
type greedy struct {
	inOrder
	waiting *int
}

func (g greedy) Shed(string, int64) bool { *g.waiting--; return *g.waiting >= 0 }

func TestWhoWaitsWithMostMemoryMakesRoom(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		nodes, waiting := testNodes("a"), 1
		g := newGateway(t, greedy{nodes, &waiting}, nodes, func(string, *http.Request) (*http.Response, error) { return respond(200, "{}"), nil })
		g.bodies.held.Store(g.bodies.max + g.bodies.max/extraShare - 1<<20) // by other requests
		mux := http.NewServeMux()
		g.Register(mux)
		body := `{"model":"m","input":"` + strings.Repeat("x", 2<<20) + `"}`
		large := `{"model":"m","input":"` + strings.Repeat("x", 17<<20) + `"}`
		if w := do(mux, "POST", "/api/embed", large, "X-Deadline", "5s"); w.Code != 504 || waiting != 1 {
			t.Errorf("a large body: got status %d and %d left in the queue, want it to wait and refuse none", w.Code, waiting)
		}
		if w := do(mux, "POST", "/api/embed", body); w.Code != 200 || waiting != 0 {
			t.Errorf("%d %s, %d wait still", w.Code, w.Body, waiting)
		}
		time.Sleep(time.Second)
		if w := do(mux, "POST", "/api/embed", body, "X-Deadline", "5s"); w.Code != 504 {
			t.Errorf("nobody waits: %d %s", w.Code, w.Body)
		}
	})
}

// trickle is a client that sends a byte from time to time, and the connection that it sends it on.
type trickle struct {
	http.ResponseWriter
	every    time.Duration
	deadline time.Time
}

func (c *trickle) SetReadDeadline(at time.Time) error { c.deadline = at; return nil }

func (c *trickle) Read(p []byte) (int, error) {
	next := time.Now().Add(c.every)
	if !c.deadline.IsZero() && next.After(c.deadline) {
		time.Sleep(time.Until(c.deadline))
		return 0, os.ErrDeadlineExceeded
	}
	time.Sleep(time.Until(next))
	p[0] = 'x'
	return 1, nil
}

func TestABodyThatTricklesIsGivenUp(t *testing.T) {
	for _, every := range []time.Duration{time.Second, 9 * time.Second, 59 * time.Second} {
		synctest.Test(t, func(t *testing.T) {
			c := &trickle{ResponseWriter: httptest.NewRecorder(), every: every, deadline: time.Now().Add(time.Minute)}
			r := httptest.NewRequest("POST", "/api/chat", c)
			began := time.Now()
			_, err := io.Copy(io.Discard, newDeadlineReader(&exchange{w: c, r: r, ctx: t.Context()}, time.Minute))
			if took := time.Since(began); !errors.Is(err, os.ErrDeadlineExceeded) || took > 2*time.Minute {
				t.Errorf("a byte every %v: %v after %v", every, err, took)
			}
		})
	}
}

func TestTheTimeThatAnEngineTakesForABlobIsNotTheClients(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := &trickle{ResponseWriter: httptest.NewRecorder(), every: time.Second}
		reader := newDeadlineReader(&exchange{w: c, r: httptest.NewRequest("POST", "/api/blobs/x", c), ctx: t.Context()}, time.Minute)
		for range 20 {
			if _, err := reader.Read(make([]byte, 1)); err != nil {
				t.Fatal(err)
			}
			time.Sleep(50 * time.Second)
		}
	})
}

func TestABodyThatTheBudgetCanNeverHoldIsRefusedForGood(t *testing.T) {
	for remedy, tc := range map[string]struct{ budget, ram int64 }{
		"raise gateway.body_budget_bytes": {budget: 1 << 20, ram: 8 << 30},
		"give this node more RAM":         {budget: 1 << 30, ram: 5 << 20},
	} {
		nodes := testNodes("a")
		g := newGateway(t, inOrder(nodes), nodes, func(string, *http.Request) (*http.Response, error) { return respond(200, "{}"), nil })
		g.cfg().BodyBudgetBytes = tc.budget
		g.bodies.max = budgetWithin(tc.budget, tc.ram)
		mux := http.NewServeMux()
		g.Register(mux)

		for size, want := range map[int]int{1 << 20: 200, 2 << 20: 413} {
			for _, isChunked := range []bool{false, true} {
				r := httptest.NewRequest("POST", "/api/embed", strings.NewReader(`{"model":"m","input":"`+strings.Repeat("x", size)+`"}`))
				if isChunked {
					r.ContentLength = -1
				}
				w := httptest.NewRecorder()
				mux.ServeHTTP(w, r)
				if w.Code != want || strings.Contains(w.Body.String(), remedy) != (want == 413) {
					t.Errorf("%d bytes, chunked %v: got %d %s, want %d, and %q in a refusal", size, isChunked, w.Code, w.Body, want, remedy)
				}
			}
		}
	}
}
