package engine

import (
	"net"
	"net/http"
	"runtime"
	"strings"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/netx"
	"github.com/ollamamax/ollamamax/internal/netx/httppool"
)

const (
	maxIdleConns    = 1024
	idleConnTimeout = 90 * time.Second

	// plainIdleTimeout is for connections without TLS. It is longer than idleProbeInterval, so that there is always one that shows a
	// restart. It is shorter than a usual proxy's timeout, such as nginx's 75 s, whose end of a connection would count as a restart.
	plainIdleTimeout = 45 * time.Second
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
	transport *http.Transport     // for streamed request bodies, HTTPS, and requests that need a connection of their own
	client    *httppool.Transport // for all other requests
}

func (e *Engine) newConnections() connections {
	return connections{
		transport: &http.Transport{
			Proxy:       e.proxy(),
			DialContext: netx.DialWithin(e.deps.Network, dialTimeout),
			// Responses are passed on byte for byte.
			DisableCompression: true,
			// Most requests on this transport cannot be repeated if a kept connection breaks, and a late response on such a
			// connection could reach the next request. So only connections with TLS are kept, because their handshake is expensive.
			DisableKeepAlives:   !strings.HasPrefix(e.cfg.URL, "https:"),
			MaxIdleConns:        maxIdleConns,
			MaxIdleConnsPerHost: maxIdleConns,
			IdleConnTimeout:     idleConnTimeout,
			TLSHandshakeTimeout: 5 * time.Second,
		},
		client: httppool.New(httppool.Config{Dial: e.dial, IdleTimeout: plainIdleTimeout, Lost: e.noteRestart}),
	}
}

func (c connections) closeIdle() {
	c.transport.CloseIdleConnections()
	c.client.CloseIdleConnections()
}

// tracksRestarts reports whether the node counts the engine's restarts. It does so for an engine that truncates long prompts, which
// means an Ollama, because a restart may change its default context window.
func (e *Engine) tracksRestarts() bool { return e.kind().can.Truncates }

// noteRestart is called when the server has closed an idle connection. That counts as a restart, because an Ollama closes none while it
// runs, and a restart between two probes would otherwise go unnoticed. If a proxy has closed the connection, the only cost is that the
// node learns the engine's defaults again.
func (e *Engine) noteRestart() {
	if !e.tracksRestarts() {
		return
	}
	e.restarts.Add(1)
	// Each remaining connection would otherwise count as another restart.
	e.client.CloseIdleConnections()
}

// MayHaveRestarted reports whether the engine seems to have restarted since Status was last updated. It sends no request.
func (e *Engine) MayHaveRestarted() bool {
	if e.baseURL.Load() == nil || !e.tracksRestarts() {
		return false
	}

	probed := e.Status().Engine
	return probed.Condition == cluster.EngineReady && probed.Restarts != e.restarts.Load()
}

// send sends a request to the engine.
func (e *Engine) send(r *http.Request) (*http.Response, error) {
	if runtime.GOOS == "windows" && e.kind().can.Stores {
		return e.store.around(r, e.sendNow)
	}
	return e.sendNow(r)
}

// sendNow sends a request with the engine's own Host and without an Origin. An Ollama on loopback would otherwise respond with 403.
// The caller's URL stays as it is, so that further requests can be made from it.
func (e *Engine) sendNow(r *http.Request) (*http.Response, error) {
	base := e.baseURL.Load()
	if base == nil {
		return nil, &net.OpError{Op: "dial", Net: "tcp", Err: ErrDown}
	}
	if r.Method != http.MethodGet {
		e.hadInput.Store(true)
	}

	r = new(*r)
	r.URL = new(*r.URL)
	r.URL.Scheme = base.Scheme
	r.URL.Host = base.Host
	r.Host = base.Host

	// Some base URLs, such as https://HOST/v1beta/openai, take the place of the prefix /v1.
	if strings.HasPrefix(r.URL.Path, "/v1/") && e.omitsV1.Load() {
		r.URL.Path = strings.TrimPrefix(r.URL.Path, "/v1")
		r.URL.RawPath = strings.TrimPrefix(r.URL.RawPath, "/v1")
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

	reuse := e.kind().reuse
	hasStreamedBody := r.Body != nil && r.Body != http.NoBody && r.GetBody == nil
	asksForUpgrade := r.Header["Upgrade"] != nil
	needsOwnConnection := asksForUpgrade || r.Close
	if base.Scheme != "http" || hasStreamedBody || needsOwnConnection {
		r.Close = r.Close || reuse == reuseNone
		resp, err := e.transport.RoundTrip(r)
		return resp, blameProxy(err)
	}
	// An idle connection has goroutines, which must not outlive Run.
	r.Close = reuse != reuseAll || e.hasStopped.Load()
	return e.client.RoundTrip(r)
}
