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

// LivingURLs returns the URLs of the living members' APIs that the network reaches, this node's first.
func (v *View) LivingURLs() (urls []string) {
	for _, node := range v.Nodes {
		addr, ok := node.OnNetwork()
		if !ok || node.Condition == Dead {
			continue
		}
		at := len(urls)
		if node.ID == v.Self {
			at = 0
		}
		urls = slices.Insert(urls, at, Scheme(node.APITLS)+addr.String())
	}
	return urls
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
