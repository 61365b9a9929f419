package access

import (
	"net/http"
	"net/netip"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/netx"
	"github.com/ollamamax/ollamamax/internal/netx/hostaddr"
)

// AsOllama protects a port that the node has taken over from Ollama. It admits the requests that Ollama would admit with these origins.
// On this port API keys are ignored, the management API does not exist, and no request goes to a fallback provider.
// direct gets the requests that only this machine's Ollama can serve, with their credentials.
func AsOllama(n netx.Network, origins []string, loopback bool, next, direct http.Handler) http.Handler {
	admitted := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if RefuseUnlessLoopback(w, r) {
			return
		}
		if IsLoopbackOnly(r) || r.URL.Path == "/metrics" {
			direct.ServeHTTP(w, r)
			return
		}
		if isManagementRoute(r.URL.Path) {
			http.NotFound(w, r)
			return
		}

		for _, header := range credentialHeaders {
			r.Header.Del(header)
		}
		// The subprotocol of a WebSocket may carry a session.
		r.Header.Del("Sec-Websocket-Protocol")

		// Only the cluster's name makes a command on this port unaddressed.
		r.Header.Del(cluster.UnaddressedHeader)
		r.Header.Set("X-Fallback", "no")
		caller := cluster.Caller{OnOllamaPort: true, IsDevice: isDevice(n, r)}
		next.ServeHTTP(w, r.WithContext(cluster.WithCaller(r.Context(), caller)))
	})
	return KeylessOriginFilter(n, Config{AllowedOrigins: origins}, loopback, admitted)
}

// isDevice reports whether a request may come from another machine. The connection decides, because a caller can forge its headers. They
// only count against it: a reverse proxy on this machine may pass on anybody's requests.
func isDevice(n netx.Network, r *http.Request) bool {
	if throughProxy(r) {
		return true
	}
	if overLoopback(r) {
		return false
	}
	client, err := netip.ParseAddrPort(r.RemoteAddr)
	return err != nil || !hostaddr.IsOfThisMachine(hostaddr.All(n), client.Addr())
}
