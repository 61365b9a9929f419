package hostaddr

import (
	"net/netip"
	"slices"
	"testing"
)

func TestAListenerOnAllAddressesIsReachedAtLoopback(t *testing.T) {
	for listen, want := range map[string]string{
		":11435":            "127.0.0.1:11435",
		"0.0.0.0:11435":     "127.0.0.1:11435",
		"[::]:11435":        "127.0.0.1:11435",
		"192.168.1.2:11435": "192.168.1.2:11435",
		"":                  "",
	} {
		if got := Local(listen); got != want {
			t.Errorf("%q: got %q, want %q", listen, got, want)
		}
	}
}

func TestClientsLearnOnlyThePrivateVPNAddressesThatAListenerHas(t *testing.T) {
	own := []Address{
		{netip.MustParsePrefix("192.168.1.2/24"), "eth0", LAN},
		{netip.MustParsePrefix("100.101.7.2/32"), "tailscale0", Tunnel},
		{netip.MustParsePrefix("10.8.0.2/24"), "wg0", Tunnel},
		{netip.MustParsePrefix("203.0.113.2/32"), "ppp0", Tunnel},
		{netip.MustParsePrefix("fd7a:115c:a1e0::2/128"), "tailscale0", Tunnel},
		{netip.MustParsePrefix("172.17.0.1/16"), "docker0", Virtual},
	}
	for listen, want := range map[string][]string{
		"[::]:11435":        {"100.101.7.2:11435", "10.8.0.2:11435"},
		"192.168.1.2:11435": nil,
		"127.0.0.1:11435":   nil,
	} {
		if got := InVPNs(own, listen); !slices.Equal(got, want) {
			t.Errorf("%s: got %v, want %v", listen, got, want)
		}
	}
}
