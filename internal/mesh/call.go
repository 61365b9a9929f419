package mesh

import (
	"context"
	"net"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/peerstore"
	ma "github.com/multiformats/go-multiaddr"
	manet "github.com/multiformats/go-multiaddr/net"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/periodic"
)

const (
	defaultPort = 11436
	callEvery   = time.Second
	callTimeout = 3 * time.Second
)

// Caller dials a machine that wants to join but cannot reach this node, because this node is behind a NAT. The machine gets no
// member's rights until it shows a join token.
type Caller struct {
	h  *Host
	at ma.Multiaddr
}

// NewCaller returns a Caller for HOST or HOST:PORT.
func (h *Host) NewCaller(ctx context.Context, address string) (*Caller, error) {
	host, port, err := splitHost(address, defaultPort)
	if err != nil {
		return nil, err
	}

	// IPv4 comes first, because every node listens there by default.
	ips, err := h.deps.Network.LookupNetIP(ctx, "ip4", host)
	if err != nil {
		ips, err = h.deps.Network.LookupNetIP(ctx, "ip", host)
	}
	if err != nil {
		return nil, err
	}

	at, err := manet.FromNetAddr(&net.TCPAddr{IP: ips[0].AsSlice(), Port: int(port)})
	return &Caller{h, at}, err
}

// Addr returns the address for the join token. It has only this node's id, which makes Connect on the other machine wait to be dialed.
func (c *Caller) Addr() string { return "/p2p/" + string(c.h.id) }

// Run keeps a connection with the machine until it is a member, isNeeded returns false, or ctx ends.
func (c *Caller) Run(ctx context.Context, isNeeded func() bool) {
	var p peer.ID
	for ctx.Err() == nil && isNeeded() && !c.h.trusts(p) {
		if c.h.bestConn(p) == nil {
			var err error
			if p, err = c.call(ctx); err != nil {
				c.h.log.Debug("the new node is not responding yet", "at", c.at, "err", err)
			}
		}
		periodic.Sleep(ctx, callEvery)
	}
}

// call connects to whoever is at the address.
func (c *Caller) call(ctx context.Context) (peer.ID, error) {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()

	// libp2p dials only peers whose id is known, so the id is found out first.
	id, err := c.h.probe(ctx, c.at)
	if err != nil {
		return "", err
	}

	if _, err := c.h.Connect(ctx, []string{c.at.String() + "/p2p/" + string(id)}); err != nil {
		return "", err
	}
	return peer.Decode(string(id))
}

// dialPeer returns as soon as there is a connection with a peer, whoever has dialed it. libp2p would go on waiting for addresses behind a
// NAT. With awaitCall, it waits for the peer until ctx ends, even if all addresses have failed.
func (h *Host) dialPeer(ctx context.Context, p peer.ID, awaitCall bool) error {
	if h.bestConn(p) != nil {
		return nil
	}

	// The peer has the address anyRelay only while there is a relay to it. Otherwise libp2p would still be backing off from
	// that address when the first relay appears. A TTL of 0 removes it.
	var ttl time.Duration
	if len(h.nat.relaysTo(p)) > 0 {
		ttl = peerstore.PermanentAddrTTL
	}
	h.p2p.Peerstore().SetAddr(p, anyRelay, ttl)

	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	stopWatching := h.Watch(func(id cluster.NodeID) {
		if string(id) == p.String() {
			cancel()
		}
	})
	defer stopWatching()

	_, err := h.p2p.Network().DialPeer(ctx, p)
	if err != nil && awaitCall {
		<-ctx.Done()
	}
	if h.bestConn(p) != nil {
		return nil
	}
	return err
}
