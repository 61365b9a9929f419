package engine

import (
	"log/slog"
	"strings"
	"testing"
)

func TestACancelledResponseIsNotLoggedAsAnEngineError(t *testing.T) {
	for line, want := range map[string]bool{
		`level=ERROR msg="streamResponse failed to encode json error" error="write: broken pipe"`: false,
		`level=ERROR msg="error loading llama server" error="out of memory"`:                      true,
	} {
		var log strings.Builder
		logLine(t.Context(), slog.New(slog.NewTextHandler(&log, nil)), line, false)
		if logged := log.Len() > 0; logged != want {
			t.Errorf("%s: logged is %t, want %t", line, logged, want)
		}
	}
}
