package registry

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"os"
	"regexp"
	"slices"
	"strings"

	"github.com/ollamamax/ollamamax/internal/netx"
)

// UsualPort is the port of an entrance for containers. It is fixed, so that a firewall's rule can name it.
const UsualPort = 11437

// maxBridges limits the entrances that are tried. Docker makes at most 31 networks by default.
const maxBridges = 32

var (
	loopback = []netip.Prefix{netip.MustParsePrefix("127.0.0.0/8")}
	// hostNames are what a container calls the machine on which it runs.
	hostNames = []string{"host.docker.internal", "host.containers.internal"}
	// containerBridge matches the names that Docker, Podman and nerdctl give to their bridges. A LAN's bridge may be called br0 or br-lan.
	containerBridge = regexp.MustCompile(`^(docker\d+|(docker|br)-[0-9a-f]{8,12}|(cni-)?podman\d+|nerdctl\d+)$`)
)

// Entrance is an address at which the registry can listen for its engine.
type Entrance struct {
	Addr    netip.AddrPort
	AnyPort bool           // another port will do if this one is taken
	Device  string         // only packets that arrive on this interface count; "": any
	From    []netip.Prefix // connections from other addresses are closed at once
	Names   []string       // host names by which a container may reach Addr
}

// Surroundings is where an engine may be that does not share this process's loopback.
type Surroundings struct {
	Local     bool       // the engine runs on this machine
	Own       netip.Addr // the address that an operator could give to the registry; may be invalid
	Entrances []Entrance // worth a try
}

// network is what this process sees of its machine's network.
type network struct {
	links     []link
	contained bool // this process runs in a container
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
	vethLink             // one end of a virtual cable
	innerBridge          // a bridge whose ports are all virtual cables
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
	return here.around(engine, configured), nil
}

// HasContainers reports whether a container of this machine is connected to a bridge.
func HasContainers(on netx.Network) bool {
	here, err := readNetwork(on)
	return err == nil && slices.ContainsFunc(here.links, link.leadsToContainers)
}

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
		addrs, _ := i.Addrs() // the interface has just gone
		for _, a := range addrs {
			if p, err := netip.ParsePrefix(a.String()); err == nil && p.Addr().Is4() {
				n.links = append(n.links, link{i.Name, p, kinds[i.Index]})
			}
		}
	}
	n.contained = slices.ContainsFunc([]string{"/.dockerenv", "/run/.containerenv"}, func(marker string) bool {
		_, err := os.Stat(marker)
		return err == nil
	})
	return n, nil
}

func (l link) leadsToContainers() bool {
	return containerBridge.MatchString(l.name) && l.kind != outerBridge
}

// isInner reports whether the link ends inside this machine, as far as that can be seen.
func (l link) isInner() bool {
	return l.leadsToContainers() || l.kind == innerBridge || strings.HasPrefix(l.name, "vEthernet (WSL")
}

func (l link) entrance(from ...netip.Prefix) Entrance {
	return Entrance{Addr: netip.AddrPortFrom(l.addr.Addr(), UsualPort), AnyPort: true, Device: l.name, From: from}
}

// around decides where to listen for an engine with these addresses. Only the operator's address may face the LAN.
func (n network) around(engine []netip.Addr, configured netip.AddrPort) (s Surroundings) {
	inside, bridges := slices.Clone(loopback), []Entrance{}
	for _, l := range n.links {
		inside = append(inside, alone(l.addr.Addr()))
		if l.leadsToContainers() && len(bridges) < maxBridges {
			inside, bridges = append(inside, l.addr), append(bridges, l.entrance(l.addr))
		}
	}
	s.Local = slices.ContainsFunc(engine, func(a netip.Addr) bool { return a.IsLoopback() || a.IsUnspecified() || contains(inside, a) })
	towards, direct := n.linkTo(engine)
	s.Own = towards.addr.Addr()
	var onlyEngine []netip.Prefix
	for _, a := range engine {
		onlyEngine = append(onlyEngine, alone(a))
	}

	switch chosen := configured.IsValid() && !configured.Addr().IsLoopback(); {
	case chosen && s.Local: // a container without root connects from an address of its host
		if l, ok := n.linkTo([]netip.Addr{configured.Addr()}); ok && l.isInner() {
			inside = append(inside, l.addr)
		}
		s.Entrances = []Entrance{{Addr: configured, From: inside, Names: hostNames}}
	case chosen:
		s.Entrances = []Entrance{{Addr: configured, From: onlyEngine}}
	case s.Local: // on a Mac and on Windows, the names lead to the host's 127.0.0.1
		addr := netip.AddrPortFrom(netip.AddrFrom4([4]byte{127, 0, 0, 1}), UsualPort)
		s.Entrances = append(bridges, Entrance{Addr: addr, AnyPort: true, From: loopback, Names: hostNames})
	case n.contained && direct && towards.kind == vethLink: // two containers of one network
		s.Local, s.Entrances = true, []Entrance{towards.entrance(onlyEngine...)}
	}
	return s
}

// linkTo returns the link whose network has one of the addresses. If there is none, it returns false and the first link
// that leaves the machine.
func (n network) linkTo(addrs []netip.Addr) (l link, direct bool) {
	if i := slices.IndexFunc(n.links, func(l link) bool { return slices.ContainsFunc(addrs, l.addr.Contains) }); i >= 0 {
		return n.links[i], true
	}
	if i := slices.IndexFunc(n.links, func(l link) bool { return !l.isInner() }); i >= 0 {
		return n.links[i], false
	}
	return link{}, false
}

func alone(addr netip.Addr) netip.Prefix { return netip.PrefixFrom(addr, addr.BitLen()) }
