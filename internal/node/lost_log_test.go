package node

import (
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

// recovered returns a stopped node that has agreed on the model "m", and has a snapshot.
func recovered(t *testing.T) *Node {
	t.Helper()
	a, stop := openIn(t, t.TempDir(), "a", "")
	place(t, a, "m")
	stop()
	if err := Recover(t.Context(), a.cfg.Node.DataDir, slog.New(slog.DiscardHandler)); err != nil {
		t.Fatal(err)
	}
	return a
}

func TestRecoverGoesOnFromTheSnapshotIfTheLogIsLost(t *testing.T) {
	t.Parallel()
	a, log := recovered(t), slog.New(slog.DiscardHandler)
	if err := os.Truncate(filepath.Join(a.raftDir(), "raft.db"), 0); err != nil {
		t.Fatal(err)
	}
	if _, err := Open(t.Context(), testConfig(a.cfg.Node.DataDir, "a", ""), "test", log); err == nil || !strings.Contains(err.Error(), "ollamamax recover") {
		t.Fatalf("a start without the log: %v", err)
	}
	if err := Recover(t.Context(), a.cfg.Node.DataDir, log); err != nil {
		t.Fatal(err)
	}
	if a, _ = again(t, a); !wants(a, "m") {
		t.Error("what the snapshot had is lost")
	}
}

func TestARecoveredMachineThatLosesItsStateDoesNotLeadAlone(t *testing.T) {
	t.Parallel()
	a, stop := again(t, recovered(t))
	until(t, "a to lead", func() bool { return a.member.Agreed().Leader == a.id })
	token := newToken(t, a, time.Hour).Text()
	b, c := open(t, "b", token), open(t, "c", token)
	untilAllVote(t, a, b, c)
	place(t, a, "since")
	for _, n := range []*Node{b, c} {
		until(t, "a second snapshot", func() bool {
			snapshots, _ := filepath.Glob(filepath.Join(n.raftDir(), "snapshots", "*[0-9]"))
			return len(snapshots) == 2
		})
	}
	stop()
	if err := os.RemoveAll(a.raftDir()); err != nil {
		t.Fatal(err)
	}
	a, _ = again(t, a)
	until(t, "what was agreed since the recovery", func() bool { return wants(a, "since") })
	untilAllVote(t, a, b, c)
}
