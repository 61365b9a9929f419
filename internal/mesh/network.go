package mesh

import (
	"context"
	"net"

	"github.com/libp2p/go-libp2p"
	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/transport"
	"github.com/libp2p/go-libp2p/p2p/net/swarm"
	quic "github.com/libp2p/go-libp2p/p2p/transport/quic"
	ma "github.com/multiformats/go-multiaddr"
	madns "github.com/multiformats/go-multiaddr-dns"
	manet "github.com/multiformats/go-multiaddr/net"

	"github.com/ollamamax/ollamamax/internal/netx"
)

// transportsOn returns the options that make libp2p use n, which is the operating system's network or a simulated one.
// QUIC needs UDP, which only the operating system's network has.
func transportsOn(n netx.Network) libp2p.Option {
	if netx.IsSystem(n) {
		return libp2p.ChainOptions(tcpOn(n), libp2p.Transport(quic.NewTransport))
	}
	return libp2p.ChainOptions(tcpOn(n), libp2p.MultiaddrResolver(swarm.ResolverFromMaDNS{Resolver: resolverOn(n)}))
}

func tcpOn(n netx.Network) libp2p.Option {
	return libp2p.Transport(func(upgrader transport.Upgrader, manager network.ResourceManager) (*networkTCP, error) {
		return newTCP(n, upgrader, manager)
	})
}

// onlyTCP returns the configuration without what needs UDP. It replaces wildcard addresses with those of the network's
// interfaces, because libp2p would replace them with the operating system's.
func (c Config) onlyTCP(n netx.Network) Config {
	var interfaces []ma.Multiaddr
	for _, prefix := range netx.Prefixes(n) {
		if a, err := manet.FromIP(prefix.Addr().AsSlice()); err == nil {
			interfaces = append(interfaces, a)
		}
	}

	var listen []string
	for _, text := range c.Listen {
		// StringCast cannot panic, because Validate has checked the address.
		addr := ma.StringCast(text)
		if !hasProtocol(addr, ma.P_TCP) {
			continue
		}
		// The result is empty if the host lacks that version of IP.
		resolved, _ := manet.ResolveUnspecifiedAddress(addr, interfaces)
		for _, a := range resolved {
			listen = append(listen, a.String())
		}
	}

	c.Listen = listen
	c.MDNS = false
	c.PortMapping = false
	c.STUNServers = nil
	return c
}

// resolverOn returns what resolves the host names in multiaddrs.
func resolverOn(n netx.Network) *madns.Resolver {
	if netx.IsSystem(n) {
		return madns.DefaultResolver
	}
	// NewResolver cannot fail with this option.
	resolver, _ := madns.NewResolver(madns.WithDefaultResolver(addrResolver{n}))
	return resolver
}

// addrResolver is a madns.BasicResolver for a network without TXT records.
type addrResolver struct{ netx.Network }

func (r addrResolver) LookupIPAddr(ctx context.Context, host string) (addrs []net.IPAddr, err error) {
	ips, err := r.LookupNetIP(ctx, "ip", host)
	for _, ip := range ips {
		addrs = append(addrs, net.IPAddr{IP: ip.AsSlice()})
	}
	return addrs, err
}

func (addrResolver) LookupTXT(_ context.Context, name string) ([]string, error) {
	return nil, &net.DNSError{Err: "no such host", Name: name, IsNotFound: true}
}
