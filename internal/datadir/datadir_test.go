package datadir

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/engine/slotfolder"
	"github.com/ollamamax/ollamamax/internal/member"
)

func TestAPlaceInAnotherClusterIsNotOverwritten(t *testing.T) {
	from, to := t.TempDir(), t.TempDir()
	for dir, id := range map[string]string{from: "mine", to: "kept"} {
		for name, text := range map[string]string{member.IdentityFile: id, member.File: `{"cluster_id":"` + id + `"}`} {
			if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
				t.Fatal(err)
			}
		}
	}
	_, err := TakeOver(from, to)
	if err == nil || !strings.Contains(err.Error(), "rename") {
		t.Errorf("%v", err)
	}
	if text, _ := os.ReadFile(filepath.Join(to, member.IdentityFile)); string(text) != "kept" {
		t.Errorf("it is that of %q now", text)
	}
}

func TestEachStartHasAGreaterNumber(t *testing.T) {
	dir := t.TempDir()
	now := time.Now()
	first, err := NextBoot(dir, now)
	if err != nil {
		t.Fatal(err)
	}
	if second, err := NextBoot(dir, now.Add(-time.Hour)); err != nil || second <= first {
		t.Errorf("boot %d after %d: %v", second, first, err)
	}
}

func TestAUsersPromptsAreNotTheNodes(t *testing.T) {
	dir := t.TempDir()
	folder := slotfolder.Own(dir)
	saved, theirs := filepath.Join(folder, "omx-12345678-"+strings.Repeat("a", 26)+".cache"), filepath.Join(folder, "config-writer.md")
	os.Mkdir(folder, 0o700)
	os.WriteFile(saved, nil, 0o600)
	if Foreign(dir) != "" || !slices.Contains(Deletable(dir), "prompts") {
		t.Error("the node's own folder is foreign")
	}
	os.WriteFile(theirs, nil, 0o600)
	if slices.Contains(Deletable(dir), "prompts") {
		t.Error("a person's file would be deleted")
	}
	err := slotfolder.Clear(folder)
	if left, _ := filepath.Glob(filepath.Join(folder, "*")); err != nil || !slices.Equal(left, []string{theirs}) || Foreign(dir) != "prompts" {
		t.Errorf("%v is left, and %q is foreign: %v", left, Foreign(dir), err)
	}
}

func TestCopiesOfDamagedLayersOutliveTheNode(t *testing.T) {
	dir := t.TempDir()
	if err := os.Mkdir(filepath.Join(dir, "damaged-layers"), 0o700); err != nil {
		t.Fatal(err)
	}
	if got := Foreign(dir); got != "" {
		t.Errorf("got the foreign entry %q, want none, so that a node can be installed here again", got)
	}
	if got := Deletable(dir); slices.Contains(got, "damaged-layers") {
		t.Errorf("got %v to delete, want the copies left out", got)
	}
}
