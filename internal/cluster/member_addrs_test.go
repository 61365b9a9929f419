package cluster

import (
	"net/netip"
	"testing"
)

func TestTheStateKnowsTheAddressOfANewMember(t *testing.T) {
	s := NewState()
	s.Members["a"] = Member{ID: "a", Addrs: []string{"/ip4/10.0.0.12/tcp/11436/p2p/a"}}
	for addr, want := range map[string]bool{"10.0.0.12": true, "10.0.0.1": false} {
		if s.HasAddr(netip.MustParseAddr(addr)) != want {
			t.Errorf("HasAddr(%s) is not %t", addr, want)
		}
	}
}
