package hostaddr

import (
	"net"
	"net/netip"
	"testing"
)

func ethernet(name string, addrs ...string) nic {
	n := nic{Name: name, Flags: net.FlagUp | net.FlagRunning, HardwareAddr: make([]byte, 6)}
	for _, a := range addrs {
		n.addrs = append(n.addrs, netip.MustParsePrefix(a))
	}
	return n
}

func TestTheBestAddressDoesNotFollowTheDefaultRoute(t *testing.T) {
	lan, docker := ethernet("eth0", "fe80::1/64", "192.168.1.11/24"), ethernet("docker0", "172.17.0.1/16")
	tunnel := ethernet("mullvad", "10.64.0.2/32")
	tunnel.HardwareAddr = nil
	unplugged := ethernet("eth1", "10.0.0.2/24")
	unplugged.Flags = net.FlagUp
	for name, tc := range map[string]struct {
		nics         []nic
		routed, want string
	}{
		"a VPN has the default route":   {[]nic{tunnel, lan}, "10.64.0.2", "192.168.1.11"},
		"a Tailscale exit node":         {[]nic{ethernet("x", "100.101.0.1/32"), lan}, "100.101.0.1", "192.168.1.11"},
		"no default route":              {[]nic{docker, unplugged, tunnel, lan}, "", "192.168.1.11"},
		"only a VPN":                    {[]nic{docker, tunnel}, "", "10.64.0.2"},
		"two LANs":                      {[]nic{ethernet("eth1", "10.0.0.2/24"), lan}, "192.168.1.11", "192.168.1.11"},
		"a server with a public IP":     {[]nic{lan, ethernet("ens3", "203.0.113.5/24")}, "203.0.113.5", "203.0.113.5"},
		"a bridge to the LAN":           {[]nic{tunnel, ethernet("br-lan", "10.0.0.2/24")}, "10.0.0.2", "10.0.0.2"},
		"WSL's switch":                  {[]nic{ethernet("vEthernet (WSL)", "172.20.0.1/20"), lan}, "", "192.168.1.11"},
		"both families":                 {[]nic{ethernet("eth0", "fd00::1/64", "10.0.0.2/24")}, "fd00::1", "10.0.0.2"},
		"only IPv6":                     {[]nic{docker, ethernet("eth0", "169.254.1.1/16", "fd00::1/64")}, "", "fd00::1"},
		"an IPv6 address that may last": {[]nic{ethernet("eth0", "2001:db8::5/64", "fd00::1/64")}, "2001:db8::5", "fd00::1"},
		"no network":                    {[]nic{ethernet("lo", "127.0.0.1/8", "::1/128")}, "", ""},
	} {
		routed, _ := netip.ParseAddr(tc.routed)
		got := ""
		if all := rank(tc.nics, []netip.Addr{routed}); len(all) > 0 {
			got = all[0].Addr().String()
		}
		if got != tc.want {
			t.Errorf("%s: the best address is %q, want %q", name, got, tc.want)
		}
	}
}
