package hostaddr

import (
	"net/netip"
	"testing"
)

func TestOnlyThisMachineAndItsContainersAreOfThisMachine(t *testing.T) {
	own := []Address{
		{netip.MustParsePrefix("192.168.7.1/24"), "eth0", LAN},
		{netip.MustParsePrefix("172.17.0.1/16"), "docker0", Virtual},
		{netip.MustParsePrefix("fe80::1/64"), "docker0", Unplugged},
		{netip.MustParsePrefix("172.18.0.1/16"), "br-0123456789ab", Unplugged},
		{netip.MustParsePrefix("172.20.0.1/20"), "vEthernet (WSL)", Virtual},
		{netip.MustParsePrefix("10.1.0.1/24"), "br-lan", Virtual},
		{netip.MustParsePrefix("10.2.0.1/24"), "docker1", LAN},
		{netip.MustParsePrefix("100.64.0.1/10"), "tailscale0", Tunnel},
	}
	for address, want := range map[string]bool{
		"127.0.0.1": true, "::1": true, "192.168.7.1": true, "172.17.0.2": true, "::ffff:172.17.0.2": true, "172.18.0.2": true, "172.20.3.4": true,
		"192.168.7.2": false, "10.1.0.2": false, "10.2.0.2": false, "100.64.0.2": false, "fe80::2%eth0": false, "172.19.0.2": false,
	} {
		if got := IsOfThisMachine(own, netip.MustParseAddr(address)); got != want {
			t.Errorf("%s: got %v, want %v", address, got, want)
		}
	}
}
