package gateway

import (
	"log/slog"
	"net/http"
	"net/http/httputil"

	"github.com/ollamamax/ollamamax/internal/gateway/local"
)

// Direct returns a handler that passes requests to this machine's Ollama as they are, with their credentials and their Upgrade header.
// It checks nothing, so access.AsOllama decides what reaches it.
func (g *Gateway) Direct() http.Handler {
	fail := func(w http.ResponseWriter, r *http.Request, err error) {
		g.Refuse(w, r, http.StatusBadGateway, "only this machine's Ollama can serve this request", err.Error())
	}
	return &httputil.ReverseProxy{
		// The transport fills in the engine's address.
		Rewrite:       func(r *httputil.ProxyRequest) { r.Out.URL.RawQuery = r.In.URL.RawQuery },
		Transport:     toOwnOllama{g},
		FlushInterval: -1,
		ErrorHandler:  fail,
		ErrorLog:      slog.NewLogLogger(g.deps.Log.Handler(), slog.LevelDebug),
	}
}

type toOwnOllama struct{ g *Gateway }

// RoundTrip sends a request to this machine's Ollama.
func (t toOwnOllama) RoundTrip(r *http.Request) (*http.Response, error) {
	if err := t.g.awaitOwnOllama(r.Context()); err != nil {
		return nil, err
	}
	resp, _, err := t.g.send(t.g.deps.View().SelfNode().Main(), local.Call{HTTP: r, Monitors: r.Method == http.MethodGet})
	return resp, err
}
