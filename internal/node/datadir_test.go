package node

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/member"
)

func TestAServiceTakesTheMembershipOfANodeThatWasStoppedWhateverWasThereBefore(t *testing.T) {
	home := t.TempDir()
	from, to := filepath.Join(home, "own"), filepath.Join(home, "service")
	n, stop := openIn(t, from, "a", "")
	token := newToken(t, n, time.Hour)
	if _, err := TakeOver(from, to); err == nil || !strings.Contains(err.Error(), "another ollamamax") {
		t.Errorf("a running node was taken over: %v", err)
	}
	id := n.id
	stop()

	// Half of a copy that was interrupted, and the rest of a node that was removed.
	if err := os.MkdirAll(filepath.Join(to, raftFolder, "snapshots", "9-9-9"), 0o700); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(to, membershipFile), []byte(`{"cluster_id":"old","removed":"by an operator"}`), 0o600); err != nil {
		t.Fatal(err)
	}
	for i := range 2 { // the second time as after a crash before the old folder had its other name
		kept, err := TakeOver(from, to)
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

func TestAPlaceInAnotherClusterIsNotOverwritten(t *testing.T) {
	from, to := t.TempDir(), t.TempDir()
	for dir, id := range map[string]string{from: "mine", to: "kept"} {
		for name, text := range map[string]string{identityFile: id, membershipFile: `{"cluster_id":"` + id + `"}`} {
			if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
				t.Fatal(err)
			}
		}
	}
	_, err := TakeOver(from, to)
	if err == nil || !strings.Contains(err.Error(), "rename") {
		t.Errorf("%v", err)
	}
	if text, _ := os.ReadFile(filepath.Join(to, identityFile)); string(text) != "kept" {
		t.Errorf("it is that of %q now", text)
	}
}

func TestEachStartHasAGreaterNumber(t *testing.T) {
	dir := t.TempDir()
	now := time.Now()
	first, err := nextBoot(dir, now)
	if err != nil {
		t.Fatal(err)
	}
	if second, err := nextBoot(dir, now.Add(-time.Hour)); err != nil || second <= first {
		t.Errorf("boot %d after %d: %v", second, first, err)
	}
}
