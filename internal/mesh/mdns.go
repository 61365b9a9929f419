package mesh

import (
	"context"
	"crypto/rand"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/zeroconf/v2"
	ma "github.com/multiformats/go-multiaddr"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/periodic"
	"github.com/ollamamax/ollamamax/internal/netx"
	"github.com/ollamamax/ollamamax/internal/netx/hostaddr"
)

// The records are those of libp2p's mDNS discovery. Its own service asks too often: see mdns_browse.go.
const (
	// mdnsService is the same for all clusters, so the network does not see which node belongs to which cluster.
	mdnsService = "_ollamamax._udp"
	mdnsDomain  = "local"
	addrPrefix  = "dnsaddr=" // of a TXT record with a multiaddr
	unusedPort  = 4001       // a service must have one, but only the TXT records count
)

// runMDNS shows this node's addresses on the local network, and reports other nodes' addresses to Deps.Found, until
// ctx ends. A failure is only logged, because the mesh also works without multicast.
func (h *Host) runMDNS(ctx context.Context) {
	logged := false
	began := time.Now()
	for ctx.Err() == nil {
		before := h.Addrs()
		stop, err := h.startMDNS(ctx)
		if err != nil && !logged {
			logged = true
			h.log.Warn("mDNS is not working yet; until it does, nodes are found only at their known addresses", "err", err)
		}

		// The service keeps advertising the addresses that it started with, so it is restarted when they change.
		// A failed start is retried less and less often, because the library logs each failure.
		retryAt := time.Now().Add(time.Since(began))
		for periodic.Sleep(ctx, periodic.UntilTick(mdnsCheck)) {
			moved := !slices.Equal(before, h.Addrs())
			if moved || (err != nil && time.Now().After(retryAt)) {
				break
			}
		}
		if err == nil {
			stop()
		}
	}
}

// mdnsCheck is the time between checks for new addresses: the machine may have started before its network.
const mdnsCheck = 10 * time.Second

// startMDNS announces this node's present addresses, and looks for other nodes until stop is called.
func (h *Host) startMDNS(ctx context.Context) (stop func(), err error) {
	ips, texts := h.mdnsRecords()
	if len(ips) == 0 {
		return nil, errors.New("this machine has no IP address")
	}

	// Each start has a new instance name, because the other nodes read the records of an instance only once.
	instance := strings.ToLower(rand.Text())
	server, err := zeroconf.RegisterProxy(instance, mdnsService, mdnsDomain, unusedPort, instance, ips, texts, nil)
	if err != nil {
		return nil, err
	}

	browsing, cancel := context.WithCancel(ctx)
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		browse(browsing, h.p2p.ID(), h.deps.Found)
	}()
	return func() {
		cancel()
		server.Shutdown()
		<-ended
	}, nil
}

// mdnsRecords returns this node's first address of each IP version, and its TXT records. Those hold only multiaddrs, so the node's name
// is sent as one: /dns/NAME.local. Nobody dials it.
func (h *Host) mdnsRecords() (ips, texts []string) {
	add := func(a ma.Multiaddr) { texts = append(texts, addrPrefix+a.String()+"/p2p/"+h.p2p.ID().String()) }
	hasVersion := map[int]bool{}
	for _, a := range usefulAddrs(h.listening(), hostaddr.All(netx.System{})) {
		version := a[0].Code()
		isIP := version == ma.P_IP4 || version == ma.P_IP6
		if !isIP || isCircuit(a) {
			continue
		}

		add(a)
		if !hasVersion[version] {
			hasVersion[version] = true
			ips = append(ips, a[0].Value())
		}
	}

	name, err := ma.NewComponent("dns", h.deps.Name+localDomain)
	if h.deps.Name != "" && err == nil {
		add(name.Multiaddr())
	}
	return ips, texts
}

const localDomain = ".local"

// mdnsListener receives the nodes that mDNS has found.
type mdnsListener func(id cluster.NodeID, name string, addrs []string)

// HandlePeerFound separates the name of a node from its addresses.
func (found mdnsListener) HandlePeerFound(info peer.AddrInfo) {
	name := ""
	addrs := make([]string, 0, min(len(info.Addrs), maxAddrs))
	for _, a := range info.Addrs[:min(len(info.Addrs), maxAddrs)] {
		if text, err := a.ValueForProtocol(ma.P_DNS); err == nil {
			name = strings.TrimSuffix(text, localDomain)
			continue
		}
		addrs = append(addrs, a.String())
	}
	found(cluster.NodeID(info.ID.String()), name, addrs)
}
