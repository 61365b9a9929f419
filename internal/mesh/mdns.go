package mesh

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/p2p/discovery/mdns"
	ma "github.com/multiformats/go-multiaddr"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/periodic"
	"github.com/ollamamax/ollamamax/internal/netx"
	"github.com/ollamamax/ollamamax/internal/netx/hostaddr"
)

// mdnsService is the same for all clusters, so the network does not see which node belongs to which cluster.
const mdnsService = "_ollamamax._udp"

// runMDNS shows this node's addresses on the local network, and reports other nodes' addresses to Deps.Found, until
// ctx ends. A failure is only logged, because the mesh also works without multicast.
func (h *Host) runMDNS(ctx context.Context) {
	logged, began := false, time.Now()
	for ctx.Err() == nil {
		before := h.Addrs()
		service := mdns.NewMdnsService(named{h.p2p, h}, mdnsService, mdnsListener(h.deps.Found))
		err := service.Start()
		if err != nil && !logged {
			logged = true
			h.log.Warn("mDNS is not working yet; until it does, nodes are found only at their known addresses", "err", err)
		}
		retry := time.Now().Add(time.Since(began)) // ever more rarely, because the library logs each failure
		for periodic.Sleep(ctx, periodic.UntilTick(mdnsCheck)) {
			moved := !slices.Equal(before, h.Addrs()) // the service goes on showing the addresses of its start
			if moved || err != nil && time.Now().After(retry) {
				break
			}
		}
		service.Close()
	}
}

// mdnsCheck is the time between checks for new addresses: the machine may have started before its network.
const mdnsCheck = 10 * time.Second

// named is a host that also shows its name. libp2p's mDNS shows only addresses, so the name is sent as one:
// /dns/NAME.local. Nobody dials it.
type named struct {
	host.Host
	of *Host
}

// Network returns the network whose addresses mDNS shows.
func (n named) Network() network.Network { return namedNetwork{n.Host.Network(), n.of} }

type namedNetwork struct {
	network.Network
	of *Host
}

// InterfaceListenAddresses returns the host's addresses, and its name.
func (n namedNetwork) InterfaceListenAddresses() ([]ma.Multiaddr, error) {
	addrs := usefulAddrs(n.of.listening(), hostaddr.All(netx.System{}))
	if name, invalid := ma.NewComponent("dns", n.of.deps.Name+localDomain); n.of.deps.Name != "" && invalid == nil {
		addrs = append(addrs, name.Multiaddr())
	}
	return addrs, nil
}

const localDomain = ".local"

type mdnsListener func(id cluster.NodeID, name string, addrs []string)

// HandlePeerFound is called by libp2p, in a goroutine of its own.
func (found mdnsListener) HandlePeerFound(info peer.AddrInfo) {
	name, addrs := "", make([]string, 0, min(len(info.Addrs), maxAddrs))
	for _, a := range info.Addrs[:min(len(info.Addrs), maxAddrs)] {
		if text, err := a.ValueForProtocol(ma.P_DNS); err == nil {
			name = strings.TrimSuffix(text, localDomain)
			continue
		}
		addrs = append(addrs, a.String())
	}
	found(cluster.NodeID(info.ID.String()), name, addrs)
}
