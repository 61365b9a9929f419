package registry

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"os"
	"slices"

	"github.com/ollamamax/ollamamax/internal/netx"
	"github.com/ollamamax/ollamamax/internal/netx/hostaddr"
)

// An engine in a container or on another machine cannot reach the registry on loopback. This file finds further addresses at which the
// registry can listen for such an engine, and decides who may connect there. Such an address is called an entrance.

// UsualPort is the port of an entrance for containers. It is fixed, so that a firewall's rule can name it.
const UsualPort = 11437

// maxBridges limits the entrances that are tried. Docker makes at most 31 networks by default.
const maxBridges = 32

var (
	loopback = []netip.Prefix{netip.MustParsePrefix("127.0.0.0/8")}
	// hostNames are what a container calls the machine on which it runs.
	hostNames = []string{"host.docker.internal", "host.containers.internal"}
)

// Entrance is an address at which the registry can listen for its engine.
type Entrance struct {
	Addr    netip.AddrPort
	AnyPort bool           // another port will do if this one is taken
	Device  string         // if it is set, only packets that arrive on this interface are accepted
	From    []netip.Prefix // connections from other addresses are closed at once
	Names   []string       // host names by which a container may reach Addr
}

// Surroundings describes how an engine that does not share this process's loopback may reach the registry.
type Surroundings struct {
	Local     bool       // the engine runs on this machine
	Own       netip.Addr // this machine's address that an operator could configure for the registry; may be invalid
	Entrances []Entrance // the entrances to try
}

// network is what this process sees of its machine's network.
type network struct {
	links       []link
	inContainer bool // this process runs in a container
}

// link is an IPv4 address of an interface that is up.
type link struct {
	name string
	addr netip.Prefix
	kind linkKind
}

type linkKind int

const (
	otherLink   linkKind = iota
	vethLink             // one end of a veth pair, which connects a container
	innerBridge          // a bridge whose ports are all veth devices
	outerBridge          // a bridge with another port, which may lead to the LAN
)

// Survey inspects the machine's network. It sends nothing except a DNS query for the engine's host name. configured is the address that the
// operator chose for the registry; it may be invalid.
func Survey(ctx context.Context, on netx.Network, engineHost string, configured netip.AddrPort) (Surroundings, error) {
	engine, err := on.LookupNetIP(ctx, "ip", engineHost)
	if err != nil {
		return Surroundings{}, fmt.Errorf("find the engine's address: %w", err)
	}
	for i := range engine {
		engine[i] = engine[i].Unmap()
	}

	here, err := readNetwork(on)
	if err != nil {
		return Surroundings{}, fmt.Errorf("list network interfaces: %w", err)
	}
	return here.surroundings(engine, configured), nil
}

// HasContainers reports whether a container of this machine is connected to a bridge.
func HasContainers(on netx.Network) bool {
	here, err := readNetwork(on)
	return err == nil && slices.ContainsFunc(here.links, link.leadsToContainers)
}

// readNetwork lists the IPv4 addresses other than loopback. Only the operating system's network has interfaces with names and kinds.
func readNetwork(on netx.Network) (n network, err error) {
	if netx.IsSystem(on) {
		return readSystemNetwork()
	}

	for _, p := range netx.Prefixes(on) {
		if p.Addr().Is4() && !p.Addr().IsLoopback() {
			n.links = append(n.links, link{addr: p})
		}
	}
	return n, nil
}

func readSystemNetwork() (n network, err error) {
	interfaces, err := net.Interfaces()
	if err != nil {
		return n, err
	}
	kinds, err := linkKinds()
	if err != nil {
		return n, err
	}

	for _, i := range interfaces {
		if i.Flags&net.FlagRunning == 0 || i.Flags&net.FlagLoopback != 0 {
			continue
		}

		// Addrs fails if the interface has just been removed, which leaves nothing to list.
		addrs, _ := i.Addrs()
		for _, a := range addrs {
			if p, err := netip.ParsePrefix(a.String()); err == nil && p.Addr().Is4() {
				n.links = append(n.links, link{name: i.Name, addr: p, kind: kinds[i.Index]})
			}
		}
	}

	n.inContainer = slices.ContainsFunc([]string{"/.dockerenv", "/run/.containerenv"}, func(marker string) bool {
		_, err := os.Stat(marker)
		return err == nil
	})
	return n, nil
}

func (l link) leadsToContainers() bool {
	return hostaddr.IsContainerBridge(l.name) && l.kind != outerBridge
}

// isInner reports whether the link ends inside this machine, as far as that can be seen.
func (l link) isInner() bool {
	return l.leadsToContainers() || l.kind == innerBridge || hostaddr.IsWSL(l.name)
}

// entrance returns an entrance on this link that accepts connections from the given addresses.
func (l link) entrance(from ...netip.Prefix) Entrance {
	return Entrance{Addr: netip.AddrPortFrom(l.addr.Addr(), UsualPort), AnyPort: true, Device: l.name, From: from}
}

// surroundings decides where to listen for an engine with these addresses. Only the configured address may face the LAN.
func (n network) surroundings(engine []netip.Addr, configured netip.AddrPort) (s Surroundings) {
	// Collect the addresses of this machine and of its containers.
	localAddrs := slices.Clone(loopback)
	bridges := []Entrance{}
	for _, l := range n.links {
		localAddrs = append(localAddrs, hostPrefix(l.addr.Addr()))
		if l.leadsToContainers() && len(bridges) < maxBridges {
			localAddrs = append(localAddrs, l.addr)
			bridges = append(bridges, l.entrance(l.addr))
		}
	}

	isLocal := func(a netip.Addr) bool { return a.IsLoopback() || a.IsUnspecified() || contains(localAddrs, a) }
	s.Local = slices.ContainsFunc(engine, isLocal)
	engineLink, sameSubnet := n.linkTo(engine)
	s.Own = engineLink.addr.Addr()

	var onlyEngine []netip.Prefix
	for _, a := range engine {
		onlyEngine = append(onlyEngine, hostPrefix(a))
	}

	isConfigured := configured.IsValid() && !configured.Addr().IsLoopback()
	switch {
	case isConfigured && s.Local:
		// All local addresses may connect, because a rootless container connects from an address of its host.
		if l, ok := n.linkTo([]netip.Addr{configured.Addr()}); ok && l.isInner() {
			localAddrs = append(localAddrs, l.addr)
		}
		s.Entrances = []Entrance{{Addr: configured, From: localAddrs, Names: hostNames}}
	case isConfigured:
		s.Entrances = []Entrance{{Addr: configured, From: onlyEngine}}
	case s.Local:
		// On a Mac and on Windows, hostNames lead from a container to the host's 127.0.0.1.
		addr := netip.AddrPortFrom(netip.AddrFrom4([4]byte{127, 0, 0, 1}), UsualPort)
		s.Entrances = append(bridges, Entrance{Addr: addr, AnyPort: true, From: loopback, Names: hostNames})
	case n.inContainer && sameSubnet && engineLink.kind == vethLink:
		// This process and the engine run in two containers of one network.
		s.Local = true
		s.Entrances = []Entrance{engineLink.entrance(onlyEngine...)}
	}
	return s
}

// linkTo returns the link whose network has one of the addresses. If there is none, it returns false and the first link
// that leaves the machine.
func (n network) linkTo(addrs []netip.Addr) (_ link, sameSubnet bool) {
	for _, l := range n.links {
		if slices.ContainsFunc(addrs, l.addr.Contains) {
			return l, true
		}
	}

	for _, l := range n.links {
		if !l.isInner() {
			return l, false
		}
	}
	return link{}, false
}

// hostPrefix returns the prefix that contains only addr.
func hostPrefix(addr netip.Addr) netip.Prefix { return netip.PrefixFrom(addr, addr.BitLen()) }
