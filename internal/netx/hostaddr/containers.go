package hostaddr

import (
	"net/netip"
	"regexp"
	"slices"
	"strings"
)

// containerBridge matches the names that Docker, Podman and nerdctl give to their bridges. A LAN's bridge may be called br0 or br-lan.
var containerBridge = regexp.MustCompile(`^(docker\d+|(docker|br)-[0-9a-f]{8,12}|(cni-)?podman\d+|nerdctl\d+)$`)

// IsContainerBridge reports whether an interface has a name that Docker, Podman or nerdctl gives to its bridges.
func IsContainerBridge(name string) bool { return containerBridge.MatchString(name) }

// IsWSL reports whether an interface of Windows leads to its Linux subsystem.
func IsWSL(name string) bool { return strings.HasPrefix(name, "vEthernet (WSL") }

// IsOfThisMachine reports whether an address is this machine's own, or that of one of its containers. own is the result of All.
func IsOfThisMachine(own []Address, ip netip.Addr) bool {
	ip = ip.Unmap().WithZone("")
	return ip.IsLoopback() || slices.ContainsFunc(own, func(a Address) bool {
		// A container's bridge that somebody has connected to the LAN has other devices too.
		leadsToContainers := a.Kind != LAN && (IsContainerBridge(a.Interface) || IsWSL(a.Interface))

		// Every link has the same link-local network.
		isOnLink := a.Contains(ip) && !ip.IsLinkLocalUnicast()
		return a.Addr() == ip || (leadsToContainers && isOnLink)
	})
}
