package engine

import (
	"context"
	"net"
	"net/http"
	"strings"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/netx"
	"github.com/ollamamax/ollamamax/internal/netx/roundtrip"
)

// reuse says which connections to a server are kept for the next request.
type reuse int

const (
	reuseNone reuse = iota
	reuseTLS        // only TLS connections, whose handshake is expensive
	reuseAll
)

// connections holds the HTTP clients that lead to an engine.
type connections struct {
	transport *http.Transport   // for streamed request bodies and for HTTPS
	client    *roundtrip.Client // for all other requests
	closing   *roundtrip.Client // instead of client, if connections are not kept
}

func (e *Engine) newConnections() connections {
	dialKind := func(ctx context.Context, host string) (net.Conn, error) {
		if e.kind().hangsOnDisconnect {
			return e.dialOllama(ctx, host)
		}
		return e.dial(ctx, host)
	}
	return connections{
		transport: &http.Transport{
			Proxy:              e.proxy(),
			DialContext:        netx.DialWithin(e.deps.Network, dialTimeout),
			DisableCompression: true, // to pass the bytes on unchanged
			// Most requests on this transport cannot be repeated if a kept connection breaks, and a late response on such a
			// connection could reach the next request. So only connections with TLS are kept, because their handshake is expensive.
			DisableKeepAlives:   !strings.HasPrefix(e.cfg.URL, "https:"),
			MaxIdleConns:        1024,
			MaxIdleConnsPerHost: 1024,
			IdleConnTimeout:     90 * time.Second,
			TLSHandshakeTimeout: 5 * time.Second,
		},
		client:  roundtrip.New(roundtrip.Config{MaxIdle: 1024, IdleTimeout: 90 * time.Second, Dial: dialKind, Lost: e.noteRestart}),
		closing: roundtrip.New(roundtrip.Config{Dial: dialKind}),
	}
}

func (c connections) closeIdle() {
	c.transport.CloseIdleConnections()
	c.client.CloseIdleConnections()
}

// noteRestart counts a closed connection as a restart, because an Ollama closes none while it runs. A restart between two probes
// would otherwise go unnoticed. If a proxy has closed it, the node only learns the engine's defaults again.
func (e *Engine) noteRestart() {
	if e.kind().can.Truncates {
		e.restarts.Add(1)
		e.client.CloseIdleConnections() // otherwise each of them would be counted as another restart
	}
}

// MayHaveRestarted reports whether the engine has restarted since Status was read. It sends nothing.
func (e *Engine) MayHaveRestarted() bool {
	base := e.baseURL.Load()
	if base == nil || !e.kind().can.Truncates {
		return false
	}
	e.client.Check(base.Host)
	told := e.Status().Engine
	return told.Condition == cluster.EngineReady && told.Restarts != e.restarts.Load()
}

// send sends a request with the engine's own Host and without an Origin. An Ollama on loopback would otherwise respond with 403.
// The caller's URL stays as it is, so that further requests can be made from it.
func (e *Engine) send(r *http.Request) (*http.Response, error) {
	base := e.baseURL.Load()
	if base == nil {
		return nil, &net.OpError{Op: "dial", Net: "tcp", Err: ErrDown}
	}
	if r.Method != http.MethodGet {
		e.hadInput.Store(true)
	}
	r = new(*r)
	r.URL = new(*r.URL)
	r.URL.Scheme, r.URL.Host, r.Host = base.Scheme, base.Host, base.Host
	if strings.HasPrefix(r.URL.Path, "/v1/") && e.omitsV1.Load() {
		r.URL.Path, r.URL.RawPath = strings.TrimPrefix(r.URL.Path, "/v1"), strings.TrimPrefix(r.URL.RawPath, "/v1")
	}
	r.URL.Path = base.Path + r.URL.Path
	if r.URL.RawPath != "" {
		r.URL.RawPath = base.EscapedPath() + r.URL.RawPath
	}
	r.Header.Del("Origin")
	if e.cfg.APIKey != "" {
		r.Header.Set("Authorization", "Bearer "+string(e.cfg.APIKey))
	} else if base.User != nil {
		password, _ := base.User.Password()
		r.SetBasicAuth(base.User.Username(), password)
	}
	switch reuse := e.kind().reuse; {
	case base.Scheme != "http", r.Body != nil && r.Body != http.NoBody && r.GetBody == nil:
		r.Close = reuse == reuseNone
		resp, err := e.transport.RoundTrip(r)
		return resp, blameProxy(err)
	case reuse == reuseAll:
		return e.client.RoundTrip(r)
	}
	return e.closing.RoundTrip(r)
}

// withPort adds HTTP's default port to a host without a port.
func withPort(host string) string {
	if _, _, err := net.SplitHostPort(host); err != nil {
		return net.JoinHostPort(strings.Trim(host, "[]"), "80")
	}
	return host
}
