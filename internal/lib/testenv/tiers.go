package testenv

import (
	"flag"
	"os"
	"testing"
)

// leftToAnotherTier is the reason for a skip by which tools/testreport recognizes a test that some other tier must run.
const leftToAnotherTier = "`make test-all` runs this test"

// RunsLong reports whether the long tests are wanted: by a slower tier of the Makefile, or by somebody who names tests with -run.
// A TestMain must call flag.Parse first.
func RunsLong() bool {
	return os.Getenv("OLLAMAMAX_LONG") != "" || flag.Lookup("test.run").Value.String() != ""
}

// Long leaves a test out of `make test` and of a plain `go test`.
func Long(t testing.TB) {
	t.Helper()
	if !RunsLong() {
		t.Skip(leftToAnotherTier)
	}
}

// Computes is like Long, for a test that would take minutes under the race detector. Call it in the test function itself,
// because `make test-sim` finds such tests in the source.
func Computes(t testing.TB) {
	t.Helper()
	if hasRaceDetector {
		t.Skip(leftToAnotherTier + ", without the race detector")
	}
	Long(t)
}
