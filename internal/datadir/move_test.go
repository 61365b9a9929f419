package datadir

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/ollamamax/ollamamax/internal/lib/testenv"
	"github.com/ollamamax/ollamamax/internal/member"
)

func writeFiles(t *testing.T, dir string, files map[string]string) {
	t.Helper()
	for name, text := range files {
		path := filepath.Join(dir, name)
		if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, []byte(text), 0o600)); err != nil {
			t.Fatal(err)
		}
	}
}

func nodeFiles(identity, age string) map[string]string {
	return map[string]string{member.IdentityFile: identity, member.File: `{"cluster_id":"c"}`, Ledger + "/usage": age, Speeds: age}
}

func checkNodeIsOnlyIn(t *testing.T, dir, other string, want map[string]string) {
	t.Helper()
	for name, text := range want {
		if got, err := os.ReadFile(filepath.Join(dir, name)); string(got) != text {
			t.Errorf("%s: got %q and the error %v, want %q", name, got, err, text)
		}
	}
	if member.IsMember(other) {
		t.Error("both folders have a member")
	}
}

func TestAMoveCanBeRepeatedAndReversed(t *testing.T) {
	from, to := t.TempDir(), t.TempDir()
	want := nodeFiles("key", "new")
	writeFiles(t, from, want)
	// An earlier move was interrupted after its copy, and the node has run since.
	writeFiles(t, to, nodeFiles("key", "old"))

	for _, dirs := range [][2]string{{from, to}, {from, to}, {to, from}} {
		if err := Move(dirs[0], dirs[1]); err != nil {
			t.Fatal(err)
		}
		checkNodeIsOnlyIn(t, dirs[1], dirs[0], want)
	}
}

func TestAMoveThatFailsLeavesTheNodeWhereItWas(t *testing.T) {
	from, to := t.TempDir(), t.TempDir()
	want := nodeFiles("key", "new")
	writeFiles(t, from, want)
	testenv.SkipOnWindows(t, "a user cannot create symbolic links")
	if err := os.Symlink("usage", filepath.Join(from, Ledger, "link")); err != nil {
		t.Fatal(err)
	}

	if err := Move(from, to); err == nil {
		t.Fatal("got no error, want one")
	}
	checkNodeIsOnlyIn(t, from, to, want)
}

func TestAMoveReplacesNoOtherNode(t *testing.T) {
	from, to := t.TempDir(), t.TempDir()
	writeFiles(t, from, nodeFiles("mine", "new"))
	writeFiles(t, to, nodeFiles("other", "old"))

	if err := Move(from, to); err == nil || !member.IsMember(from) {
		t.Errorf("got the error %v, want a refusal", err)
	}
	checkNodeIsOnlyIn(t, to, t.TempDir(), nodeFiles("other", "old"))
}
