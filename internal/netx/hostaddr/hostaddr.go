// Package hostaddr finds the addresses at which programs reach this machine.
package hostaddr

import (
	"cmp"
	"net"
	"net/netip"
	"net/url"
	"os"
	"strings"

	"github.com/ollamamax/ollamamax/internal/netx"
)

// Local returns where programs on this machine reach a listener, HOST:PORT.
func Local(listen string) string {
	// An empty host, as in ":11435", also means all addresses.
	if host, port, all := onAllAddresses(listen); all || (host == "" && port != "") {
		return net.JoinHostPort("127.0.0.1", port)
	}
	return listen
}

// OnNetwork returns where other machines reach a listener, HOST:PORT, if they can at all.
func OnNetwork(n netx.Network, listen string) string {
	if host, port, all := onAllAddresses(listen); all {
		return net.JoinHostPort(cmp.Or(Own(n), host), port)
	}
	return listen
}

// InVPNs returns where the machines of VPNs reach a listener, as HOST:PORT, apart from the address of OnNetwork. own comes from All.
func InVPNs(own []Address, listen string) (addrs []string) {
	_, port, all := onAllAddresses(listen)
	if !all || len(own) == 0 {
		return nil
	}

	for _, a := range own[1:] {
		// A tunnel with a public address leads to the internet, over which no client should send its key unasked.
		// IPv6 is left out because the web UI's Content-Security-Policy cannot name it.
		ip := a.Addr()
		isPrivate := ip.IsPrivate() || InVPNRange(ip)
		if a.Kind == Tunnel && isPrivate && ip.Is4() {
			addrs = append(addrs, net.JoinHostPort(ip.String(), port))
		}
	}
	return addrs
}

// onAllAddresses splits a listener's HOST:PORT, and reports whether the host is a wildcard such as 0.0.0.0.
func onAllAddresses(listen string) (host, port string, all bool) {
	// After an error the host is empty, which ParseAddr refuses.
	host, port, _ = net.SplitHostPort(listen)
	ip, err := netip.ParseAddr(host)
	return host, port, err == nil && ip.IsUnspecified()
}

// Own returns the best address at which other machines reach this one, or "" if it has none.
func Own(n netx.Network) string {
	if all := All(n); len(all) > 0 {
		return all[0].Addr().String()
	}
	return ""
}

// IsOther reports whether a URL names another host. It asks no name server, so an alias of this machine counts as another host.
func IsOther(n netx.Network, rawURL string) bool {
	u, err := url.Parse(rawURL)
	if err != nil || u.Hostname() == "" {
		return false
	}

	ip, err := netip.ParseAddr(u.Hostname())
	if err != nil || ip.Zone() != "" {
		return !isOwnName(u.Hostname())
	}

	ip = ip.Unmap()
	return !netx.HasAddr(n, ip) && !ip.IsLoopback() && !ip.IsUnspecified()
}

// isOwnName reports whether the first label of a host name is "localhost" or that of this machine's name.
func isOwnName(name string) bool {
	// After an error the machine's name is empty, and only localhost counts.
	own, _ := os.Hostname()
	ownLabel, _, _ := strings.Cut(own, ".")
	label, _, _ := strings.Cut(name, ".")
	return strings.EqualFold(label, "localhost") || strings.EqualFold(label, ownLabel)
}
