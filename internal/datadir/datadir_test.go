package datadir

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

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
