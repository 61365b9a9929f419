// Package connect gives a machine that is not a member a local Ollama endpoint for a whole cluster. It has only an API key.
//
// The gateway's relay serves the clients and resumes their streams. This package finds the entry nodes for it, and carries the requests.
//
// Invariants: the API key goes only to an address that has shown a known node id, and never over HTTP if the cluster's URL has HTTPS.
// A node that is only slow keeps its requests.
//
// Start reading at Open, then Connection.Choose and Connection.RoundTrip.
package connect

import (
	"context"
	"encoding/json"
	"errors"
	"log/slog"
	"net"
	"net/http"
	"sync"
	"time"

	"golang.org/x/sync/singleflight"

	"github.com/ollamamax/ollamamax/internal/access"
	"github.com/ollamamax/ollamamax/internal/gateway"
	"github.com/ollamamax/ollamamax/internal/lib/periodic"
	"github.com/ollamamax/ollamamax/internal/netx"
)

// Config says to which cluster to connect.
type Config struct {
	// URL is the address of a node, perhaps with /key/KEY, or an invitation link. Without it, the saved cluster is used.
	URL string
	Key string
	// Fingerprint is the SHA-256 of the certificate that URL must have. Without it, the first self-signed one is pinned.
	Fingerprint string
	DataDir     string
	// Origins are the web pages that may send requests, besides this machine's own.
	Origins []string
	Network netx.Network
	Log     *slog.Logger
}

// Connection is a client's access to one cluster.
type Connection struct {
	cfg       Config
	transport *http.Transport
	searches  singleflight.Group // lets concurrent requests share one search for an entry node
	conns     sync.Map           // its keys are the open *nodeConn
	written   []byte             // what was last written to File

	mu        sync.Mutex
	saved     saved
	entry     address        // the node that gets all requests, or the zero value if one must be found
	checkedAt time.Time      // when entry last showed its id, by the wall clock, which goes on while a laptop sleeps
	route     route          // over which it did so
	calls     map[*call]bool // the requests in progress
}

// stopGrace is how long running responses may go on after the context of Serve has ended.
const stopGrace = 10 * time.Second

// Serve serves clients until ctx ends.
func (c *Connection) Serve(ctx context.Context, listener net.Listener) error {
	handler, err := c.handler(ctx, IsLoopback(listener))
	if err != nil {
		return err
	}
	timeouts := gateway.Default().Timeouts
	server := &http.Server{
		Handler:           handler,
		ReadHeaderTimeout: timeouts.Header,
		IdleTimeout:       timeouts.Idle,
		ErrorLog:          slog.NewLogLogger(c.cfg.Log.Handler(), slog.LevelWarn),
	}

	ctx, stop := context.WithCancel(ctx)
	var running sync.WaitGroup
	defer running.Wait()
	defer stop()
	running.Go(func() { c.keepNodesUpdated(ctx) })
	running.Go(func() { periodic.Every(ctx, watchEvery, c.followSavedKey) })
	running.Go(func() { periodic.Every(ctx, watchEvery, func() { c.watch(ctx) }) })
	running.Go(func() {
		<-ctx.Done()
		grace, cancel := context.WithTimeout(context.WithoutCancel(ctx), stopGrace)
		defer cancel()
		// If the grace period runs out, Close ends the remaining responses.
		_ = server.Shutdown(grace)
		_ = server.Close()
	})

	if err := server.Serve(listener); !errors.Is(err, http.ErrServerClosed) {
		return err
	}
	return nil
}

// Close closes the idle connections to nodes.
func (c *Connection) Close() { c.transport.CloseIdleConnections() }

// IsLoopback reports whether only this machine can reach a listener.
func IsLoopback(listener net.Listener) bool {
	host, _, _ := net.SplitHostPort(listener.Addr().String())
	return net.ParseIP(host).IsLoopback()
}

func (c *Connection) handler(ctx context.Context, loopback bool) (http.Handler, error) {
	relay, err := gateway.NewRelay(context.WithoutCancel(ctx), c.cfg.Log, c)
	if err != nil {
		return nil, err
	}

	serve := func(w http.ResponseWriter, r *http.Request) {
		switch r.URL.Path {
		case "/healthz":
			_, _ = w.Write([]byte("ok\n"))
		case "/readyz":
			c.serveReady(w, r)
		default:
			relay.ServeHTTP(w, r)
		}
	}

	return access.KeylessOriginFilter(c.cfg.Network, access.Config{AllowedOrigins: c.cfg.Origins}, loopback, http.HandlerFunc(serve)), nil
}

// serveReady responds with the entry node and the number of nodes that respond.
func (c *Connection) serveReady(w http.ResponseWriter, r *http.Request) {
	reached := c.Reachable(r.Context())
	url, name, err := c.Choose(r.Context(), nil)
	if err == nil {
		err = c.checkKey(r.Context(), string(url))
	}
	if err != nil {
		http.Error(w, err.Error(), http.StatusServiceUnavailable)
		return
	}

	w.Header().Set("Content-Type", "application/json")
	// A write fails only if the client is gone.
	_ = json.NewEncoder(w).Encode(map[string]any{"entry": name, "nodes": len(reached)})
}
