package node

import (
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/consensus"
	"github.com/ollamamax/ollamamax/internal/member"
)

func TestAMachineThatWasAwayForWeeksDoesNotRecoverAClusterThatWorks(t *testing.T) {
	dirs := t.TempDir()
	a := open(t, "a", "")
	token := newToken(t, a, time.Hour).Text()
	b, _ := openIn(t, filepath.Join(dirs, "b"), "b", token)
	c, stopC := openIn(t, filepath.Join(dirs, "c"), "c", token)
	until(t, "three votes", func() bool { return a.View().Voters == 3 && c.View().Voters == 3 })
	stopC()
	d := open(t, "d", token)
	until(t, "d to vote", func() bool {
		return d.member.Agreed().Leader != "" && a.View().Node(d.id) != nil && a.View().Node(d.id).Role == cluster.Voter
	})
	lead(t, d)
	until(t, "all to follow d", func() bool { return b.member.Agreed().Leader == d.id && a.member.Agreed().Leader == d.id })
	if err := Recover(t.Context(), filepath.Join(dirs, "c"), slog.New(slog.DiscardHandler)); err == nil || !strings.Contains(err.Error(), "still have a quorum") {
		t.Errorf("recovered a cluster that works: %v", err)
	}
}

// restored starts a node that had founded a cluster, with a backup from before anybody joined. In between, the others agree with it on a model called "since".
func restored(t *testing.T, others ...string) (a *Node, joined []*Node) {
	dirs := t.TempDir()
	dir, backup := filepath.Join(dirs, "a"), filepath.Join(dirs, "backup")
	a, stop := openIn(t, dir, "a", "")
	stop()
	copyNodeDir(t, dir, backup)
	a, stop = again(t, a)
	until(t, "a to lead", func() bool { return a.member.Agreed().Leader != "" })
	token := newToken(t, a, time.Hour).Text()
	var stops []func()
	for _, name := range others {
		n, stop := openIn(t, filepath.Join(dirs, name), name, token)
		joined, stops = append(joined, n), append(stops, stop)
	}
	until(t, "the votes", func() bool { return a.View().Voters == len(others)|1 })
	place(t, a, "since")
	for _, n := range joined {
		until(t, "all to hear of it", func() bool { return wants(n, "since") })
	}
	for _, stop := range append(stops, stop) { // a last, so that it hands nothing over
		stop()
	}
	if err := errors.Join(os.RemoveAll(dir), os.Rename(backup, dir)); err != nil {
		t.Fatal(err)
	}
	for i, n := range joined {
		joined[i], _ = again(t, n)
	}
	a, _ = again(t, a)
	until(t, "a to lead its old cluster of one", func() bool { return a.member.Agreed().Leader == a.id })
	return a, joined
}

func TestATokenBringsAMachineBackThatAnOldBackupDoesNotKnow(t *testing.T) {
	a, others := restored(t, "b")
	if err := others[0].member.Join(t.Context(), newToken(t, a, time.Hour).Text()); err != nil {
		t.Fatal(err)
	}
	until(t, "what was agreed since the backup", func() bool { return wants(a, "since") && wants(others[0], "since") })
	place(t, a, "after")
	until(t, "both to agree", func() bool { return wants(others[0], "after") })
}

func TestATokenBringsAMachineBackThatHasAnOldBackup(t *testing.T) {
	a, others := restored(t, "b", "c")
	until(t, "the others to have a leader", func() bool { return others[0].member.Agreed().Quorum })
	if err := a.member.Join(t.Context(), newToken(t, others[0], time.Hour).Text()); err != nil {
		t.Fatal(err)
	}
	until(t, "what was agreed since the backup", func() bool { return wants(a, "since") })
	place(t, a, "after")
	until(t, "all to agree", func() bool { return wants(others[0], "after") && wants(others[1], "after") })
}

// three starts three machines that agree on a model called "m".
func three(t *testing.T) (nodes []*Node, stops []func()) {
	dirs := t.TempDir()
	token := ""
	for _, name := range []string{"a", "b", "c"} {
		n, stop := openIn(t, dirs+"/"+name, name, token)
		nodes, stops = append(nodes, n), append(stops, stop)
		if token == "" {
			token = newToken(t, n, time.Hour).Text()
		}
	}
	until(t, "three votes", func() bool {
		return nodes[0].View().Voters == 3 && nodes[2].View().Voters == 3 && nodes[1].View().Voters == 3
	})
	place(t, nodes[0], "m")
	return nodes, stops
}

func TestTwoRecoveriesAtTheSameTimeGiveOneCluster(t *testing.T) {
	nodes, stops := three(t)
	for i := range stops {
		stops[2-i]()
	}
	for _, i := range []int{1, 2} {
		if err := Recover(t.Context(), nodes[i].cfg.Node.DataDir, slog.New(slog.DiscardHandler)); err != nil {
			t.Fatal(err)
		}
	}
	for i, n := range nodes {
		nodes[i], _ = again(t, n)
	}
	until(t, "one leader of three voters", func() bool {
		l := nodes[0].member.Agreed().Leader
		return l != "" && nodes[1].member.Agreed().Leader == l && nodes[2].member.Agreed().Leader == l && nodes[0].View().Voters == 3
	})
	place(t, nodes[0], "after")
	until(t, "all to agree", func() bool {
		return wants(nodes[0], "m") && wants(nodes[1], "m") && wants(nodes[2], "m") && wants(nodes[1], "after") && wants(nodes[2], "after")
	})
}

func TestLostMachinesThatWereRemovedFoundNoSecondCluster(t *testing.T) {
	nodes, stops := three(t)
	for i := range stops {
		stops[2-i]()
	}
	if err := Recover(t.Context(), nodes[2].cfg.Node.DataDir, slog.New(slog.DiscardHandler)); err != nil {
		t.Fatal(err)
	}
	c, _ := again(t, nodes[2])
	until(t, "c to lead", func() bool { return c.member.Agreed().Leader == c.id })
	for _, i := range []int{0, 1} {
		if err := c.member.Apply(t.Context(), cluster.Command{At: time.Now(), Remove: &cluster.Remove{ID: nodes[i].id, Why: "lost"}}); err != nil {
			t.Fatal(err)
		}
	}
	a, _ := again(t, nodes[0])
	b, _ := again(t, nodes[1])
	until(t, "both to know that they were removed", func() bool { return a.member.Removed() != "" && b.member.Removed() != "" })
}

func TestJoiningDeletesNoAgreedState(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "b")
	b, stop := openIn(t, dir, "b", "")
	place(t, b, "m")
	stop()
	if err := os.Remove(filepath.Join(dir, member.File)); err != nil {
		t.Fatal(err)
	}
	openIn(t, dir, "b", newToken(t, open(t, "a", ""), time.Hour).Text())
	if has, err := consensus.HasState(b.raftDir() + "-old"); !has {
		t.Errorf("what was agreed before is gone: %v", err)
	}
}

func TestRecoverAsksForTheMachineThatKnowsMost(t *testing.T) {
	nodes, stops := three(t)
	a, b, c := nodes[0], nodes[1], nodes[2]
	stops[2]()
	place(t, a, "since")
	until(t, "b to hear of it", func() bool { return wants(b, "since") })
	stops[1]() // before a, which hands nothing over then
	stops[0]()
	b, stopB := again(t, b)
	log := slog.New(slog.DiscardHandler)
	if err := Recover(t.Context(), c.cfg.Node.DataDir, log); err == nil || !strings.Contains(err.Error(), "b has configuration changes") {
		t.Errorf("recovered on the machine that knows less: %v", err)
	}
	stopB()
	if err := Recover(t.Context(), b.cfg.Node.DataDir, log); err != nil {
		t.Error(err)
	}
}

func TestTheOthersGoOnIfTheRecoveredMachineGetsAnOlderBackup(t *testing.T) {
	t.Parallel()
	dirs := t.TempDir()
	dir, backup := filepath.Join(dirs, "a"), filepath.Join(dirs, "backup")
	a, stop := openIn(t, dir, "a", "")
	b, stopB := openIn(t, filepath.Join(dirs, "b"), "b", newToken(t, a, time.Hour).Text())
	until(t, "b to be a member", func() bool { return b.member.Agreed().Leader == a.id })
	stopB()
	stop()
	copyNodeDir(t, dir, backup)
	if err := Recover(t.Context(), dir, slog.New(slog.DiscardHandler)); err != nil {
		t.Fatal(err)
	}
	a, stop = again(t, a)
	b, stopB = again(t, b)
	until(t, "a to lead", func() bool { return a.member.Agreed().Leader == a.id })
	place(t, a, "since")
	until(t, "b to hear of it", func() bool { return wants(b, "since") })
	stopB()
	stop()
	if err := errors.Join(os.RemoveAll(dir), os.Rename(backup, dir)); err != nil {
		t.Fatal(err)
	}
	a, _ = again(t, a)
	b, _ = again(t, b)
	until(t, "both to agree again", func() bool { return wants(a, "since") && a.member.Agreed().Quorum && b.member.Agreed().Quorum })
}
