package e2e

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/testenv"
)

func TestFiguresOfARestartOfAllNodes(t *testing.T) {
	testenv.Tier(t, "e2e", "figures")
	figures(t)
	for _, tc := range []struct {
		name  string
		moved bool
	}{{"at their addresses", false}, {"at other addresses", true}} {
		t.Run(tc.name, func(t *testing.T) {
			c := form(t, fakeMember(t, "a", "m"), fakeMember(t, "b", "m"), fakeMember(t, "c", "m"))
			before, _ := status(t, c[0])
			ids := map[string]cluster.NodeID{}
			for _, n := range before.Nodes {
				ids[n.Name] = n.ID
			}
			var ending sync.WaitGroup
			for _, m := range c {
				ending.Go(func() { m.stop(t) })
			}
			ending.Wait()
			var extra []string
			if tc.moved {
				for _, m := range c {
					m.api, m.p2p = freeAddr(t), freeAddr(t)
				}
				host, port, _ := strings.Cut(c[0].p2p, ":")
				file := filepath.Join(t.TempDir(), "moved.yaml")
				text := fmt.Sprintf("p2p: {mdns: false, bootstrap: [/ip4/%s/tcp/%s/p2p/%s]}\n", host, port, ids["a"])
				if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
					t.Fatal(err)
				}
				extra = []string{"--config", file}
			}
			for _, m := range c {
				m.start(t, extra...)
			}
			began := time.Now()
			for _, m := range c {
				m.up(t)
			}
			ready := time.Since(began)
			c.settled(t)
			if ready > 5*time.Second {
				t.Errorf("ready on all only %v after the last start", ready)
			}
			t.Logf("ready on all %v after the last start, settled after %v", ready.Round(time.Millisecond), time.Since(began).Round(time.Millisecond))
			after, _ := status(t, c[1])
			if after.ClusterID != before.ClusterID {
				t.Errorf("cluster %s became %s", before.ClusterID, after.ClusterID)
			}
			for _, n := range after.Nodes {
				if ids[n.Name] != n.ID {
					t.Errorf("%s has another id", n.Name)
				}
			}
			for _, m := range c {
				if code, _, text := generate(t, m, "m", "x"); code != http.StatusOK {
					t.Errorf("%s: %d %s", m.name, code, text)
				}
			}
		})
	}
}
