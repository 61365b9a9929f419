package cluster

import (
	"net"
	"net/netip"
	"slices"
	"strings"
)

// dockerRange has the addresses that Docker gives its bridges by default.
var dockerRange = netip.MustParsePrefix("172.16.0.0/12")

// HostOf returns the first network address in multiaddrs such as /ip4/192.0.2.1/tcp/11436, or "". A node lists its best address first.
// IPv4 is preferred even so, unless it may belong to a Docker bridge. A DNS name is taken last.
func HostOf(multiaddrs []string) string {
	var found []netip.Addr
	name := ""
	for _, text := range multiaddrs {
		if parts := strings.Split(text, "/"); len(parts) > 2 {
			if addr, err := netip.ParseAddr(parts[2]); err == nil && !addr.IsLoopback() && !addr.IsUnspecified() {
				found = append(found, addr)
			} else if name == "" && strings.HasPrefix(parts[1], "dns") {
				name = parts[2]
			}
		}
	}
	if len(found) == 0 {
		return name
	}
	if i := slices.IndexFunc(found, netip.Addr.Is4); i >= 0 && !dockerRange.Contains(found[i]) {
		return found[i].String()
	}
	return found[0].String()
}

// PortOf returns the first port of multiaddrs such as /ip4/192.0.2.1/tcp/11436/p2p/ID.
func PortOf(multiaddrs []string) string {
	for _, addr := range multiaddrs {
		if parts := strings.Split(addr, "/"); len(parts) > 4 {
			return parts[4]
		}
	}
	return "11436"
}

// OnlyLocal reports whether no other machine can use the addresses. Such addresses never replace better ones.
func OnlyLocal(multiaddrs []string) bool {
	return !slices.ContainsFunc(multiaddrs, func(a string) bool {
		return !strings.HasPrefix(a, "/ip4/127.") && !strings.HasPrefix(a, "/ip6/::1/")
	})
}

// ReachableAt returns the hosts and ports of multiaddrs such as /ip4/192.0.2.1/tcp/11436/p2p/ID, each once.
func ReachableAt(addrs []string) (all []string) {
	for _, addr := range addrs {
		if parts := strings.Split(addr, "/"); len(parts) > 4 {
			all = append(all, net.JoinHostPort(parts[2], parts[4]))
		}
	}
	slices.Sort(all)
	return slices.Compact(all)
}
