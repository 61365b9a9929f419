package node_test

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/clustertest"
)

func TestAClusterThatNeverHadASecondMemberJoinsAnother(t *testing.T) {
	t.Parallel()
	clustertest.Run(t, func(t *testing.T, c *clustertest.Cluster) {
		a, b := c.Add(), c.Add(alone, ownModel) // somebody tried b alone first
		old := tokenOf(t, b)
		command(t, b, "PUT", "/api/v1/models/b/placement", map[string]string{})
		b.Stop()
		before := filepath.Join(t.TempDir(), "raft")
		if err := os.CopyFS(before, os.DirFS(raftDir(b))); err != nil {
			t.Fatal(err)
		}
		token := tokenOf(t, a).Text()
		bJoins := func() {
			t.Helper()
			startWith(b, token)
			c.AwaitWithin(toRejoin, "both members", func() bool { return len(b.View().Nodes) == 2 && len(a.View().Replicas("b")) == 1 })
			state := stateOf(b)
			if _, there := state.Tokens[old.ID]; there || state.ClusterID != stateOf(a).ClusterID || len(state.Models) != 0 {
				t.Errorf("something of the old cluster is agreed in the new one: %+v", state)
			}
		}
		bJoins()
		b.Stop()

		// It died after it had written down its new cluster, and before it forgot the old one.
		if err := errors.Join(os.RemoveAll(raftDir(b)), os.CopyFS(raftDir(b), os.DirFS(before))); err != nil {
			t.Fatal(err)
		}
		bJoins()

		third := c.Add(alone) // it joins while it runs
		tokenOf(t, third)
		if err := join(t, third, a); err != nil {
			t.Fatal(err)
		}
		c.AwaitWithin(toSpread, "three members", func() bool { return len(third.View().Nodes) == 3 && len(a.View().Nodes) == 3 })
		if err := join(t, third, c.Add(alone)); !errors.Is(err, cluster.ErrNotAlone) {
			t.Errorf("a member of three leaves the others: %v", err)
		}
	})
}

func TestAClusterOfOneStaysAsItWasWhenItCannotJoin(t *testing.T) {
	t.Parallel()
	clustertest.Run(t, func(t *testing.T, c *clustertest.Cluster) {
		a, b, gone := c.Add(), c.Add(alone), c.Add(alone)
		was, unreachable := tokenOf(t, b), tokenOf(t, gone)
		gone.Stop()
		b.Stop()
		wrong, expired := tokenOf(t, a), newToken(t, a.Process(), time.Millisecond)
		wrong.Secret = []byte("another secret of the same size.")
		time.Sleep(time.Second)
		for name, tc := range map[string]struct {
			token cluster.JoinToken
			says  string
		}{
			"wrong":       {wrong, "`ollamamax token create`"},
			"expired":     {expired, "`ollamamax token create`"},
			"unreachable": {unreachable, "start OllamaMax there"},
		} {
			b.Config.Cluster.Join = tc.token.Text()
			err := b.TryStart()
			if err == nil {
				t.Fatalf("%s: it joined cluster %s", name, stateOf(b).ClusterID)
			}
			if !strings.Contains(err.Error(), tc.says) || !strings.Contains(err.Error(), "start it without --join") {
				t.Errorf("%s: nobody says what to do: %v", name, err)
			}
		}
		startWith(b, "")
		if _, there := stateOf(b).Tokens[was.ID]; !there || len(stateOf(a).Members) != 1 {
			t.Errorf("the cluster of one has changed: %+v", stateOf(b))
		}
	})
}

func TestAMachineGetsTheNameOfOneThatWasRemoved(t *testing.T) {
	t.Parallel()
	clustertest.Run(t, func(t *testing.T, c *clustertest.Cluster) {
		a, first, second := c.Add(), c.Add(named("mini")), c.New()
		awaitName := func(within time.Duration, n *clustertest.Node, name string) {
			t.Helper()
			c.AwaitWithin(within, name, func() bool { return n.View().SelfNode().Name == name && a.View().Node(n.ID()).Name == name })
		}
		awaitName(toSpread, first, "mini")
		second.Config.Node.Name = "mini"
		second.Start()
		awaitName(toSpread, second, "mini-2")
		c.AwaitWithin(toSpread, "how to get the name", func() bool {
			log := second.Log()
			return strings.Contains(log, "another node is already named mini.") && strings.Contains(log, "ollamamax remove mini")
		})
		awaitVoters(t, c, toGetAVote, a, first, second)
		first.Stop()
		remove(t, a, first)
		second.Stop() // only now: a alone is no majority of three
		second.Start()
		awaitName(toRejoin, second, "mini")
	})
}

func TestARemovedMachineDoesNotComeBackWithTheTokenInItsStartScript(t *testing.T) {
	t.Parallel()
	clustertest.Run(t, func(t *testing.T, c *clustertest.Cluster) {
		a := c.Add()
		b := c.Add(joining(tokenOf(t, a)))
		c.AwaitWithin(toSpread, "b", func() bool { return len(stateOf(b).Members) == 2 })
		remove(t, a, b)
		c.AwaitWithin(toSpread, "that b hears of it", func() bool { return wasRemoved(b) })
		b.Restart()
		if !wasRemoved(b) || len(stateOf(a).Members) != 1 {
			t.Error("a removed machine is a member again, and nobody has invited it")
		}
		b.Stop()
		startWith(b, tokenOf(t, a).Text())
		if len(stateOf(a).Members) != 2 {
			t.Error("a new token is not enough to join again")
		}
	})
}
