package engine

import (
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

func TestAnEngineThatRespondsWithAnErrorIsDownWithItsText(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/api/tags" {
			http.Error(w, `{"error":"mkdir /mnt/models: permission denied\u001b[2J"}`, http.StatusInternalServerError)
			return
		}
		_, _ = io.WriteString(w, `{"version":"0.33.0","models":[]}`)
	}))
	defer server.Close()

	e := newEngine(t, Config{URL: server.URL})
	e.update(t.Context(), true)
	got := e.Status().Engine
	hasText := strings.Contains(got.Why, "status 500: mkdir /mnt/models: permission denied") && !strings.Contains(got.Why, "\x1b")
	if got.Condition != cluster.EngineDown || got.Cause != cluster.CauseErrorResponse || !hasText {
		t.Errorf("got %s (%s): %q, want it down with its own error as plain text", got.Condition, got.Cause, got.Why)
	}
}

func TestAnEngineThatFailsToStartPassesOnItsError(t *testing.T) {
	if runtime.GOOS == "windows" {
		t.Skip("the engine is a shell script")
	}
	script := filepath.Join(t.TempDir(), "ollama")
	if err := os.WriteFile(script, []byte("#!/bin/sh\necho 'Error: mkdir /mnt/models: permission denied'\nexit 1\n"), 0o700); err != nil {
		t.Fatal(err)
	}

	err := newEngine(t, Config{Command: script}).runOnce(t.Context())
	if want := "exit status 1: Error: mkdir /mnt/models: permission denied"; err == nil || err.Error() != want {
		t.Errorf("got %v, want %q", err, want)
	}
}
