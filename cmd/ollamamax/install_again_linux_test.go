package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestInstallNamesOnlyAnotherVersionAsReplaced(t *testing.T) {
	for name, tc := range map[string]struct{ script, want string }{
		"an older version": {"echo ollamamax 0.9.0 linux/amd64", "Replaced OllamaMax 0.9.0 with " + version + ".\n"},
		"the same version": {"echo " + versionText(), ""},
		"a broken program": {"echo cannot execute; exit 1", ""},
	} {
		program := filepath.Join(t.TempDir(), "ollamamax")
		if err := os.WriteFile(program, []byte("#!/bin/sh\n"+tc.script), 0o700); err != nil {
			t.Fatal(err)
		}

		var out strings.Builder
		oldService{version: programVersion(t.Context(), program)}.printReplacement(&out)
		if out.String() != tc.want {
			t.Errorf("%s: got %q, want %q", name, out.String(), tc.want)
		}
	}
}
