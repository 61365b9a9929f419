package node

import (
	"context"
	"crypto/tls"
	"net"
	"net/netip"
	"strings"
	"time"

	"github.com/ollamamax/ollamamax/internal/access"
	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/periodic"
	"github.com/ollamamax/ollamamax/internal/netx"
	"github.com/ollamamax/ollamamax/internal/netx/hostaddr"
	"github.com/ollamamax/ollamamax/internal/netx/localname"
)

// Addr is the address that clients reach the node at.
func (n *Node) Addr() string {
	if n.listener == nil {
		return n.cfg.API.Listen
	}
	return n.listener.Addr().String()
}

// scheme returns the prefix of this node's URLs, for HTTP or HTTPS.
func (n *Node) scheme() string { return cluster.Scheme(n.cfg.API.TLS.On()) }

// withTLS wraps the API's listener in TLS if HTTPS is configured.
func (n *Node) withTLS(plain net.Listener) (net.Listener, error) {
	if !n.cfg.API.TLS.On() {
		return plain, nil
	}

	name := strings.ToLower(n.cfg.Node.Name)
	hosts := []string{localname.Name, "localhost", name, name + ".local", "127.0.0.1", "::1", hostaddr.Own(n.computer.Network)}
	cfg, err := n.cfg.API.TLS.Open(n.cfg.Node.DataDir, hosts, n.log)
	if err != nil {
		return nil, err
	}

	n.apiTLS.Store(cfg)
	return tls.NewListener(plain, cfg), nil
}

// fingerprint returns the fingerprint of the API's current certificate, or "".
func (n *Node) fingerprint() string {
	cfg := n.apiTLS.Load()
	if cfg == nil {
		return ""
	}

	// Our GetCertificate never fails.
	cert, _ := cfg.GetCertificate(nil)
	return access.Fingerprint(cert.Certificate[0])
}

// publishMDNSName publishes the cluster's mDNS name on the local network, until ctx ends.
func (n *Node) publishMDNSName(ctx context.Context) {
	if n.cfg.LoopbackOnly() || !n.cfg.P2P.MDNS || !netx.IsSystem(n.computer.Network) {
		return
	}

	// Until a new node knows its cluster, it would mistake the members for strangers that use the same name. A node that has left
	// would make its former cluster give the name up.
	mayPublish := func() bool { return n.member.State().Founded() && n.member.Left() == "" }
	for ctx.Err() == nil {
		if !mayPublish() {
			periodic.Sleep(ctx, time.Second)
			continue
		}

		err := localname.Run(ctx, localname.Deps{
			Log:     n.log,
			Living:  func() []netip.Addr { return n.View().ServingAddrs() },
			Ours:    func(addr netip.Addr) bool { return n.View().HasAddr(addr) || n.member.State().HasAddr(addr) },
			HasLeft: func() bool { return n.View().SelfNode().Left != "" },
		})
		if err != nil {
			n.log.Warn("clients on this network have to use a node's own address", "err", err)
			return
		}
	}
}

// memberAPIs returns the addresses of the members' APIs.
func (n *Node) memberAPIs() []string { return n.View().APIs() }

// liveURLs returns the URLs at which clients can reach the live nodes.
func (n *Node) liveURLs() []string { return n.View().LivingURLs() }
