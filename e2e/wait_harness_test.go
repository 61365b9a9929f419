package e2e

import (
	"os"
	"testing"
	"time"
)

// patience is the one limit of every wait. It ends a test that hangs, and says nothing about speed.
var patience = choosePatience()

func choosePatience() time.Duration {
	// Some of the third-party programs of `make field` need many minutes to start.
	if os.Getenv("OLLAMAMAX_FIELD") != "" {
		return 15 * time.Minute
	}

	// Ollama unloads an idle model after five minutes, which a test must not mistake for the effect of a command.
	return 4 * time.Minute
}

// eventually waits until ok returns true, and fails the test if that takes longer than patience.
func eventually(t *testing.T, what string, ok func() bool) {
	t.Helper()
	for began := time.Now(); !ok(); {
		waited, pause := time.Since(began), 20*time.Millisecond
		if waited > patience {
			t.Fatalf("not within %v: %s", patience, what)
		}
		if !quiet { // each check takes CPU time from other tests, so a long wait checks less often
			pause = min(max(pause, waited/20), 200*time.Millisecond)
		}
		time.Sleep(pause)
	}
}

// checkFigure requires that something has taken no longer than limit, but only in `make figures`, because a busy machine can miss any limit.
// So its test must also name the tier "figures".
func checkFigure(t *testing.T, what string, took, limit time.Duration) {
	t.Helper()
	if quiet && took > limit {
		t.Errorf("%s took %v, want at most %v", what, took.Round(time.Millisecond), limit)
	}
}
