package node_test

import (
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/clustertest"
	"github.com/ollamamax/ollamamax/internal/member"
	"github.com/ollamamax/ollamamax/internal/node"
)

// place has the cluster agree on a model.
func place(t *testing.T, n *clustertest.Node, name string) {
	t.Helper()
	digest := strings.Repeat("a", 64)
	apply(t, n, cluster.Command{Place: &cluster.Place{Model: name, Digest: &digest}})
}

func wants(n *clustertest.Node, name string) bool {
	_, ok := stateOf(n).DesiredModel(name)
	return ok
}

// awaitDesired waits until the nodes know of a model that was placed.
func awaitDesired(t *testing.T, c *clustertest.Cluster, within time.Duration, name string, nodes ...*clustertest.Node) {
	t.Helper()
	lacks := func(n *clustertest.Node) bool { return !wants(n, name) }
	c.AwaitWithin(within, "the agreement on the model "+name, func() bool { return !slices.ContainsFunc(nodes, lacks) })
}

func awaitLeads(t *testing.T, c *clustertest.Cluster, n *clustertest.Node) {
	t.Helper()
	c.AwaitWithin(toElect, n.Name+" to lead", func() bool { return leaderOf(n) == n.ID() })
}

// recoverOn runs `ollamamax recover` on the machine of a stopped node.
func recoverOn(t *testing.T, n *clustertest.Node) error {
	return node.RecoverOn(t.Context(), n.Host, n.Config.Node.DataDir, slog.New(slog.DiscardHandler))
}

func raftDir(n *clustertest.Node) string {
	return filepath.Join(n.Config.Node.DataDir, member.RaftFolder)
}

// copyDataDir copies the data directory of a stopped node, and returns the copy.
func copyDataDir(t *testing.T, n *clustertest.Node) string {
	t.Helper()
	to := filepath.Join(t.TempDir(), "copy")
	if err := errors.Join(os.CopyFS(to, os.DirFS(n.Config.Node.DataDir)), os.Chmod(filepath.Join(to, member.IdentityFile), 0o600)); err != nil {
		t.Fatal(err)
	}
	return to
}

// backUp copies the data directory of a stopped node, and returns what puts the copy in its place.
func backUp(t *testing.T, n *clustertest.Node) (restore func()) {
	t.Helper()
	dir, backup := n.Config.Node.DataDir, copyDataDir(t, n)
	return func() {
		t.Helper()
		if err := errors.Join(os.RemoveAll(dir), os.Rename(backup, dir)); err != nil {
			t.Fatal(err)
		}
	}
}

func TestLostMachinesThatComeBackTakeOverTheRecoveredCluster(t *testing.T) {
	t.Parallel()
	clustertest.Run(t, func(t *testing.T, c *clustertest.Cluster) {
		a, b, survivor := c.Add(), c.Add(), c.Add()
		awaitVoters(t, c, toGetAVote, a, b, survivor)
		survivor.Stop()
		if err := recoverOn(t, survivor); err == nil || !strings.Contains(err.Error(), "still have a quorum") {
			t.Errorf("recovered a cluster that works: %v", err)
		}
		place(t, a, "lost")
		a.Stop()
		b.Stop()
		if err := recoverOn(t, survivor); err != nil {
			t.Fatal(err)
		}
		survivor.Start()
		awaitLeads(t, c, survivor)
		place(t, survivor, "kept")

		// The machines were not lost for good, and have a majority of the old votes.
		a.Start()
		b.Start()
		follows := func(n *clustertest.Node) bool { return wants(n, "kept") && !wants(n, "lost") }
		c.AwaitWithin(toRejoin, "both to follow the survivor", func() bool { return follows(a) && follows(b) })
		c.AwaitWithin(toGetAVote, "three votes again", func() bool { return survivor.View().Voters == 3 })
		place(t, a, "more")
		awaitDesired(t, c, toSpread, "more", b, survivor)
	})
}

func TestAVoterFromABackupLosesNothingThatWasAgreedSince(t *testing.T) {
	t.Parallel()
	for name, end := range map[string]func(*clustertest.Node){
		"it has handed over its vote": (*clustertest.Node).Stop,
		"it is the only voter":        func(n *clustertest.Node) { n.Kill(); n.Stop() },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			clustertest.Run(t, func(t *testing.T, c *clustertest.Cluster) {
				a, b := c.Add(), c.Add()
				place(t, a, "before")
				awaitDesired(t, c, toSpread, "before", b)
				end(a)
				restore := backUp(t, a)
				a.Start()
				c.AwaitWithin(toElect, "a leader", func() bool { return leaderOf(a) != "" })
				place(t, a, "since")
				awaitDesired(t, c, toRejoin, "since", b)
				end(a)
				restore()
				a.Start()
				awaitDesired(t, c, toRejoin, "since", a, b)
				place(t, a, "after")
				awaitDesired(t, c, toSpread, "after", b)
			})
		})
	}
}

func TestACopyOfARunningMachineDoesNotStart(t *testing.T) {
	t.Parallel()
	clustertest.Run(t, func(t *testing.T, c *clustertest.Cluster) {
		a := c.Add()
		id := a.ID()
		place(t, a, "m")
		tokenOf(t, a) // opens its port, at which the copy finds it
		a.Stop()
		copied := copyDataDir(t, a)
		a.Start()
		second := c.New(alone)
		for folder, says := range map[string]string{copied: "is a copy of", a.Config.Node.DataDir: "another ollamamax is using"} {
			second.Config.Node.DataDir = folder
			if err := second.TryStart(); err == nil || !strings.Contains(err.Error(), says) {
				t.Errorf("the second start with %s: %v", folder, err)
			}
		}
		a.Stop()
		a.Config.Node.DataDir = copied // the machine has a new disk
		a.Start()
		if a.ID() != id || !wants(a, "m") {
			t.Error("a node that was moved is not the same any more")
		}
	})
}

// The copy may run, because it cannot find an original whose port is closed.
func TestACopyOfALoneMachineIsToldWhyItCannotJoinItsOriginal(t *testing.T) {
	t.Parallel()
	clustertest.Run(t, func(t *testing.T, c *clustertest.Cluster) {
		a, second := c.Add(), c.New(alone)
		a.Stop()
		second.Config.Node.DataDir = copyDataDir(t, a)
		a.Start()
		second.Start()
		if err := join(t, second, a); err == nil || !strings.Contains(err.Error(), "is a copy of") {
			t.Errorf("got %v, want an error that names the cause", err)
		}
	})
}

func TestARecoveryBringsNoRevokedKeyBack(t *testing.T) {
	t.Parallel()
	clustertest.Run(t, func(t *testing.T, c *clustertest.Cluster) {
		a, witness, survivor := c.Add(), c.Add(), c.Add()
		awaitVoters(t, c, toGetAVote, a, witness, survivor)
		create := func(n *clustertest.Node, user string, at time.Time) {
			key := cluster.Key{User: user, Role: cluster.RoleUser, Kind: cluster.SecretKey, Hash: cluster.HashSecret(user)}
			if err := n.Process().Member().Apply(t.Context(), cluster.Command{At: at, CreateKey: &cluster.CreateKey{Key: key}}); err != nil {
				t.Fatal(err)
			}
			time.Sleep(toSpread)
		}
		revoke := func(n *clustertest.Node, keys cluster.RevokeKeys) {
			apply(t, n, cluster.Command{RevokeKeys: &keys})
			time.Sleep(toSpread)
		}
		expect := func(n *clustertest.Node, want ...string) {
			t.Helper()
			var users []string
			for _, k := range stateOf(n).Keys {
				users = append(users, k.User)
			}
			slices.Sort(users)
			if !slices.Equal(users, want) {
				t.Errorf("%s has the keys of %v, want %v", n.Name, users, want)
			}
		}
		began, all := time.Now(), []string{"changed", "kept", "readded", "removed", "revoked"}
		for _, user := range all {
			create(a, user, began)
		}
		survivor.Stop()
		revoke(a, cluster.RevokeKeys{ID: cluster.KeyID(cluster.HashSecret("revoked"))})
		for _, user := range []string{"removed", "readded", "changed"} {
			revoke(a, cluster.RevokeKeys{User: user})
		}
		create(a, "changed", began) // as `key change` does in a mixed cluster
		witness.Stop()
		a.Stop()
		if err := recoverOn(t, survivor); err != nil {
			t.Fatal(err)
		}
		survivor.Start()
		awaitLeads(t, c, survivor)
		expect(survivor, all...)
		revoke(survivor, cluster.RevokeKeys{User: "readded"})
		create(survivor, "readded", time.Now())
		create(survivor, "new", time.Now())

		witness.Start()
		time.Sleep(toRejoin)
		expect(survivor, "changed", "kept", "new", "readded")
		expect(witness, "changed", "kept", "new", "readded")
	})
}
