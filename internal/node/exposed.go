package node

import (
	"cmp"
	"context"
	"net"
	"net/http"
	"slices"
	"sync"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/config"
	"github.com/ollamamax/ollamamax/internal/netx/hostaddr"
)

// exposedEngines finds the engines on this machine through which the network can bypass the node's access control.
func (n *Node) exposedEngines(ctx context.Context) []api.ExposedEngine {
	// There is nothing to bypass if the node itself serves the network without keys.
	self := n.View().SelfNode()
	keyless := n.cfg.Access.Mode == config.AccessOpen || n.cfg.Access.Mode == config.AccessTrusted
	if self == nil || (keyless && !n.cfg.LoopbackOnly()) {
		return nil
	}

	targets := slices.Collect(self.Targets())
	found := make([]api.ExposedEngine, len(targets))
	var asking sync.WaitGroup
	for i, t := range targets {
		isOnThisMachine := t.Engine.Site != nil && t.Engine.Site.Machine != ""
		if isOnThisMachine {
			asking.Go(func() { found[i] = api.ExposedEngine{Engine: t.Engine.Name, Address: n.exposedAddress(ctx, t.Engine)} })
		}
	}
	asking.Wait()

	for i, t := range targets {
		if t.IsMain() && self.OpenPort == cluster.PortOpenByNode {
			found[i].Hidden = n.View().For(true).HiddenModels()
		}
	}
	return slices.DeleteFunc(found, func(e api.ExposedEngine) bool { return e.Address == "" })
}

// exposedAddress returns one of this machine's LAN or VPN addresses at which an engine responds without a key, or "".
// It sends requests because the list of listening sockets shows neither authentication nor every port that Docker publishes.
func (n *Node) exposedAddress(ctx context.Context, e *cluster.Engine) string {
	// If the node has taken over the main engine's port, that is where clients without a key would connect.
	port := e.Site.Port
	isMainEngine := e.Name == ""
	if _, ollamaPort, err := net.SplitHostPort(n.cfg.API.OllamaListen); err == nil && isMainEngine {
		port = ollamaPort
	}

	own := hostaddr.All(n.computer.Network)
	open := make([]string, len(own))
	var asking sync.WaitGroup
	for i, a := range own {
		if a.Kind != hostaddr.LAN && a.Kind != hostaddr.Tunnel {
			continue
		}

		address := net.JoinHostPort(a.Addr().String(), port)
		asking.Go(func() {
			lists := n.statusWithoutKey(ctx, address, "/v1/models") == http.StatusOK
			// A llama-server may list its models even if it requires a key.
			if lists && n.statusWithoutKey(ctx, address, "/props") != http.StatusUnauthorized {
				open[i] = address
			}
		})
	}
	asking.Wait()
	return cmp.Or(open...)
}

// statusWithoutKey returns the status of the response to a GET, or 0 if there is none.
func (n *Node) statusWithoutKey(ctx context.Context, address, path string) int {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+address+path, nil)
	if err != nil {
		return 0
	}

	// Closing the idle connections also ends a dial that a firewall leaves unanswered.
	direct := &http.Transport{DialContext: n.computer.Network.Dial, DisableKeepAlives: true}
	defer direct.CloseIdleConnections()

	response, err := direct.RoundTrip(request)
	if err != nil {
		return 0
	}
	defer response.Body.Close()
	return response.StatusCode
}
