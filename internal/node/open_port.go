package node

import (
	"context"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/config"
	"github.com/ollamamax/ollamamax/internal/netx"
	"github.com/ollamamax/ollamamax/internal/netx/hostaddr"
)

// Devices without an API key reach a machine if its Ollama listens on the network, or the node does so in its place. The node finds out
// the first by connecting, because Docker publishes ports on which no socket listens.

const (
	openPortEvery   = time.Minute // between two probes of the same addresses
	openPortTimeout = time.Second
)

// watchOpenPort keeps n.isPortOpen current until ctx ends. It looks at each new View.
func (n *Node) watchOpenPort(ctx context.Context) {
	var probed []string
	var probedAt time.Time
	for {
		addresses := n.addressesToProbe()
		if !slices.Equal(addresses, probed) || time.Since(probedAt) >= openPortEvery {
			n.probePort(ctx, addresses)
			probed = addresses
			probedAt = time.Now()
		}

		select {
		case <-ctx.Done():
			return
		case <-n.portMayDiffer:
		}
	}
}

func (n *Node) probePort(ctx context.Context, addresses []string) {
	// What is known of the port outlasts a restart of Ollama, during which there is nothing to probe.
	if len(addresses) == 0 {
		return
	}

	isOpen := n.acceptsAtAny(ctx, addresses)
	if wasOpen := n.isPortOpen.Swap(isOpen); wasOpen != isOpen {
		n.invalidateView()
	}
}

// addressesToProbe returns the network addresses of this machine's running Ollama.
func (n *Node) addressesToProbe() (addresses []string) {
	engine := n.View().SelfNode().Engine
	isOnThisMachine := engine != nil && engine.Site != nil && engine.Site.Machine != ""
	if !isOnThisMachine || engine.Condition != cluster.EngineReady {
		return nil
	}

	for _, a := range hostaddr.All(n.computer.Network) {
		if a.Kind == hostaddr.LAN || a.Kind == hostaddr.Tunnel {
			addresses = append(addresses, net.JoinHostPort(a.Addr().String(), engine.Site.Port))
		}
	}
	return addresses
}

func (n *Node) acceptsAtAny(ctx context.Context, addresses []string) bool {
	var accepts atomic.Bool
	var dialing sync.WaitGroup
	dial := netx.DialWithin(n.computer.Network, openPortTimeout)
	for _, address := range addresses {
		dialing.Go(func() {
			if conn, err := dial(ctx, "tcp", address); err == nil {
				accepts.Store(true)
				_ = conn.Close()
			}
		})
	}
	dialing.Wait()
	return accepts.Load()
}

// describeDevices adds whether devices reach this machine, and whether its owner shares its models with those of other machines.
func (n *Node) describeDevices(self *cluster.Node) {
	taken := config.Config{API: config.API{Listen: n.cfg.API.OllamaListen}}
	switch {
	case taken.API.Listen != "" && !taken.LoopbackOnly():
		self.OpenPort = cluster.PortOpenByNode
	case n.isPortOpen.Load():
		self.OpenPort = cluster.PortOpenDirect
	}

	switch cfg := n.settings.Current(); {
	case cfg.Models.Share:
		self.Sharing = cluster.Shared
	case cfg.Sources[config.ShareSetting] != "":
		self.Sharing = cluster.NotShared
	}
}
