package cluster

import (
	"net/netip"
	"slices"
	"strings"
)

// Scheme returns the scheme of an API's URLs.
func Scheme(tls bool) string {
	if tls {
		return "https://"
	}
	return "http://"
}

// APIs returns the addresses of the members' APIs that the network reaches, HOST:PORT.
func (v *View) APIs() (all []string) {
	for _, node := range v.Nodes {
		if addr, ok := node.OnNetwork(); ok {
			all = append(all, addr.String())
		}
	}
	return all
}

// LivingURLs returns the URLs of the living members' APIs that the network reaches. The first is the one to bookmark: this node's, unless
// another one in its subnet is more likely to stay on.
func (v *View) LivingURLs() (urls []string) {
	var nodes []*Node
	for _, node := range v.Nodes {
		if _, isExposed := node.OnNetwork(); !isExposed || node.Condition == Dead {
			continue
		}
		at := len(nodes)
		if node.ID == v.Self {
			at = 0
		}
		nodes = slices.Insert(nodes, at, node)
	}

	for i, node := range nodes {
		if node.steadiness() > nodes[0].steadiness() && node.sharesSubnet(nodes[0]) {
			nodes[0], nodes[i] = nodes[i], nodes[0]
		}
	}

	for _, node := range nodes {
		addr, _ := node.OnNetwork()
		urls = append(urls, Scheme(node.APITLS)+addr.String())
	}
	return urls
}

// steadiness is higher for a node that is more likely to be on.
func (n *Node) steadiness() int {
	switch {
	case n.Intermittent || n.Condition != Alive:
		return -1
	case n.StaysOn:
		return 1
	}
	return 0
}

// sharesSubnet reports whether two exposed nodes are in one IPv4 /24. Whoever reaches one of them then probably reaches the other.
func (n *Node) sharesSubnet(other *Node) bool {
	a, _ := n.OnNetwork()
	b, _ := other.OnNetwork()
	return a.Addr().Is4() && netip.PrefixFrom(a.Addr(), 24).Contains(b.Addr())
}

// ServingAddrs returns the addresses at which clients reach the cluster on this node's port.
func (v *View) ServingAddrs() (all []netip.Addr) {
	own, ok := v.SelfNode().OnNetwork()
	if !ok {
		return nil
	}
	for _, node := range v.Nodes {
		serves := node.Condition != Dead && node.State == Active
		if addr, ok := node.OnNetwork(); ok && serves && addr.Port() == own.Port() {
			all = append(all, addr.Addr().Unmap())
		}
	}
	return all
}

// HasAddr reports whether an address is that of a member, as far as this node knows.
func (v *View) HasAddr(addr netip.Addr) bool {
	inMultiaddr := "/" + addr.String() + "/"
	return slices.ContainsFunc(v.Nodes, func(node *Node) bool {
		api, _ := node.OnNetwork()
		return api.Addr().Unmap() == addr || slices.ContainsFunc(node.P2PAddrs, func(a string) bool {
			return strings.Contains(a, inMultiaddr)
		})
	})
}

// HasAddr reports whether a member has joined from an address, or has moved there. The State knows that before the member's own report
// arrives.
func (s *State) HasAddr(addr netip.Addr) bool {
	inMultiaddr := "/" + addr.String() + "/"
	for _, m := range s.Members {
		if slices.ContainsFunc(m.Addrs, func(a string) bool { return strings.Contains(a, inMultiaddr) }) {
			return true
		}
	}
	return false
}
