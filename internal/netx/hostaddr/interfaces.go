package hostaddr

import (
	"cmp"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/ollamamax/ollamamax/internal/netx"
)

// Kind says what a network interface leads to. The kinds are in order of preference.
type Kind int

// The kinds of network interfaces.
const (
	LAN       Kind = iota
	Tunnel         // of a VPN
	Virtual        // a bridge to this machine's containers or virtual machines
	Unplugged      // without a carrier, or without a configured network
)

// Address is an address of one of this machine's network interfaces.
type Address struct {
	netip.Prefix // the address, with the length of its network's prefix
	Interface    string
	Kind         Kind
}

// All returns the addresses at which other machines may reach this one, the best first. Reading them is slow on a
// machine with many containers, so the result may be 3 s old. The caller must not change it.
// Floating addresses (virtual IPs that may move to another machine) are left out.
func All(n netx.Network) []Address {
	if !netx.IsSystem(n) {
		return allOnLAN(n)
	}

	cache.Lock()
	defer cache.Unlock()
	if time.Since(cache.at).Abs() > cacheTTL {
		cache.all = rank(readInterfaces(), defaultSources())
		cache.at = time.Now()
	}
	return cache.all
}

const cacheTTL = 3 * time.Second

// cache holds the last result of All for the operating system's network.
var cache struct {
	sync.Mutex
	all []Address
	at  time.Time
}

// allOnLAN is All for a network that does not describe its interfaces.
func allOnLAN(n netx.Network) (all []Address) {
	for _, prefix := range netx.Prefixes(n) {
		if prefix.Addr().IsGlobalUnicast() {
			all = append(all, Address{Prefix: prefix, Interface: prefix.Masked().String(), Kind: LAN})
		}
	}
	return all
}

// Find returns the interface address that is ip. It returns false for loopback, and for another machine's address.
func Find(n netx.Network, ip netip.Addr) (Address, bool) {
	for _, a := range All(n) {
		if a.Addr() == ip {
			return a, true
		}
	}
	return Address{}, false
}

// Towards returns the interface address from which this machine would send to ip. It returns false for loopback, and if there
// is no route.
func Towards(n netx.Network, ip netip.Addr) (Address, bool) {
	if netx.IsSystem(n) {
		return Find(n, source(ip))
	}

	for _, a := range All(n) {
		if a.Contains(ip) {
			return a, true
		}
	}
	return Address{}, false
}

// Source returns the address from which this machine would send to ip now, or the zero value. Unlike Towards, it uses no cache.
func Source(n netx.Network, ip netip.Addr) netip.Addr {
	if netx.IsSystem(n) {
		return source(ip)
	}
	own, _ := Towards(n, ip)
	return own.Addr()
}

// source returns the address from which the operating system would send to ip, or the zero value if it has no route there.
func source(ip netip.Addr) netip.Addr {
	// Dialing UDP sends nothing. It only looks up the route.
	const discardPort = 9
	remote := net.UDPAddrFromAddrPort(netip.AddrPortFrom(ip, discardPort))
	conn, err := net.DialUDP("udp", nil, remote)
	if err != nil {
		return netip.Addr{}
	}
	defer conn.Close()

	local := conn.LocalAddr().(*net.UDPAddr)
	return local.AddrPort().Addr().Unmap()
}

// InVPNRange reports whether an address is in a range that Tailscale and similar VPNs use.
func InVPNRange(ip netip.Addr) bool { return sharedRange.Contains(ip) || tailscaleRange.Contains(ip) }

var (
	sharedRange    = netip.MustParsePrefix("100.64.0.0/10") // RFC 6598
	tailscaleRange = netip.MustParsePrefix("fd7a:115c:a1e0::/48")
)

// defaultSources returns this machine's addresses on its default routes.
func defaultSources() []netip.Addr {
	// These addresses are reserved for documentation, so only a default route leads to them.
	return []netip.Addr{source(netip.MustParseAddr("192.0.2.1")), source(netip.MustParseAddr("2001:db8::1"))}
}

// nic is a network interface with its addresses.
type nic struct {
	net.Interface
	addrs []netip.Prefix
}

// readInterfaces returns the operating system's interfaces, or none after an error.
func readInterfaces() (nics []nic) {
	interfaces, _ := net.Interfaces()
	for _, i := range interfaces {
		n := nic{Interface: i}
		// An error means that the interface has just disappeared.
		addrs, _ := i.Addrs()
		for _, a := range addrs {
			if prefix, err := netip.ParsePrefix(a.String()); err == nil {
				n.addrs = append(n.addrs, prefix)
			}
		}
		nics = append(nics, n)
	}
	return nics
}

// rank orders the usable addresses by kind, and puts IPv4 before IPv6. A default route only decides among equals,
// because it may be missing or lead into a VPN.
func rank(nics []nic, defaults []netip.Addr) (all []Address) {
	isDefault := func(p netip.Prefix) bool { return slices.Contains(defaults, p.Addr()) }
	hasDefaultRoute := map[string]bool{}
	for _, n := range nics {
		hasDefaultRoute[n.Name] = slices.ContainsFunc(n.addrs, isDefault)
		for _, prefix := range n.addrs {
			ip := prefix.Addr()
			usable := ip.IsGlobalUnicast() || (ip.Is4() && ip.IsLinkLocalUnicast())
			if usable && n.Flags&net.FlagUp != 0 && !n.isFloating(prefix) {
				all = append(all, Address{Prefix: prefix, Interface: n.Name, Kind: n.kind(ip, hasDefaultRoute[n.Name])})
			}
		}
	}

	slices.SortStableFunc(all, func(a, b Address) int {
		return cmp.Or(
			cmp.Compare(a.Kind, b.Kind),
			trueFirst(a.Addr().Is4(), b.Addr().Is4()),
			trueFirst(hasDefaultRoute[a.Interface], hasDefaultRoute[b.Interface]),
			trueFirst(a.Addr().Is4() && isDefault(a.Prefix), b.Addr().Is4() && isDefault(b.Prefix)),
			// Private addresses are better, because public IPv6 addresses change often.
			trueFirst(a.Addr().IsPrivate(), b.Addr().IsPrivate()),
		)
	})
	return all
}

// trueFirst is a comparison that sorts true before false.
func trueFirst(a, b bool) int {
	switch {
	case a == b:
		return 0
	case a:
		return -1
	}
	return 1
}

// These are the beginnings of interface names, in lower case.
var (
	tunnelNames  = []string{"tun", "tap", "utun", "wg", "zt", "zerotier", "tailscale", "nebula", "vpn", "openvpn"}
	virtualNames = []string{
		"docker", "br-", "bridge", "veth", "virbr", "vmnet", "vmware", "vboxnet", "virtualbox",
		"lxcbr", "lxdbr", "incusbr", "podman", "cni", "flannel", "cali", "cilium", "kube-",
	}
)

// kind returns the kind of one of the interface's addresses. A bridge that has a default route leads to the LAN.
func (n nic) kind(ip netip.Addr, hasDefaultRoute bool) Kind {
	noCarrier := n.Flags&net.FlagRunning == 0 && !hasDefaultRoute
	if ip.IsLinkLocalUnicast() || noCarrier {
		return Unplugged
	}

	isTunnelDevice := n.Flags&net.FlagPointToPoint != 0 || len(n.HardwareAddr) == 0
	if isTunnelDevice || n.hasNamePrefix(tunnelNames) || InVPNRange(ip) {
		return Tunnel
	}

	if n.hasNamePrefix(virtualNames) && !hasDefaultRoute {
		return Virtual
	}
	return LAN
}

func (n nic) hasNamePrefix(beginnings []string) bool {
	name := strings.ToLower(n.Name)
	return slices.ContainsFunc(beginnings, func(b string) bool { return strings.HasPrefix(name, b) })
}
