package node

import (
	"context"
	"net"
	"net/http"

	"github.com/ollamamax/ollamamax/internal/access"
	"github.com/ollamamax/ollamamax/internal/config"
	"github.com/ollamamax/ollamamax/internal/engine/slotfolder"
	"github.com/ollamamax/ollamamax/internal/portkeeper"
)

// PortSharer arranges turns with another process, which serves Ollama's port whenever the node does not.
type PortSharer interface {
	// TakePort returns when the other process has closed the port, which it opens again after release.
	TakePort(context.Context) (release func(), err error)
}

// ShareOllamaPort makes the node take turns on the port of api.take_port. It must be called before Run.
func (n *Node) ShareOllamaPort(with PortSharer) { n.portSharer = with }

// serveBesideMovedOllama serves Ollama's port for api.take_port, until the node stops.
func (n *Node) serveBesideMovedOllama(ctx context.Context) {
	n.ollamaServer.Handler = n.limitUnreadBody(n.asMovedOllama())
	deps := portkeeper.Deps{
		Log:     n.log,
		Network: n.computer.Network,
		// Serve always ends with an error, when the keeper or the stopping node closes the listener.
		Serve:       func(l net.Listener) { _ = n.ollamaServer.Serve(l) },
		UseOllamaAt: n.engine.MoveTo,
		MayBeApp:    n.ollamaMayBeApp,
	}
	// Linux has no desktop app.
	if n.computer.Machine.OS != "linux" {
		deps.KeepsAppClients = true
		deps.HasNoOtherEngine = n.gateway.HasOnlyOwnOllama
	}

	if n.portSharer == nil {
		portkeeper.New(n.cfg.API.TakePort, deps).Run(ctx)
		return
	}
	n.keepSharedPort(ctx, deps)
}

// keepSharedPort ends the node's turn as soon as it takes no new requests, so that the port is open while it finishes its responses.
func (n *Node) keepSharedPort(ctx context.Context, deps portkeeper.Deps) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	n.ollamaServer.RegisterOnShutdown(cancel)

	endTurn := func() {}
	deps.IsHandedOver = true
	deps.AwaitTurn = func(ctx context.Context) {
		release, err := n.portSharer.TakePort(ctx)
		if err == nil {
			endTurn = release
		} else if ctx.Err() == nil {
			n.log.Warn("cannot ask the parent process for Ollama's port", "err", err)
		}
	}
	portkeeper.New(n.cfg.API.TakePort, deps).Run(ctx)
	endTurn()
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
