package engine

import (
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"runtime/debug"
	"strings"
	"testing"

	"github.com/ollamamax/ollamamax/internal/dialect"
	"github.com/ollamamax/ollamamax/internal/logfile"
)

func TestACancelledResponseIsNotLoggedAsAnEngineError(t *testing.T) {
	for line, want := range map[string]bool{
		`level=ERROR msg="streamResponse failed to encode json error" error="write: broken pipe"`: false,
		`level=ERROR msg="error loading llama server" error="out of memory"`:                      true,
	} {
		var log strings.Builder
		logLine(t.Context(), slog.New(slog.NewTextHandler(&log, nil)), logfile.EngineLine{Text: line}, false)
		if logged := log.Len() > 0; logged != want {
			t.Errorf("%s: logged is %t, want %t", line, logged, want)
		}
	}
}

func TestReportsKeepAnEnginesStartErrorsWithoutItsEnvironment(t *testing.T) {
	server := httptest.NewServer(http.NotFoundHandler())
	defer server.Close()
	e, dir := added(t, Config{URL: server.URL}, Deps{}), t.TempDir()
	log, finish := logfile.Keep(dir, slog.New(slog.NewTextHandler(io.Discard, nil)))
	defer debug.SetCrashOutput(nil, debug.CrashOptions{}) // closes the crash file
	e.deps.Log, e.cfg.Env = log, map[string]string{"HF_TOKEN": "private-token"}
	post := func() { _, _ = e.statusOf(t.Context(), http.MethodPost, dialect.ChatCompletionsRoute) }
	for _, use := range []func(){post, e.noteResponse, post} {
		output := e.newOutputLogger(t.Context())
		output("Error: private-token: not a directory", false)
		use()
		output("Error: a private prompt", false)
	}
	finish(nil)
	if got := logfile.Recent(dir); strings.Count(got, "not a directory") != 3 || strings.Contains(got, "private") {
		t.Error(got)
	}
}

func TestReportsKeepTheCauseOfOllamasFirstFailedLoad(t *testing.T) {
	const text = `time=2026-12-29T16:38:14.500Z level=INFO source=sched.go:692 msg="Load failed" model=/models/blobs/sha256-1 ` +
		`error="llama-server process has terminated: exit status 1: error loading model: tensor 'blk.0.ffn_up.weight' not found"`
	dir := t.TempDir()
	log, finish := logfile.Keep(dir, slog.New(slog.NewTextHandler(io.Discard, nil)))
	defer debug.SetCrashOutput(nil, debug.CrashOptions{}) // closes the crash file
	logLine(t.Context(), log, logfile.EngineLine{Text: text, Masked: text, HadInput: true}, false)
	finish(nil)
	if got := logfile.Recent(dir); !strings.Contains(got, "ffn_up") {
		t.Errorf("the log for reports has %q", got)
	}
}
