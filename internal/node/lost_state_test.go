package node

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

func TestALoneMachineSaysThatItsAgreedStateIsLost(t *testing.T) {
	for name, lose := range map[string]func(raft string) error{
		"an empty file":    func(raft string) error { return os.Truncate(filepath.Join(raft, "raft.db"), 0) },
		"a missing file":   func(raft string) error { return os.Remove(filepath.Join(raft, "raft.db")) },
		"a missing folder": os.RemoveAll,
	} {
		t.Run(name, func(t *testing.T) {
			a, stop := openIn(t, t.TempDir(), "a", "")
			stop()
			if err := lose(a.raftDir()); err != nil {
				t.Fatal(err)
			}
			for range 2 { // the first start makes a new file
				a, stop = again(t, a)
				if why := a.View().Apart; !strings.Contains(why, "raft.db") || !strings.Contains(why, "backup") {
					t.Errorf("the status says %q", why)
				}
				stop()
			}
		})
	}
}

func TestAMachineGetsItsLostStateFromTheLeader(t *testing.T) {
	a := open(t, "a", "")
	b, stop := openIn(t, t.TempDir(), "b", newToken(t, a, time.Hour).Text())
	if why := b.View().Apart; why != "" {
		t.Errorf("a machine that has just joined says %q", why)
	}
	place(t, a, "m")
	until(t, "b to hear of it", func() bool { return wants(b, "m") })
	stop()
	if err := os.RemoveAll(b.raftDir()); err != nil {
		t.Fatal(err)
	}
	b, _ = again(t, b)
	place(t, a, "since")
	until(t, "b to have the state again", func() bool { return wants(b, "m") && wants(b, "since") && b.View().Apart == "" })
}
