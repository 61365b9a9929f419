//go:build unix

package datadir

import (
	"bytes"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"testing"

	"github.com/ollamamax/ollamamax/internal/member"
)

func TestSecretsAreProtectedInAnyDataDirectoryAndOtherFilesKeepTheirRights(t *testing.T) {
	for name, tc := range map[string]struct {
		mode, want os.FileMode
		theirs     string
		warns      bool
	}{
		"open to all":         {0o777, 0o700, "", false},
		"others can look":     {0o755, 0o755, "photos", false},
		"shared and open":     {0o777, 0o777, "photos", true},
		"an Ollama's, open":   {0o777, 0o777, "models", true},
		"shared, like a /tmp": {0o777 | os.ModeSticky, 0o777, "photos", false},
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			want := map[string]os.FileMode{member.RaftFolder: 0o700, Ledger: 0o700}
			if tc.theirs != "" {
				want[tc.theirs] = 0o755
			}
			for folder := range want { // as a copy without rights leaves them
				path := filepath.Join(dir, folder)
				if err := errors.Join(os.Mkdir(path, 0o755), os.Chmod(path, 0o755), os.Chmod(dir, tc.mode)); err != nil {
					t.Fatal(err)
				}
			}
			var log bytes.Buffer
			if err := Prepare(dir, slog.New(slog.NewTextHandler(&log, nil))); err != nil || (log.Len() > 0) != tc.warns {
				t.Errorf("%v; the log: %s", err, &log)
			}
			want["."] = tc.want
			for folder, mode := range want {
				if info, err := os.Stat(filepath.Join(dir, folder)); err != nil {
					t.Error(err)
				} else if info.Mode().Perm() != mode {
					t.Errorf("%s has the mode %o, want %o", folder, info.Mode().Perm(), mode)
				}
			}
		})
	}
}
