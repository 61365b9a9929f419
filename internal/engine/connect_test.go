package engine

import (
	"context"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ollamamax/ollamamax/internal/engine/enginetest"
	"github.com/ollamamax/ollamamax/internal/netx/memnet"
)

func TestSendingARequestLeavesItsURLAlone(t *testing.T) {
	server := httptest.NewServer(http.StripPrefix("/ollama", enginetest.New(enginetest.Config{})))
	defer server.Close()
	e := newEngine(t, Config{URL: server.URL + "/ollama"})
	defer e.client.CloseIdleConnections()

	const url = "http://engine/api/tags"
	r, err := http.NewRequestWithContext(t.Context(), http.MethodGet, url, nil)
	if err != nil {
		t.Fatal(err)
	}
	resp, err := e.RoundTrip(r)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK || r.URL.String() != url {
		t.Errorf("status %d, and the URL has become %s", resp.StatusCode, r.URL)
	}
}

// inMemory returns an Engine and the host of its Ollama, in a synctest bubble.
func inMemory(t *testing.T) (*Engine, *memnet.Host) {
	host := memnet.New().AddHost("pc")
	e, err := New(Config{}, Deps{Log: slog.New(slog.DiscardHandler), Network: host, Changed: func() {}})
	if err != nil {
		t.Fatal(err)
	}
	// A politeConn takes a moment to close.
	t.Cleanup(func() { time.Sleep(time.Minute) })
	t.Cleanup(e.closeIdle)
	return e, host
}

// serveOllama serves Ollama's port on a host.
func serveOllama(t *testing.T, host *memnet.Host, server *http.Server) {
	listener, err := host.Listen("tcp", "127.0.0.1:11434")
	if err != nil {
		t.Fatal(err)
	}
	go server.Serve(listener)
	t.Cleanup(func() { server.Close() })
}

func TestTheEndOfAnIdleConnectionShowsARestart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		e, host := inMemory(t)
		first := &http.Server{Handler: &ollama{}}
		serveOllama(t, host, first)
		e.Refresh(t.Context())
		time.Sleep(2 * time.Minute)
		if e.MayHaveRestarted() {
			t.Error("a connection that the node has let expire counts as a restart")
		}

		e.Refresh(t.Context())
		first.Close()
		serveOllama(t, host, &http.Server{Handler: &ollama{}})
		synctest.Wait()
		if !e.MayHaveRestarted() {
			t.Error("a restart between two probes was not noticed")
		}

		e.Refresh(t.Context())
		if got := e.Status().Engine.Restarts; got == 0 || e.MayHaveRestarted() {
			t.Errorf("after the next probe, the status has %d restarts, and another is suspected: %v", got, e.MayHaveRestarted())
		}
	})
}

// Debian's nginx closes a connection after 65 s, and other proxies after a minute.
func TestAProxysKeepAliveTimeoutIsNoRestart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		e, host := inMemory(t)
		serveOllama(t, host, &http.Server{Handler: &ollama{}, IdleTimeout: time.Minute})

		// A probe during a client's request opens a second connection, which no later probe uses.
		resp, err := e.RoundTrip(httptest.NewRequestWithContext(t.Context(), http.MethodGet, "/api/tags", nil))
		if err != nil {
			t.Fatal(err)
		}
		e.Refresh(t.Context())
		_, _ = io.Copy(io.Discard, resp.Body)
		resp.Body.Close()

		for range 10 {
			time.Sleep(idleProbeInterval)
			e.Refresh(t.Context())
		}
		if got := e.Status().Engine.Restarts; got != 0 {
			t.Errorf("got %d restarts, want none", got)
		}
	})
}

func TestAStoppedEngineKeepsNoConnection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		e, host := inMemory(t)
		var open atomic.Int64
		serveOllama(t, host, &http.Server{Handler: &ollama{}, ConnState: func(_ net.Conn, state http.ConnState) {
			open.Add(map[http.ConnState]int64{http.StateNew: 1, http.StateClosed: -1}[state])
		}})
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
		defer cancel()
		if err := e.Run(ctx); err != nil {
			t.Fatal(err)
		}

		// Other components of a stopping node may still send requests.
		e.Refresh(t.Context())
		time.Sleep(time.Second)
		if n := open.Load(); n != 0 {
			t.Errorf("%d connections are open, want none", n)
		}
	})
}
