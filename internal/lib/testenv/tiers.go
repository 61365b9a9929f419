package testenv

import (
	"flag"
	"os"
	"slices"
	"strings"
	"testing"
)

// tiers are the names that a test may give to Tier. tools/tiers.mk says which target runs which.
var tiers = []string{
	"short",    // runs in `make test`
	"long",     // computes for seconds, as a simulated cluster does
	"heavy",    // would take minutes under the race detector
	"e2e",      // runs the built program
	"browser",  // drives the web UI
	"releases", // needs an earlier release or its data
	"parity",   // compares a node with Ollama alone

	// A test names these beside its own tier.
	"ci",      // runs for every change
	"figures", // checks a time, which needs an idle machine
}

// Tier skips a test unless one of its tiers is wanted. Call it first in the test. A test that does not call it runs in `make test`,
// and in every other tier that takes its package.
//
// The variable OLLAMAMAX_TIERS lists the wanted tiers, with commas between them. Without it, -run runs the tests of every tier.
func Tier(t testing.TB, tier string, more ...string) {
	t.Helper()
	own := append([]string{tier}, more...)
	for _, name := range slices.Concat(own, namedTiers()) {
		if !slices.Contains(tiers, name) {
			t.Fatalf("there is no tier %q: in the test and in OLLAMAMAX_TIERS, use one of %s", name, strings.Join(tiers, ", "))
		}
	}

	if !slices.ContainsFunc(own, Wants) {
		// tools/testreport reads this attribute, so that `make test-all` fails if no tier has run the test.
		t.Attr("left-to", tier)
		t.Skipf("`make test-all` runs the tier %s", tier)
	}
}

// Wants reports whether the tests of a tier run. A TestMain must call flag.Parse first.
func Wants(tier string) bool {
	if named := namedTiers(); named != nil {
		return slices.Contains(named, tier)
	}
	return flag.Lookup("test.run").Value.String() != ""
}

// IsChosen reports whether somebody has asked for certain tiers or tests, as a plain `go test ./...` does not.
// A TestMain must call flag.Parse first.
func IsChosen() bool {
	return namedTiers() != nil || Wants("short")
}

func namedTiers() []string {
	list := os.Getenv("OLLAMAMAX_TIERS")
	if list == "" {
		return nil
	}
	return strings.Split(list, ",")
}
