package node

import (
	"context"
	"net"
	"net/http"

	"github.com/ollamamax/ollamamax/internal/access"
	"github.com/ollamamax/ollamamax/internal/config"
	"github.com/ollamamax/ollamamax/internal/engine/slotfolder"
	"github.com/ollamamax/ollamamax/internal/netx/socket"
	"github.com/ollamamax/ollamamax/internal/portkeeper"
)

// serveBesideMovedOllama serves Ollama's port for api.take_port, until the node stops.
func (n *Node) serveBesideMovedOllama(ctx context.Context) {
	n.ollamaServer.Handler = n.limitUnreadBody(n.asMovedOllama())
	keeper := portkeeper.New(n.cfg.API.TakePort, portkeeper.Deps{
		Log:     n.log,
		Network: n.computer.Network,
		// Serve always ends with an error, when the keeper or the stopping node closes the listener.
		Serve:       func(l net.Listener) { _ = n.ollamaServer.Serve(socket.Listen(l)) },
		UseOllamaAt: n.engine.MoveTo,
		MayBeApp:    n.ollamaMayBeApp,
	})
	keeper.Run(ctx)
}

// asMovedOllama returns a handler that admits the origins which the moved Ollama allows. Like Ollama, it checks a request's Host only
// on a listener that is on loopback.
func (n *Node) asMovedOllama() http.Handler {
	origins := portkeeper.NewOrigins(n.computer.Network)
	direct := n.gateway.Direct()
	isOnLoopback := config.Config{API: config.API{Listen: n.cfg.API.TakePort}}.LoopbackOnly()

	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		var allowed []string
		if origin := origins.Allowed(r.Context(), r.Header.Get("Origin")); origin != "" {
			allowed = []string{origin}
		}

		local := r.Context().Value(http.LocalAddrContextKey).(net.Addr)
		checksHost := isOnLoopback || local.String() == portkeeper.AppClients
		access.AsOllama(n.computer.Network, allowed, checksHost, n.ollamaGuard, direct).ServeHTTP(w, r)
	})
}

// ollamaMayBeApp is false if Ollama runs in a container. Only Linux shows that: other systems may hide a user's app from the service.
func (n *Node) ollamaMayBeApp(ctx context.Context) bool {
	if n.computer.Machine.OS != "linux" {
		return true
	}
	return !n.computer.simulated() && slotfolder.SeesEngine(ctx)
}
