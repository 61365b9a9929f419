package node_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/ollamamax/ollamamax/internal/clustertest"
)

// recovered returns a stopped node that has agreed on the model "m", and has a snapshot.
func recovered(t *testing.T, c *clustertest.Cluster) *clustertest.Node {
	t.Helper()
	a := c.Add()
	place(t, a, "m")
	a.Stop()
	if err := recoverOn(t, a); err != nil {
		t.Fatal(err)
	}
	return a
}

func TestRecoverGoesOnFromTheSnapshotIfTheLogIsLost(t *testing.T) {
	t.Parallel()
	clustertest.Run(t, func(t *testing.T, c *clustertest.Cluster) {
		a := recovered(t, c)
		if err := os.Truncate(filepath.Join(raftDir(a), "raft.db"), 0); err != nil {
			t.Fatal(err)
		}
		if err := a.TryStart(); err == nil || !strings.Contains(err.Error(), "ollamamax recover") {
			t.Fatalf("a start without the log: %v", err)
		}
		if err := recoverOn(t, a); err != nil {
			t.Fatal(err)
		}
		a.Start()
		if !wants(a, "m") {
			t.Error("what the snapshot had is lost")
		}
	})
}

func TestARecoveredMachineThatLosesItsStateDoesNotLeadAlone(t *testing.T) {
	t.Parallel()
	clustertest.Run(t, func(t *testing.T, c *clustertest.Cluster) {
		a := recovered(t, c)
		a.Start()
		awaitLeads(t, c, a)
		nodes := []*clustertest.Node{a, c.Add(), c.Add()}
		awaitVoters(t, c, toGetAVote, nodes...)
		place(t, a, "since")
		for _, n := range nodes[1:] {
			c.AwaitWithin(toRejoin, "a second snapshot", func() bool {
				snapshots, _ := filepath.Glob(filepath.Join(raftDir(n), "snapshots", "*[0-9]"))
				return len(snapshots) == 2
			})
		}
		a.Stop()
		if err := os.RemoveAll(raftDir(a)); err != nil {
			t.Fatal(err)
		}
		a.Start()
		awaitDesired(t, c, toRejoin, "since", a)
		awaitVoters(t, c, toGetAVote, nodes...)
	})
}
