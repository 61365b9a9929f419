package datadir

import (
	"os"
	"path/filepath"
	"testing"
	"time"
)

func TestAForgottenAnnouncementOfARestartExpires(t *testing.T) {
	dir := t.TempDir()
	if err := AnnounceRestart(dir); err != nil || !IsRestarting(dir) || Foreign(dir) != "" {
		t.Fatalf("got %v and the foreign file %q, want a restart in a folder that is still the node's", err, Foreign(dir))
	}

	yesterday := time.Now().Add(-24 * time.Hour)
	if err := os.Chtimes(filepath.Join(dir, restartFile), yesterday, yesterday); err != nil || IsRestarting(dir) {
		t.Errorf("got a restart after a day (%v), want none", err)
	}
}
