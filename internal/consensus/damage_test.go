package consensus

import (
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func TestOpenReportsALostHalfOfTheStore(t *testing.T) {
	whole := t.TempDir()
	synctest.Test(t, func(t *testing.T) { // a snapshot, and a log that begins shortly before its end
		tc := newTestCluster(t, Config{SnapshotAfter: 4, SnapshotEvery: time.Second})
		tc.dirs = whole
		n := tc.found("a")
		for i := range 12 {
			if err := tc.drain(n, "a", i%2 == 0); err != nil {
				t.Fatal(err)
			}
		}
		time.Sleep(3 * time.Second)
	})
	for name, c := range map[string]struct {
		file string
		lose func(path string) error
	}{
		"an empty log":  {"raft.db", func(path string) error { return os.Truncate(path, 0) }},
		"a missing log": {"raft.db", os.Remove},
		"no snapshots":  {"snapshots", os.RemoveAll},
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			if err := os.CopyFS(dir, os.DirFS(filepath.Join(whole, "a"))); err != nil {
				t.Fatal(err)
			}
			if err := c.lose(filepath.Join(dir, c.file)); err != nil {
				t.Fatal(err)
			}
			for range 2 { // a service starts again after an error
				n := newNetwork()
				opened, err := Open(Config{Dir: dir}, Deps{Self: "a", Listen: n.listener("a"), Dial: n.dialer("a"), Log: slog.New(slog.DiscardHandler)})
				if err == nil {
					_ = opened.Close()
					t.Fatal("opened half a store")
				}
				if !strings.Contains(err.Error(), filepath.Join(dir, c.file)) || !strings.Contains(err.Error(), "restore a backup") {
					t.Errorf("says too little: %v", err)
				}
			}
		})
	}
}
