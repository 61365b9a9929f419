package portproxy

import (
	"context"
	"log/slog"
	"net"
	"net/http"
	"sync/atomic"
	"time"

	"github.com/ollamamax/ollamamax/internal/lib/periodic"
	"github.com/ollamamax/ollamamax/internal/netx/connections"
)

// maxConnections is the number of open connections above which idle ones are closed.
const maxConnections = 16384

// Serve serves the port until ctx ends. Once retire is closed, it also returns at the first moment without a connection, so that a new
// program can take over without interrupting a response.
func (p *Proxy) Serve(ctx context.Context, l net.Listener, retire <-chan struct{}) error {
	var open atomic.Int64
	limit := connections.New(maxConnections)
	server := newServer(p.cfg.Log, p)
	server.ConnState = func(conn net.Conn, state http.ConnState) {
		limit.Changed(conn, state)
		switch state {
		case http.StateNew:
			open.Add(1)
		case http.StateClosed, http.StateHijacked:
			open.Add(-1)
		}
	}
	defer server.Close()

	served := make(chan error, 1)
	go func() { served <- server.Serve(l) }()
	select {
	case err := <-served:
		return err
	case <-ctx.Done():
		return nil
	case <-retire:
	}

	awaitNoConnection := func() {
		for open.Load() > 0 && ctx.Err() == nil {
			periodic.Sleep(ctx, 30*time.Millisecond)
		}
	}
	server.SetKeepAlivesEnabled(false)
	awaitNoConnection()

	// systemd keeps the socket open. A client that has connected in the last instant is still served, which Shutdown would not do.
	err := l.Close()
	<-served
	awaitNoConnection()
	return err
}

func newServer(log *slog.Logger, handler http.Handler) *http.Server {
	return &http.Server{
		Handler:           handler,
		ReadHeaderTimeout: time.Minute,
		ErrorLog:          slog.NewLogLogger(log.Handler(), slog.LevelWarn),
	}
}
