package hostaddr

import (
	"net/netip"
	"slices"
	"testing"
)

func TestOnlyAFloatingAddressIsLeftOut(t *testing.T) {
	lan := ethernet("eth0", "10.0.0.2/24")
	for name, tc := range map[string]struct {
		nics     []nic
		ip       string
		floating bool
	}{
		"held here":                 {[]nic{ethernet("eth0", "10.0.0.2/24", "10.0.0.50/32")}, "10.0.0.50", true},
		"older than the DHCP lease": {[]nic{ethernet("eth0", "10.0.0.50/32", "10.0.0.2/24")}, "10.0.0.50", true},
		"moved away":                {[]nic{lan}, "10.0.0.50", true},
		"a second address":          {[]nic{ethernet("eth0", "10.0.0.2/24", "10.0.0.50/24")}, "10.0.0.50", false},
		"a cloud server":            {[]nic{ethernet("eth0", "10.0.0.2/24", "203.0.113.5/32")}, "203.0.113.5", false},
		"a VPN in the LAN's range":  {[]nic{lan, ethernet("wg0", "10.0.0.50/32")}, "10.0.0.50", false},
		"DHCPv6":                    {[]nic{ethernet("eth0", "fd00::1/64", "fd00::50/128")}, "fd00::50", false},
	} {
		own, ip := rank(tc.nics, nil), netip.MustParseAddr(tc.ip)
		listed := slices.ContainsFunc(own, func(a Address) bool { return a.Addr() == ip })
		if listed == tc.floating || IsNeighbour(own, ip) != tc.floating {
			t.Errorf("%s: listed: %v, a neighbour's: %v", name, listed, IsNeighbour(own, ip))
		}
	}
}
