package setup

import (
	"strings"
	"testing"
	"testing/synctest"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/netx/hostaddr"
	"github.com/ollamamax/ollamamax/internal/netx/memnet"
)

func TestAFailedJoinNamesWhatMacOSBlocks(t *testing.T) {
	silent := &api.Error{Code: api.CodeInternal, Message: "join: no response"}
	used := &api.Error{Code: cluster.ErrorCode(cluster.ErrTokenUsed), Message: "the token was used"}
	for _, tc := range []struct {
		name, system, address string
		listens               bool
		err                   error
		want                  string
	}{
		{"only the daemon is blocked", "darwin", "/ip4/NAS/tcp/11436/p2p/ID", true, silent, "AllowedWiFiLocalNetworkAddresses -array SUBNET"},
		{"the other node is off", "darwin", "/ip4/NAS/tcp/11436/p2p/ID", false, silent, ""},
		{"the other node has refused the token", "darwin", "/ip4/NAS/tcp/11436/p2p/ID", true, used, ""},
		{"the other node has to connect", "darwin", "/p2p/ID", true, silent, "--unblockapp /usr/local/bin/ollamamax"},
		{"another system", "linux", "/ip4/NAS/tcp/11436/p2p/ID", true, silent, ""},
	} {
		synctest.Test(t, func(t *testing.T) {
			lan := memnet.New()
			mac := lan.AddHost("mac")
			nas := lan.AddHost("nas")
			if tc.listens {
				listener, err := nas.Listen("tcp", ":11436")
				if err != nil {
					t.Fatal(err)
				}
				defer listener.Close()
			}
			fill := strings.NewReplacer("NAS", nas.IP().String(), "SUBNET", hostaddr.All(mac)[0].Masked().String()).Replace

			token := cluster.JoinToken{Addrs: []string{fill(tc.address)}}
			got := JoinFailure(tc.system, withMacRemedy(t.Context(), tc.system, mac, token, tc.err)).Error()
			isAsWanted := strings.Contains(got, fill(tc.want)) && strings.Contains(got, "sudo ") == (tc.want != "")
			if !isAsWanted || tc.want != "" && strings.Contains(got, "If none of that applies") {
				t.Errorf("%s: got %q, want the remedy %q and no other", tc.name, got, fill(tc.want))
			}
		})
	}
}

func TestAJoinedMacIsToldWhatMacOSBlocks(t *testing.T) {
	const privacy, firewall = "AllowedEthernetLocalNetworkAddresses -array", "socketfilterfw --unblockapp"
	out := api.Link{From: "mac", To: "nas"}
	far := api.Link{From: "mac", To: "nas", Far: true}
	noRoute := api.Link{From: "mac", To: "nas", Error: "no route to host", Cause: cluster.CauseNoLocalRoute}
	in := api.Link{From: "nas", To: "mac"}
	dropped := api.Link{From: "nas", To: "mac", Error: "i/o timeout"}

	for _, tc := range []struct {
		name  string
		links []api.Link
		want  string
	}{
		{"all works", []api.Link{out, in}, ""},
		{"no report", nil, ""},
		{"no route", []api.Link{noRoute, in}, privacy},
		{"no route to a node that is off", []api.Link{noRoute}, ""},
		{"no route to one of two nodes", []api.Link{noRoute, in, {From: "mac", To: "pc"}}, ""},
		{"only a VPN works", []api.Link{noRoute, in, {From: "mac", To: "pc", VPN: "utun3"}}, privacy},
		{"nobody can connect", []api.Link{out, dropped}, firewall},
		{"one of two nodes can connect", []api.Link{out, dropped, {From: "pc", To: "mac"}}, ""},
		{"a node in another network cannot connect", []api.Link{far, dropped}, ""},
	} {
		got := macLinksRemedy("mac", tc.links, hostaddr.All(memnet.New().AddHost("mac")))
		if !strings.Contains(got, tc.want) || (got == "") != (tc.want == "") {
			t.Errorf("%s: got %q, want %q", tc.name, got, tc.want)
		}
	}
}
