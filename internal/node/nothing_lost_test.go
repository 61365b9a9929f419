package node_test

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/clustertest"
	"github.com/ollamamax/ollamamax/internal/consensus"
	"github.com/ollamamax/ollamamax/internal/member"
)

func TestAMachineThatWasAwayForWeeksDoesNotRecoverAClusterThatWorks(t *testing.T) {
	t.Parallel()
	clustertest.Run(t, func(t *testing.T, c *clustertest.Cluster) {
		a, b, away := c.Add(), c.Add(), c.Add()
		awaitVoters(t, c, toGetAVote, a, b, away)
		away.Stop()
		d := c.Add()
		awaitVoters(t, c, toReplace, a, b, d)
		lead(t, d)
		c.AwaitWithin(toSpread, "all to follow d", func() bool { return leaderOf(a) == d.ID() && leaderOf(b) == d.ID() })
		if err := recoverOn(t, away); err == nil || !strings.Contains(err.Error(), "still have a quorum") {
			t.Errorf("recovered a cluster that works: %v", err)
		}
	})
}

// restored starts a node that had founded a cluster, with a backup from before anybody joined. In between, the others agree with it on
// a model called "since".
func restored(t *testing.T, c *clustertest.Cluster, others int) (a *clustertest.Node, joined []*clustertest.Node) {
	a = c.Add()
	a.Stop()
	restore := backUp(t, a)
	a.Start()
	awaitLeads(t, c, a)
	for range others {
		joined = append(joined, c.Add())
	}
	c.AwaitWithin(toGetAVote, "the votes", func() bool { return a.View().Voters == others|1 })
	place(t, a, "since")
	awaitDesired(t, c, toSpread, "since", joined...)
	for _, n := range append(joined, a) { // as in a power cut, so that no vote is handed over
		n.Kill()
		n.Stop()
	}
	restore()
	for _, n := range joined {
		n.Start()
	}
	a.Start()
	awaitLeads(t, c, a) // its old cluster of one
	return a, joined
}

func TestATokenBringsAMachineBackThatAnOldBackupDoesNotKnow(t *testing.T) {
	t.Parallel()
	clustertest.Run(t, func(t *testing.T, c *clustertest.Cluster) {
		a, others := restored(t, c, 1)
		if err := join(t, others[0], a); err != nil {
			t.Fatal(err)
		}
		awaitDesired(t, c, toRejoin, "since", a, others[0])
		place(t, a, "after")
		awaitDesired(t, c, toSpread, "after", others...)
	})
}

func TestATokenBringsAMachineBackThatHasAnOldBackup(t *testing.T) {
	t.Parallel()
	clustertest.Run(t, func(t *testing.T, c *clustertest.Cluster) {
		a, others := restored(t, c, 2)
		c.AwaitWithin(toRejoin, "the others to have a leader", func() bool { return hasQuorum(others[0]) })
		if err := join(t, a, others[0]); err != nil {
			t.Fatal(err)
		}
		awaitDesired(t, c, toRejoin, "since", a)
		place(t, a, "after")
		awaitDesired(t, c, toSpread, "after", others...)
	})
}

// three starts three voters that agree on a model called "m". The first one leads.
func three(t *testing.T, c *clustertest.Cluster) []*clustertest.Node {
	nodes := []*clustertest.Node{c.Add(), c.Add(), c.Add()}
	awaitVoters(t, c, toGetAVote, nodes...)
	place(t, nodes[0], "m")
	return nodes
}

func TestTwoRecoveriesAtTheSameTimeGiveOneCluster(t *testing.T) {
	t.Parallel()
	clustertest.Run(t, func(t *testing.T, c *clustertest.Cluster) {
		nodes := three(t, c)
		awaitDesired(t, c, toSpread, "m", nodes...)
		for _, n := range slices.Backward(nodes) {
			n.Stop()
		}
		for _, n := range nodes[1:] {
			if err := recoverOn(t, n); err != nil {
				t.Fatal(err)
			}
		}
		for _, n := range nodes {
			n.Start()
		}
		c.AwaitWithin(toDial+toRejoin+toGetAVote, "one leader of three voters", func() bool {
			leader := leaderOf(nodes[0])
			return leader != "" && leaderOf(nodes[1]) == leader && leaderOf(nodes[2]) == leader && nodes[0].View().Voters == 3
		})
		place(t, nodes[0], "after")
		awaitDesired(t, c, toSpread, "after", nodes...)
		awaitDesired(t, c, toSpread, "m", nodes...)
	})
}

func TestLostMachinesThatWereRemovedFoundNoSecondCluster(t *testing.T) {
	t.Parallel()
	clustertest.Run(t, func(t *testing.T, c *clustertest.Cluster) {
		nodes := three(t, c)
		for _, n := range slices.Backward(nodes) {
			n.Stop()
		}
		a, b, survivor := nodes[0], nodes[1], nodes[2]
		if err := recoverOn(t, survivor); err != nil {
			t.Fatal(err)
		}
		survivor.Start()
		awaitLeads(t, c, survivor)
		remove(t, survivor, a)
		remove(t, survivor, b)
		a.Start()
		b.Start()
		// The first refusal may only tell them of the recovery: they do not believe the rest while they have a quorum.
		c.AwaitWithin(2*toDial, "both to know that they were removed", func() bool { return wasRemoved(a) && wasRemoved(b) })
	})
}

func TestJoiningDeletesNoAgreedState(t *testing.T) {
	t.Parallel()
	clustertest.Run(t, func(t *testing.T, c *clustertest.Cluster) {
		a, b := c.Add(), c.Add(alone)
		place(t, b, "m")
		b.Stop()
		if err := os.Remove(filepath.Join(b.Config.Node.DataDir, member.File)); err != nil {
			t.Fatal(err)
		}
		startWith(b, tokenOf(t, a).Text())
		if has, err := consensus.HasState(raftDir(b) + "-old"); !has {
			t.Errorf("what was agreed before is gone: %v", err)
		}
	})
}

func TestRecoverAsksForTheMachineThatKnowsMost(t *testing.T) {
	t.Parallel()
	clustertest.Run(t, func(t *testing.T, c *clustertest.Cluster) {
		nodes := three(t, c)
		a, b, behind := nodes[0], nodes[1], nodes[2]
		behind.Stop()
		place(t, a, "since")
		awaitDesired(t, c, toSpread, "since", b)
		b.Stop() // before a, which hands nothing over then
		a.Stop()
		b.Start()
		if err := recoverOn(t, behind); err == nil || !strings.Contains(err.Error(), "b has configuration changes") {
			t.Errorf("recovered on the machine that knows less: %v", err)
		}
		b.Stop()
		if err := recoverOn(t, b); err != nil {
			t.Error(err)
		}
	})
}

func TestTheOthersGoOnIfTheRecoveredMachineGetsAnOlderBackup(t *testing.T) {
	t.Parallel()
	clustertest.Run(t, func(t *testing.T, c *clustertest.Cluster) {
		const toRecover = 10*time.Second + toRejoin // a node recovers the cluster after ten seconds without a leader
		a, b := c.Add(), c.Add()
		c.AwaitWithin(toSpread, "b to be a member", func() bool { return leaderOf(b) == a.ID() })
		b.Stop()
		a.Stop()
		restore := backUp(t, a)
		if err := recoverOn(t, a); err != nil {
			t.Fatal(err)
		}
		a.Start()
		b.Start()
		awaitLeads(t, c, a)
		place(t, a, "since")
		awaitDesired(t, c, toRejoin, "since", b)
		b.Stop()
		a.Stop()
		restore()
		a.Start()
		b.Start()
		c.AwaitWithin(toRecover, "both to agree again", func() bool { return wants(a, "since") && hasQuorum(a) && hasQuorum(b) })
	})
}
