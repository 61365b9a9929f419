package e2e

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/lib/testenv"
	"github.com/ollamamax/ollamamax/internal/mesh/dnstest"
)

func TestAClusterWhoseAddressesAllChangedFindsItselfAgain(t *testing.T) {
	testenv.Tier(t, "e2e")
	besideOthers(t)
	c, server := form(t, fakeMember(t, "a", "m"), fakeMember(t, "b", "m"), fakeMember(t, "c", "only-c")), dnstest.Start(t)
	for _, tc := range []struct {
		strategy, settings string
		inDNS              testCluster
		doctor             []string
	}{
		{"rendezvous", "dns: [NAME]", c[:1], []string{"points to a\n", "rendezvous at another node"}},
		{"dht", "dns: [NAME], rendezvous: false, dht: true", c[:1], []string{"the DHT"}},
		{"dns", "dns: [" + dnstest.Silent + ", typo.test., NAME], rendezvous: false", c, []string{
			"points to a, b, c\n", "FIX   a, b, c: p2p.dns silent.test. finds no nodes: the DNS server did not respond in time", "does not know typo.test",
		}},
	} {
		name, file := "_"+tc.strategy+"._tcp.test.", filepath.Join(t.TempDir(), "moved.yaml")
		text := fmt.Sprintf("p2p: {mdns: false, dns_server: %q, %s}\nmodels: {%s}\n", server.Addr, strings.Replace(tc.settings, "NAME", name, 1), quietModels)
		if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		for _, m := range c {
			m.kill()
		}
		for _, m := range c {
			m.api = "" // it gets new addresses
			m.start(t, "--config", file)
		}
		for _, m := range c {
			m.up(t)
		}
		if code, node, _ := generate(t, c[1], "m", "x"); code != http.StatusOK || node != "b" {
			t.Errorf("%s: b alone: %d from %q", tc.strategy, code, node)
		}
		if s, _ := status(t, c[1]); s.Quorum {
			t.Fatalf("%s: they found each other before DNS had a record", tc.strategy)
		}
		began := time.Now()
		for _, m := range tc.inDNS {
			server.Add(name, "/ip4/"+strings.Replace(m.p2p, ":", "/tcp/", 1))
		}
		c.settled(t)
		t.Logf("%s: one cluster with a leader %v after the records came", tc.strategy, time.Since(began).Round(time.Millisecond))
		if code, node, text := generate(t, c[1], "only-c", "x"); code != http.StatusOK || node != "c" {
			t.Errorf("%s: %d from %q: %s", tc.strategy, code, node, text)
		}
		eventually(t, tc.strategy+" reports that it found c", func() bool {
			_, text = ask(t, "GET", c[0].url+"/api/v1/network", "")
			return strings.Contains(gjson.Get(text, `discovery.#(node=="b")#|#(strategy=="`+tc.strategy+`")#.found`).Raw, `"c"`)
		})
		t.Log(gjson.Get(text, "discovery").Raw)
		eventually(t, "doctor explains "+tc.strategy, func() bool {
			text, _ = run(t, "doctor", "--api", c[0].url)
			for _, want := range tc.doctor {
				if !strings.Contains(text, want) {
					return false
				}
			}
			return true
		})
		t.Log(text)
	}
}
