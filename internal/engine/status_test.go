package engine

import (
	"bytes"
	"context"
	"errors"
	"io"
	"log/slog"
	"net"
	"net/http"
	"strings"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/netx/httppool"
)

// ollama simulates an Ollama in a synctest bubble. Each response takes delay. If gone is set, it refuses connections.
type ollama struct {
	mu     sync.Mutex
	delay  time.Duration
	gone   bool
	served chan net.Conn
	closed chan struct{}
	logged bytes.Buffer // the Engine's log
}

func (o *ollama) set(delay time.Duration, gone bool) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.delay, o.gone = delay, gone
}

func (o *ollama) dial(context.Context, string) (net.Conn, error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.gone {
		return nil, &net.OpError{Op: "dial", Net: "tcp", Err: syscall.ECONNREFUSED}
	}
	near, far := net.Pipe()
	o.served <- far
	return near, nil
}

func (o *ollama) Accept() (net.Conn, error) {
	select {
	case c := <-o.served:
		return c, nil
	case <-o.closed:
		return nil, net.ErrClosed
	}
}
func (o *ollama) Close() error   { close(o.closed); return nil }
func (o *ollama) Addr() net.Addr { return &net.TCPAddr{} }

func (o *ollama) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	_, _ = io.Copy(io.Discard, r.Body) // otherwise the server does not notice when the client disconnects
	if r.URL.Path == "/api/chat" {
		for range 30 {
			_, _ = io.WriteString(w, "word\n")
			_ = http.NewResponseController(w).Flush()
			select {
			case <-time.After(time.Second):
			case <-r.Context().Done():
				return
			}
		}
		return
	}
	o.mu.Lock()
	delay := o.delay
	o.mu.Unlock()
	select {
	case <-time.After(delay):
	case <-r.Context().Done():
		return
	}
	_, _ = io.WriteString(w, map[string]string{
		"/api/ps": `{"models":[]}`, "/api/version": `{"version":"0.33.0"}`, "/api/tags": `{"models":[{"name":"m:latest","digest":"1"}]}`, "/v1/models": `{"data":[]}`,
	}[r.URL.Path])
}

// withOllama runs the test with an Engine and its Ollama, in a bubble.
func withOllama(t *testing.T, test func(t *testing.T, e *Engine, o *ollama)) {
	synctest.Test(t, func(t *testing.T) {
		o := &ollama{served: make(chan net.Conn, 100), closed: make(chan struct{})}
		server := &http.Server{Handler: o}
		server.SetKeepAlivesEnabled(false)
		e, err := New(Config{}, Deps{Log: slog.New(slog.NewTextHandler(&o.logged, nil)), Changed: func() {}})
		if err != nil {
			t.Fatal(err)
		}
		e.client = httppool.New(httppool.Config{Dial: o.dial})
		ctx, cancel := context.WithCancel(t.Context())
		var running sync.WaitGroup
		running.Go(func() { _ = server.Serve(o) })
		running.Go(func() { _ = e.Run(ctx) })
		synctest.Wait()
		test(t, e, o)
		cancel()
		_ = server.Close()
		running.Wait()
	})
}

// expect checks the engine's condition, and that Status still has its model.
func expect(t *testing.T, e *Engine, when string, want cluster.EngineCondition) {
	t.Helper()
	synctest.Wait()
	s := e.Status()
	if s.Engine.Condition != want || (s.Engine.Why == "") != (want == cluster.EngineReady) {
		t.Errorf("%s the engine is %s (%s), want %s", when, s.Engine.Condition, s.Engine.Why, want)
	}
	if len(s.Models) != 1 {
		t.Errorf("%s it holds %v", when, s.Models)
	}
}

func TestAnEngineThatAnswersSlowlyIsReady(t *testing.T) {
	withOllama(t, func(t *testing.T, e *Engine, o *ollama) {
		expect(t, e, "at first", cluster.EngineReady)
		o.set(6*time.Second, false)
		for range 120 {
			time.Sleep(time.Second)
			expect(t, e, "while every answer takes six seconds", cluster.EngineReady)
		}
	})
}

func TestAnEngineThatSendsNothingIsSilentUntilItsFirstResponse(t *testing.T) {
	withOllama(t, func(t *testing.T, e *Engine, o *ollama) {
		o.set(time.Hour, false)
		time.Sleep(7 * time.Second)
		expect(t, e, "after seven seconds", cluster.EngineReady)
		time.Sleep(3 * time.Second)
		expect(t, e, "after ten seconds", cluster.EngineSilent)
		time.Sleep(time.Hour / 2)
		expect(t, e, "after half an hour", cluster.EngineSilent)
		o.set(0, false)
		time.Sleep(8 * time.Second) // the current probe still gets no response
		expect(t, e, "when it answers again", cluster.EngineReady)
	})
}

func TestAnEngineWithoutAProcessIsDownAtOnce(t *testing.T) {
	withOllama(t, func(t *testing.T, e *Engine, o *ollama) {
		o.set(0, true)
		time.Sleep(probeInterval)
		expect(t, e, "a second later", cluster.EngineDown)
		if log := o.logged.String(); strings.Count(log, "level=WARN") != 1 || !strings.Contains(log, ": start it, or pass its URL with --engine-url") {
			t.Errorf("logged: %s", log)
		}
		o.set(0, false)
		time.Sleep(probeInterval)
		expect(t, e, "a second after its return", cluster.EngineReady)
	})
}

func TestAnEngineThatAnswersAClientIsNotSilent(t *testing.T) {
	withOllama(t, func(t *testing.T, e *Engine, o *ollama) {
		o.set(time.Hour, false)
		time.Sleep(20 * time.Second)
		expect(t, e, "without a client", cluster.EngineSilent)
		r, err := http.NewRequestWithContext(t.Context(), "POST", "/api/chat", strings.NewReader("{}"))
		if err != nil {
			t.Fatal(err)
		}
		resp, err := e.RoundTrip(r)
		if err != nil {
			t.Fatal(err)
		}
		expect(t, e, "when an answer begins", cluster.EngineReady)
		if _, err := io.ReadAll(resp.Body); err != nil { // which takes 30 s
			t.Fatal(err)
		}
		resp.Body.Close()
		expect(t, e, "when the answer ends", cluster.EngineReady)
		time.Sleep(20 * time.Second)
		expect(t, e, "long after that", cluster.EngineSilent)
	})
}

func TestARequestToAStoppedEngineGivesADialError(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	server := &http.Server{Handler: http.HandlerFunc(func(http.ResponseWriter, *http.Request) {})}
	ended := make(chan error)
	go func() { ended <- server.Serve(l) }()
	e, err := New(Config{URL: "http://" + l.Addr().String()}, Deps{Log: slog.New(slog.DiscardHandler), Changed: func() {}})
	if err != nil {
		t.Fatal(err)
	}
	defer e.client.CloseIdleConnections()
	send := func(again bool) error {
		r, err := http.NewRequestWithContext(t.Context(), "POST", "/api/chat", strings.NewReader("{}"))
		if err != nil {
			t.Fatal(err)
		}
		if !again {
			r.GetBody = nil
		}
		resp, err := e.RoundTrip(r)
		if err == nil {
			_, err = io.Copy(io.Discard, resp.Body)
			resp.Body.Close()
		}
		return err
	}
	for _, again := range []bool{true, false} { // so that connections are kept, if any are
		if err := send(again); err != nil {
			t.Fatal(err)
		}
	}
	_ = server.Close()
	<-ended
	for _, again := range []bool{true, false} {
		var dial *net.OpError
		if err := send(again); !errors.As(err, &dial) || dial.Op != "dial" || timedOut(err) {
			t.Errorf("may be sent again: %v: %v", again, err)
		}
	}
}

func TestBusyCountsOnlyRequestsThatNeedASlot(t *testing.T) {
	withOllama(t, func(t *testing.T, e *Engine, _ *ollama) {
		for path, busy := range map[string]int{
			"/api/chat": 1, "/v1/chat/completions": 1, "/api/embed": 1, "/v1/responses/compact": 1, "/v1/systemone": 1,
			"/api/show": 0, "/api/push": 0,
		} {
			r, err := http.NewRequestWithContext(t.Context(), "POST", path, strings.NewReader("{}"))
			if err != nil {
				t.Fatal(err)
			}
			resp, err := e.RoundTrip(r)
			if err != nil {
				t.Fatal(err)
			}
			if e.Busy() != busy || e.Idle() {
				t.Errorf("%s: %d slots are taken, want %d; idle: %v", path, e.Busy(), busy, e.Idle())
			}
			resp.Body.Close()
			resp.Body.Close() // as a careful caller may
			if e.Busy() != 0 || !e.Idle() {
				t.Errorf("%s: %d slots are taken after its end; idle: %v", path, e.Busy(), e.Idle())
			}
		}
	})
}

// The next request is let in at the end of a response, and has the KV cache saved first only if the engine is not busy.
func TestASlotIsFreeAtTheEndOfItsResponse(t *testing.T) {
	withOllama(t, func(t *testing.T, e *Engine, _ *ollama) {
		r, _ := http.NewRequestWithContext(t.Context(), "POST", "/api/chat", strings.NewReader("{}"))
		resp, err := e.RoundTrip(r)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := io.ReadAll(resp.Body); err != nil || e.Busy() != 0 || e.Idle() {
			t.Errorf("got %d busy slots, idle %v and error %v, want a free slot and an open request", e.Busy(), e.Idle(), err)
		}
		if !e.isStalled() {
			t.Error("got no stall, want one while the response waits for its client")
		}
		resp.Body.Close()
		if got := e.Busy(); got != 0 {
			t.Errorf("got %d busy slots after Close, want 0", got)
		}
	})
}

func TestAFrozenEngineThatAnswersAgainIsLeftAlone(t *testing.T) {
	e := newEngine(t, Config{Command: "ollama"})
	status := *e.Status()
	status.Engine.Condition = cluster.EngineReady
	e.status.Store(&status)
	ended, cancel := context.WithCancel(t.Context())
	cancel()
	if err := e.Restart(ended, true); err == nil || len(e.restartRequests) > 0 {
		t.Errorf("restarts an engine that may be writing answers: %v", err)
	}
}
