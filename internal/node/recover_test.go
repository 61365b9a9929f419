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
	"github.com/ollamamax/ollamamax/internal/member"
)

// place has the cluster agree on a model, and returns its name.
func place(t *testing.T, n *Node, name string) string {
	t.Helper()
	digest := strings.Repeat("a", 64)
	if err := n.member.Apply(t.Context(), cluster.Command{At: time.Now(), Place: &cluster.Place{Model: name, Digest: &digest}}); err != nil {
		t.Fatal(err)
	}
	return name
}

// again starts a node that was stopped, at its old address.
func again(t *testing.T, before *Node) (*Node, func()) {
	cfg := testConfig(before.cfg.Node.DataDir, before.cfg.Node.Name, "")
	cfg.P2P.Listen = []string{strings.TrimSuffix(before.View().SelfNode().P2PAddrs[0], "/p2p/"+string(before.id))}
	return openWith(t, cfg, slog.DiscardHandler)
}

func copyNodeDir(t *testing.T, from, to string) {
	t.Helper()
	if err := errors.Join(os.CopyFS(to, os.DirFS(from)), os.Chmod(filepath.Join(to, member.IdentityFile), 0o600)); err != nil {
		t.Fatal(err)
	}
}

func wants(n *Node, name string) bool {
	_, ok := n.member.State().WantedModel(name)
	return ok
}

func TestLostMachinesThatComeBackTakeOverTheRecoveredCluster(t *testing.T) {
	dirs := t.TempDir()
	nodes, stops := map[string]*Node{}, map[string]func(){}
	run := func(name, token string) *Node {
		if before := nodes[name]; before != nil {
			nodes[name], stops[name] = again(t, before)
		} else {
			nodes[name], stops[name] = openIn(t, filepath.Join(dirs, name), name, token)
		}
		return nodes[name]
	}
	a := run("a", "")
	token := newToken(t, a, time.Hour).Text()
	run("b", token)
	c := run("c", token)
	until(t, "three votes", func() bool { return a.View().Voters == 3 && c.View().Voters == 3 })

	log := slog.New(slog.DiscardHandler)
	stops["c"]()
	if err := Recover(t.Context(), filepath.Join(dirs, "c"), log); err == nil || !strings.Contains(err.Error(), "still have a quorum") {
		t.Errorf("recovered a cluster that works: %v", err)
	}
	place(t, a, "lost")
	stops["a"]()
	stops["b"]()
	if err := Recover(t.Context(), filepath.Join(dirs, "c"), log); err != nil {
		t.Fatal(err)
	}
	c = run("c", "")
	until(t, "c to lead", func() bool { return c.member.Agreed().Leader == c.id })
	place(t, c, "kept")

	// The machines were not lost for good, and have a majority of the old votes.
	for _, name := range []string{"a", "b"} {
		run(name, "")
	}
	for _, name := range []string{"a", "b"} {
		until(t, name+" to follow c", func() bool { return wants(nodes[name], "kept") && !wants(nodes[name], "lost") })
	}
	until(t, "three votes again", func() bool { return c.View().Voters == 3 })
	place(t, nodes["a"], "more")
	until(t, "all to agree", func() bool { return wants(nodes["b"], "more") && wants(c, "more") })
}

func TestAVoterFromABackupLosesNothingThatWasAgreedSince(t *testing.T) {
	dirs := t.TempDir()
	dir, backup := filepath.Join(dirs, "a"), filepath.Join(dirs, "backup")
	a, stop := openIn(t, dir, "a", "")
	b := open(t, "b", newToken(t, a, time.Hour).Text())
	place(t, a, "before")
	until(t, "b to hear of it", func() bool { return wants(b, "before") })
	stop()
	copyNodeDir(t, dir, backup)
	a, stop = again(t, a)
	until(t, "a to lead", func() bool { return a.member.Agreed().Leader != "" })
	place(t, a, "since")
	until(t, "b to hear of it", func() bool { return wants(b, "since") })
	stop()
	if err := errors.Join(os.RemoveAll(dir), os.Rename(backup, dir)); err != nil {
		t.Fatal(err)
	}
	a, _ = again(t, a)
	until(t, "what was agreed since the backup", func() bool { return wants(a, "since") && wants(b, "since") })
	place(t, a, "after")
	until(t, "both to agree", func() bool { return wants(b, "after") })
}

func TestACopyOfARunningMachineDoesNotStart(t *testing.T) {
	dirs := t.TempDir()
	dir, copied := filepath.Join(dirs, "a"), filepath.Join(dirs, "copy")
	a, stop := openIn(t, dir, "a", "")
	place(t, a, "m")
	stop()
	copyNodeDir(t, dir, copied)
	a, stop = again(t, a)
	for folder, says := range map[string]string{copied: "is a copy of", dir: "another ollamamax is using"} {
		if _, err := Open(t.Context(), testConfig(folder, "a", ""), "test", slog.New(slog.DiscardHandler)); err == nil || !strings.Contains(err.Error(), says) {
			t.Errorf("the second start with %s: %v", folder, err)
		}
	}
	stop()
	moved, _ := openIn(t, copied, "a", "") // the machine has a new disk
	if moved.id != a.id || !wants(moved, "m") {
		t.Error("a node that was moved is not the same any more")
	}
}

func (n *Node) raftDir() string { return filepath.Join(n.cfg.Node.DataDir, member.RaftFolder) }
