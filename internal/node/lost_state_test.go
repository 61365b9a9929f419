package node_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/ollamamax/ollamamax/internal/clustertest"
)

func TestALoneMachineSaysThatItsAgreedStateIsLost(t *testing.T) {
	t.Parallel()
	for name, lose := range map[string]func(raft string) error{
		"an empty file":    func(raft string) error { return os.Truncate(filepath.Join(raft, "raft.db"), 0) },
		"a missing file":   func(raft string) error { return os.Remove(filepath.Join(raft, "raft.db")) },
		"a missing folder": os.RemoveAll,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			clustertest.Run(t, func(t *testing.T, c *clustertest.Cluster) {
				a := c.Add()
				a.Stop()
				if err := lose(raftDir(a)); err != nil {
					t.Fatal(err)
				}
				for range 2 { // the first start makes a new file
					a.Restart()
					if why := a.View().Apart; !strings.Contains(why, "raft.db") || !strings.Contains(why, "backup") {
						t.Errorf("the status says %q", why)
					}
				}
			})
		})
	}
}

func TestAMachineGetsItsLostStateFromTheLeader(t *testing.T) {
	t.Parallel()
	clustertest.Run(t, func(t *testing.T, c *clustertest.Cluster) {
		a, b := c.Add(), c.Add()
		if why := b.View().Apart; why != "" {
			t.Errorf("a machine that has just joined says %q", why)
		}
		place(t, a, "m")
		awaitDesired(t, c, toSpread, "m", b)
		b.Stop()
		if err := os.RemoveAll(raftDir(b)); err != nil {
			t.Fatal(err)
		}
		b.Start()
		place(t, a, "since")
		c.AwaitWithin(toRejoin, "b to have the state again", func() bool { return wants(b, "m") && wants(b, "since") && b.View().Apart == "" })
	})
}
