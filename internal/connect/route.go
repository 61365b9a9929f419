package connect

import (
	"context"
	"net/http/httptrace"
	"net/netip"

	"github.com/ollamamax/ollamamax/internal/netx/hostaddr"
)

// route is the pair of addresses over which a probe has reached a node. What the probe has shown holds only for that route: once a
// laptop is in another network, the node's address may belong to a stranger.
type route struct{ from, to netip.Addr }

// recordRoute returns a context whose request stores its route in r.
func (c *Connection) recordRoute(ctx context.Context, r *route) context.Context {
	return httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{GotConn: func(info httptrace.GotConnInfo) {
		// The address of a TCP connection always parses.
		remote, _ := netip.ParseAddrPort(info.Conn.RemoteAddr().String())
		*r = c.routeTo(remote.Addr())
	}})
}

func (c *Connection) routeTo(ip netip.Addr) route {
	return route{from: hostaddr.Source(c.cfg.Network, ip), to: ip}
}

// dropEntryIfMoved makes the next request look for an entry node, if this machine no longer has the route to the present one.
func (c *Connection) dropEntryIfMoved() {
	c.mu.Lock()
	url := c.entry.url
	probed := c.route
	c.mu.Unlock()

	if url != "" && c.routeTo(probed.to) != probed {
		c.dropEntry(url)
		c.transport.CloseIdleConnections()
	}
}
