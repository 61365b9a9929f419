package main

import (
	"regexp"
	"slices"
	"strings"
	"time"
)

// test names a test or a subtest. Without a name, it is the program of its package.
type test struct{ pkg, name string }

func (t test) String() string { return strings.TrimSpace(t.pkg + " " + t.name) }

// contains reports whether a test is t or runs inside it.
func (t test) contains(other test) bool {
	isInside := t.name == "" || t.name == other.name || strings.HasPrefix(other.name, t.name+"/")
	return t.pkg == other.pkg && isInside
}

// watchdog has the tests that have begun and not ended. The timeout of `go test` cannot replace it, because that covers a whole
// package, and must allow for all of its tests.
type watchdog map[test]*progress

type progress struct {
	at       time.Time // when the test or one inside it last began, paused, continued or ended
	isPaused bool      // it waits for its turn after t.Parallel
}

// verdictLine is the output with which a test ends. `go test` holds back the event for a parallel test's end until another test reports.
var verdictLine = regexp.MustCompile(`^\s*--- (PASS|FAIL|SKIP): `)

func (w watchdog) add(e event, now time.Time) {
	t := test{e.Package, e.Test}
	hasEnded := e.isEnd() || (t.name != "" && verdictLine.MatchString(e.Output))
	switch {
	case slices.Contains([]string{"start", "run", "pause", "cont"}, e.Action):
		w[t] = &progress{isPaused: e.Action == "pause"}
	case !hasEnded:
		// Output does not reset the timeout, because a test can log while it hangs.
		return
	}

	for other, p := range w {
		if other.contains(t) {
			p.at = now
		}
		if hasEnded && t.contains(other) {
			delete(w, other)
		}
	}
}

// stillSince returns the innermost test that has made no progress since a time.
func (w watchdog) stillSince(limit time.Time) (hung test, found bool) {
	for t, p := range w {
		if p.at.After(limit) || w.awaitsTurn(t) {
			continue
		}
		if !found || hung.contains(t) {
			hung = t
			found = true
		}
	}
	return hung, found
}

// awaitsTurn reports whether a test, or one inside it, is paused while others of its package run. Those are watched instead.
func (w watchdog) awaitsTurn(t test) bool {
	if w[t].isPaused {
		return true
	}

	var hasPaused, othersRun bool
	for other, p := range w {
		if t.contains(other) {
			hasPaused = hasPaused || p.isPaused
		} else if other.pkg == t.pkg && !other.contains(t) {
			othersRun = othersRun || !p.isPaused
		}
	}
	return hasPaused && othersRun
}
