package node

import (
	"context"
	"net"
	"net/http"
	"net/netip"
	"time"

	"github.com/ollamamax/ollamamax/internal/access"
	"github.com/ollamamax/ollamamax/internal/lib/periodic"
	"github.com/ollamamax/ollamamax/internal/netx/connections"
)

// openOllamaPort builds the server for the port that the node may have taken over from Ollama. serveOllamaPort adds its routes.
func (n *Node) openOllamaPort() {
	n.ollamaGuard = access.NewGuard(access.GuardConfig{FreeClients: true}, n.sessions, n.localAdminSecret, n.member.State, n.audit)
	n.ollamaServer = n.newServer(nil)
	n.ollamaServer.ConnState = connections.New(n.cfg.API.MaxConnections).Changed
}

// serveOllamaPort serves that port until the node stops.
func (n *Node) serveOllamaPort(ctx context.Context) error {
	if n.cfg.API.OllamaListen == "" {
		return nil
	}
	routes := n.ollamaGuard.Routes(n.gateway.Refuse)
	n.gateway.Register(routes)
	n.gateway.RegisterUnknown(routes)
	if n.cfg.API.OllamaSocket != "" {
		return n.serveBehindProxy()
	}
	if n.cfg.API.TakePort != "" {
		n.serveBesideMovedOllama(ctx)
		return nil
	}

	listener := n.awaitOllamaPort(ctx)
	if listener == nil {
		return nil
	}
	bound, err := netip.ParseAddrPort(listener.Addr().String())
	n.ollamaServer.Handler = n.ollamaHandler(err != nil || bound.Addr().IsLoopback())

	n.log.Info("serving Ollama's port, without API keys", "listen", listener.Addr())
	return serve(n.ollamaServer, listener)
}

// ollamaHandler returns the handler of that port. Like Ollama, it checks a request's Host only if the port is on loopback.
func (n *Node) ollamaHandler(loopback bool) http.Handler {
	return n.limitUnreadBody(access.AsOllama(n.computer.Network, n.cfg.API.OllamaOrigins, loopback, n.ollamaGuard, n.gateway.Direct()))
}

// awaitOllamaPort tries to listen until ctx ends, and then returns nil. The address may belong to a VPN or a container bridge that comes
// up later, and the rest of the node works without it.
func (n *Node) awaitOllamaPort(ctx context.Context) net.Listener {
	for attempt := 1; ; attempt++ {
		listener, err := n.computer.Network.Listen("tcp", n.cfg.API.OllamaListen)
		if err == nil {
			return listener
		}

		if attempt == 1 {
			n.log.Warn("cannot listen on Ollama's port yet; trying again every 3s", "err", err)
		}
		if !periodic.Sleep(ctx, 3*time.Second) {
			return nil
		}
	}
}
