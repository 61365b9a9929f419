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

// APIs returns each HOST:PORT at which other machines may reach the node's API, beginning with APIAddr.
func (n *Node) APIs() []string {
	first, isExposed := n.OnNetwork()
	if !isExposed {
		return nil
	}

	all := []string{first.String()}
	for _, text := range n.VPNAddrs[:min(len(n.VPNAddrs), maxVPNAddrs)] {
		if addr, err := netip.ParseAddrPort(text); err == nil && addr.Addr().IsGlobalUnicast() {
			all = append(all, addr.String())
		}
	}
	return all
}

// maxVPNAddrs bounds how many of a node's VPN addresses clients try.
const maxVPNAddrs = 4

// APIs returns each HOST:PORT of the members' APIs that are exposed on the network.
func (v *View) APIs() (all []string) {
	for _, node := range v.Nodes {
		all = append(all, node.APIs()...)
	}
	return all
}

// LivingURLs returns the URLs of the living members' APIs that are exposed on the network. The first is the one to bookmark: this node's,
// unless another one in its subnet is more likely to stay on.
func (v *View) LivingURLs() (urls []string) {
	var nodes []*Node
	for _, node := range v.Nodes {
		if _, isExposed := node.OnNetwork(); !isExposed || node.Condition == Dead {
			continue
		}
		if node.ID == v.Self {
			nodes = slices.Insert(nodes, 0, node)
		} else {
			nodes = append(nodes, node)
		}
	}

	// A steadier node in the same subnet takes the first place.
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

// ServingAddrs returns the IP addresses of the active nodes whose API is exposed on the same port as this node's.
func (v *View) ServingAddrs() (all []netip.Addr) {
	own, ok := v.SelfNode().OnNetwork()
	if !ok {
		return nil
	}

	for _, node := range v.Nodes {
		serves := node.Condition != Dead && node.State == Active && node.Left == ""
		addr, isExposed := node.OnNetwork()
		if isExposed && serves && addr.Port() == own.Port() {
			all = append(all, addr.Addr().Unmap())
		}
	}
	return all
}

// HasAddr reports whether an address is that of a member, as far as this node knows.
func (v *View) HasAddr(addr netip.Addr) bool {
	inMultiaddr := "/" + addr.String() + "/"
	hasAddr := func(multiaddr string) bool { return strings.Contains(multiaddr, inMultiaddr) }

	return slices.ContainsFunc(v.Nodes, func(node *Node) bool {
		api, _ := node.OnNetwork()
		return api.Addr().Unmap() == addr || slices.ContainsFunc(node.P2PAddrs, hasAddr)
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
