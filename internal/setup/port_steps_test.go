//go:build unix

package setup

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// Homebrew reads this file as lines of KEY=value, and the last line for a key counts.
func TestTheStepForHomebrewKeepsTheUsersLines(t *testing.T) {
	for _, before := range []string{"", "OLLAMA_HOST=0.0.0.0\nOLLAMA_KEEP_ALIVE=1h"} {
		home := filepath.Join(t.TempDir(), "a home")
		file := filepath.Join(home, ".homebrew", "services", "ollama.env")
		if before != "" {
			if err := os.MkdirAll(filepath.Dir(file), 0o700); err != nil {
				t.Fatal(err)
			}
			if err := os.WriteFile(file, []byte(before), 0o600); err != nil {
				t.Fatal(err)
			}
		}

		step := exec.CommandContext(t.Context(), "/bin/sh", "-c", strings.Split(homebrewService.Move, "`")[1])
		step.Env = []string{"HOME=" + home, "PATH=/usr/bin:/bin"}
		output, err := step.CombinedOutput()
		got, _ := os.ReadFile(file)
		if want := before + "\nOLLAMA_HOST=127.0.0.1:11433\n"; err != nil || string(got) != want {
			t.Errorf("got the file %q and %v %s, want %q", got, err, output, want)
		}
	}
}

func TestTheManualWayBackOnWindowsDeletesTheVariable(t *testing.T) {
	if got := windowsApp.MoveBack; strings.Contains(got, "setx") || !strings.Contains(got, "[NullString]::Value") {
		t.Errorf("got %q, want a command that deletes OLLAMA_HOST", got)
	}
}
