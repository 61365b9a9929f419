package node

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/datadir"
	"github.com/ollamamax/ollamamax/internal/member"
)

func TestAServiceTakesTheMembershipOfANodeThatWasStoppedWhateverWasThereBefore(t *testing.T) {
	home := t.TempDir()
	from, to := filepath.Join(home, "own"), filepath.Join(home, "service")
	n, stop := openIn(t, from, "a", "")
	token := newToken(t, n, time.Hour)
	if _, err := datadir.TakeOver(from, to); err == nil || !strings.Contains(err.Error(), "another ollamamax") {
		t.Errorf("a running node was taken over: %v", err)
	}
	id := n.id
	stop()

	// Half of a copy that was interrupted, and the rest of a node that was removed.
	if err := os.MkdirAll(filepath.Join(to, member.RaftFolder, "snapshots", "9-9-9"), 0o700); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(to, member.File), []byte(`{"cluster_id":"old","removed":"by an operator"}`), 0o600); err != nil {
		t.Fatal(err)
	}
	for i := range 2 { // the second time as after a crash before the old folder had its other name
		kept, err := datadir.TakeOver(from, to)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := os.Stat(from); err == nil || !member.IsMember(kept) {
			t.Errorf("the old folder is still there, or was not kept: %v", err)
		}
		if i == 0 {
			if err := os.Rename(kept, from); err != nil {
				t.Fatal(err)
			}
		}
	}
	now, _ := openIn(t, to, "a", "")
	if _, known := now.member.State().Tokens[token.ID]; now.id != id || !known {
		t.Errorf("it is %s now and was %s; it knows what was agreed: %v", now.id, id, known)
	}
}
