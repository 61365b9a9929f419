package setup

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/ollamamax/ollamamax/internal/service"
)

func TestInstallNamesOnlyAnotherVersionAsReplaced(t *testing.T) {
	const version = "0.11.0"
	for name, tc := range map[string]struct{ script, want string }{
		"an older version": {"echo ollamamax 0.9.0 linux/amd64", "Replaced OllamaMax 0.9.0 with " + version + ".\n"},
		"the same version": {"echo ollamamax " + version + " linux/amd64", ""},
		"a broken program": {"echo cannot execute; exit 1", ""},
	} {
		program := filepath.Join(t.TempDir(), "ollamamax")
		if err := os.WriteFile(program, []byte("#!/bin/sh\n"+tc.script), 0o700); err != nil {
			t.Fatal(err)
		}

		old := oldService{version: theseServices{}.ProgramVersion(t.Context(), service.Service{Program: program})}
		if got := old.replacementText(version); got != tc.want {
			t.Errorf("%s: got %q, want %q", name, got, tc.want)
		}
	}
}
