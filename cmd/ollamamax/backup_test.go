package main

import (
	"encoding/json"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/control/backup"
)

func TestANightlyBackupKeepsWhatTheClusterHasLost(t *testing.T) {
	for name, tc := range map[string]struct {
		change func(*cluster.State)
		files  int
	}{
		"a new person":  {func(s *cluster.State) { s.Keyless["bob"] = cluster.UserRights{Name: "bob", Role: cluster.RoleUser} }, 1},
		"a lost person": {func(s *cluster.State) { clear(s.Keyless) }, 2},
		"a lost model":  {func(s *cluster.State) { clear(s.Models) }, 2},
		"a recovery":    {func(s *cluster.State) { s.Incarnation++ }, 2},
	} {
		t.Run(name, func(t *testing.T) {
			s, file := cluster.NewState(), filepath.Join(t.TempDir(), "cluster.json")
			s.Keyless["ann"] = cluster.UserRights{Name: "ann", Role: cluster.RoleUser}
			s.Models["m:latest"] = cluster.Desired{Name: "m", Digest: strings.Repeat("a", 64), Replicas: 1}
			night := func() (checksum string) {
				s.Version++
				b := backup.Of(s, time.Now(), true)
				node := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { _ = json.NewEncoder(w).Encode(b) }))
				defer node.Close()
				cmd := backupCommand()
				cmd.SetArgs([]string{file, "--api", node.URL})
				cmd.SetOut(io.Discard)
				if err := cmd.ExecuteContext(t.Context()); err != nil {
					t.Fatal(err)
				}
				return b.SHA256
			}
			first := night()
			tc.change(s)
			night()
			want := []string{night(), first}
			files, err := filepath.Glob(file + "*")
			if err != nil || len(files) != tc.files {
				t.Fatalf("want %d files, got %v: %v", tc.files, files, err)
			}
			for i, file := range files {
				if b, err := readBackup(file); err != nil || b.SHA256 != want[i] {
					t.Errorf("%s has version %d: %v", file, b.Version, err)
				}
			}
		})
	}
}

func TestABackupThatWindowsSavedAgainIsRead(t *testing.T) {
	b, file := backup.Of(cluster.NewState(), time.Now(), true), filepath.Join(t.TempDir(), "cluster.json")
	text, err := json.MarshalIndent(b, "", "  ")
	if err != nil {
		t.Fatal(err)
	}
	for _, saved := range []string{"\ufeff" + string(text), asUTF16(string(text))} {
		if err := os.WriteFile(file, []byte(saved), 0o600); err != nil {
			t.Fatal(err)
		}
		if got, err := readBackup(file); err != nil || got.SHA256 != b.SHA256 {
			t.Errorf("%.20q: %v", saved, err)
		}
	}
}
