//go:build linux

package demo

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestTheDemoFindsAnOllamaOrSaysWhatToDo(t *testing.T) {
	for version, want := range map[string]string{
		"":        "found none on this machine: install it from https://ollama.com/download",
		"0.9.6":   "is 0.9.6: update it from https://ollama.com/download",
		"nothing": "is unknown: update it",
		"0.39.9":  "needs Ollama 0.40 or later",
		"0.40.0":  "",
		"1.2.0":   "",
	} {
		dir := t.TempDir()
		t.Setenv("PATH", dir)
		if version != "" {
			script := "#!/bin/sh\necho Warning: client version is " + version
			if err := os.WriteFile(filepath.Join(dir, "ollama"), []byte(script), 0o755); err != nil {
				t.Fatal(err)
			}
		}
		path, err := findOllama(t.Context(), "", dir)
		if want == "" && path != filepath.Join(dir, "ollama") || want != "" && (err == nil || !strings.Contains(err.Error(), want)) {
			t.Errorf("version %q: %q, %v", version, path, err)
		}
	}
}
