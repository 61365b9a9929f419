package survey

import (
	"context"
	"errors"
	"net"
	"slices"
	"strings"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
)

// outward leaves out addresses that lead back to this machine, unless all nodes run on this machine.
func (s *Survey) outward(multiaddrs []string) []string {
	if cluster.OnlyLocal(s.deps.Addrs()) {
		return multiaddrs
	}
	return slices.DeleteFunc(slices.Clone(multiaddrs), func(a string) bool { return cluster.OnlyLocal([]string{a}) })
}

// try connects to the TCP addresses among multiaddrs, all at the same time, and notes how the first one answered.
func try(ctx context.Context, multiaddrs []string, link *api.Link) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	type result struct {
		conn net.Conn
		err  error
	}
	addrs := cluster.ReachableAt(slices.DeleteFunc(slices.Clone(multiaddrs), func(a string) bool { return !strings.Contains(a, "/tcp/") }))
	results := make(chan result, len(addrs))
	for _, addr := range addrs {
		go func() {
			conn, err := new(net.Dialer).DialContext(ctx, "tcp", addr)
			results <- result{conn, err}
		}()
	}
	err, reached := errors.New("the node has announced no TCP address that this node can use"), false
	for range addrs {
		r := <-results
		if r.err != nil {
			err = r.err
			continue
		}
		defer r.conn.Close()
		if !reached {
			reached, link.VPN = true, tunnel(r.conn.LocalAddr())
			cancel()
		}
	}
	if !reached {
		link.Error = err.Error()
	}
}

// tunnel returns the name of the VPN interface that has this address, or "".
func tunnel(addr net.Addr) string {
	host, _, err := net.SplitHostPort(addr.String())
	if err != nil {
		return ""
	}
	interfaces, err := net.Interfaces()
	if err != nil {
		return ""
	}
	for _, i := range interfaces {
		addrs, err := i.Addrs()
		if err != nil || !slices.ContainsFunc(addrs, func(a net.Addr) bool { return strings.HasPrefix(a.String(), host+"/") }) {
			continue
		}
		if i.Flags&net.FlagPointToPoint != 0 || strings.HasPrefix(i.Name, "wg") || strings.HasPrefix(i.Name, "zt") {
			return i.Name
		}
	}
	return ""
}

// TakesConnections reports whether the system of another machine still takes a TCP connection at its port for other nodes.
func (s *Survey) TakesConnections(ctx context.Context, node *cluster.Node) bool {
	ctx, cancel := context.WithTimeout(ctx, tryTimeout)
	defer cancel()
	var link api.Link
	try(ctx, s.outward(node.P2PAddrs), &link)
	return link.Error == ""
}
