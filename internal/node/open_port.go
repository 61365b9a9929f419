package node

import (
	"context"
	"maps"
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

// watchOpenPorts keeps n.openPorts current until ctx ends. It looks at each new View.
func (n *Node) watchOpenPorts(ctx context.Context) {
	var probed map[cluster.NodeID][]string
	var probedAt time.Time
	for {
		addresses := n.addressesToProbe()
		if !maps.EqualFunc(addresses, probed, slices.Equal) || time.Since(probedAt) >= openPortEvery {
			n.probePorts(ctx, addresses)
			probed = addresses
			probedAt = time.Now()
		}

		select {
		case <-ctx.Done():
			return
		case <-n.portsMayDiffer:
		}
	}
}

func (n *Node) probePorts(ctx context.Context, addresses map[cluster.NodeID][]string) {
	// What is known of a port outlasts a restart of its Ollama, during which there is nothing to probe.
	isOpen := map[cluster.NodeID]bool{n.id: n.isPortOpen(n.id)}
	for id, ofNode := range addresses {
		isOpen[id] = n.acceptsAtAny(ctx, ofNode)
	}
	if before := n.openPorts.Swap(&isOpen); before == nil || !maps.Equal(*before, isOpen) {
		n.invalidateView()
	}
}

// addressesToProbe returns the network addresses of this machine's running Ollama. It adds those of the members that run 0.10.0, because
// these do not report whether their port is open.
func (n *Node) addressesToProbe() map[cluster.NodeID][]string {
	v := n.View()
	addresses := map[cluster.NodeID][]string{}
	for _, other := range v.Nodes {
		if other.KnowsDevices() || other.Condition == cluster.Dead {
			continue
		}
		if host := cluster.HostOf(other.P2PAddrs); host != "" {
			addresses[other.ID] = []string{net.JoinHostPort(host, netx.OllamaPort)}
		}
	}

	engine := v.SelfNode().Engine
	isOnThisMachine := engine != nil && engine.Site != nil && engine.Site.Machine != ""
	if !isOnThisMachine || engine.Condition != cluster.EngineReady {
		return addresses
	}
	for _, a := range hostaddr.All(n.computer.Network) {
		if a.Kind == hostaddr.LAN || a.Kind == hostaddr.Tunnel {
			addresses[n.id] = append(addresses[n.id], net.JoinHostPort(a.Addr().String(), engine.Site.Port))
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

// isPortOpen returns what watchOpenPorts has last found for a node.
func (n *Node) isPortOpen(id cluster.NodeID) bool {
	isOpen := n.openPorts.Load()
	return isOpen != nil && (*isOpen)[id]
}

// describeDevices adds whether devices reach this machine, and whether its owner shares its models with those of other machines.
func (n *Node) describeDevices(self *cluster.Node) {
	taken := config.Config{API: config.API{Listen: n.cfg.API.OllamaListen}}
	switch {
	case taken.API.Listen != "" && !taken.LoopbackOnly():
		self.OpenPort = cluster.PortOpenByNode
	case n.isPortOpen(n.id):
		self.OpenPort = cluster.PortOpenDirect
	}

	switch cfg := n.settings.Current(); {
	case cfg.Models.Share:
		self.Sharing = cluster.Shared
	case cfg.Sources[config.ShareSetting] != "":
		self.Sharing = cluster.NotShared
	}
}

// markOpenPorts adds the open ports of the members that run 0.10.0 to a new View. In doubt, such a node has taken its port over.
func (n *Node) markOpenPorts(nodes []*cluster.Node) {
	for _, other := range nodes {
		if !other.KnowsDevices() && n.isPortOpen(other.ID) {
			other.OpenPort = cluster.PortOpenByNode
		}
	}
}
