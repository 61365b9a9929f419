package main

import (
	"cmp"
	"fmt"
	"io"
	"maps"
	"path"
	"slices"
	"strings"
	"time"
)

const (
	progressEvery = 30 * time.Second
	excerptLines  = 20
	slowestTests  = 5
	// leftAttribute is set by internal/lib/testenv when it leaves a test to another tier.
	leftAttribute = "left-to"
)

type reporter struct {
	out     io.Writer
	results io.Writer

	pending map[string][]event // each package's output, without that of the tests that have passed or were skipped
	left    map[test]bool
	seconds map[test]float64 // of each top-level test, or of its longest subtest, because parallel subtests do not count for their parent
	hung    test
	passed  int
	shownAt time.Time
}

func newReporter(out, results io.Writer) *reporter {
	return &reporter{
		out:     out,
		results: results,
		pending: map[string][]event{},
		left:    map[test]bool{},
		seconds: map[test]float64{},
		shownAt: time.Now(),
	}
}

func (r *reporter) add(e event) {
	// The other packages were stopped with the one that hung, and their goroutines would bury its own.
	isBystander := r.hung.pkg != "" && e.Package != "" && e.Package != r.hung.pkg
	if isBystander {
		return
	}

	// The goroutines of a hang count as the output of the last test that has reported, even if that has passed.
	if e.Action == "output" && r.hung.pkg != "" {
		e.Test = ""
	}

	switch {
	case e.Action == "build-output":
		fmt.Fprint(r.out, e.Output)
	case e.Action == "output" && !strings.HasPrefix(e.Output, "=== "):
		r.pending[e.Package] = append(r.pending[e.Package], e)
	case e.Action == "attr" && e.Key == leftAttribute:
		r.left[test{e.Package, e.Test}] = true
	case e.isEnd() && e.Test != "":
		r.endTest(e)
	case e.isEnd():
		r.endPackage(e)
	}
}

func (r *reporter) endTest(e event) {
	var output strings.Builder
	r.pending[e.Package] = slices.DeleteFunc(r.pending[e.Package], func(line event) bool {
		if line.Test == e.Test {
			output.WriteString(line.Output)
		}
		return line.Test == e.Test
	})

	result := e.Action
	switch {
	case result == "fail":
		fmt.Fprint(r.out, output.String())
		for _, line := range excerpt(output.String()) {
			fmt.Fprintf(r.results, "said\t%s\t%s\t%s\n", e.Package, e.Test, line)
		}
	case result == "skip" && r.left[test{e.Package, e.Test}]:
		result = "left"
	case result == "pass" && !strings.Contains(e.Test, "/"):
		r.passed++
	}
	fmt.Fprintf(r.results, "%s\t%s\t%s\n", result, e.Package, e.Test)

	topLevel, _, _ := strings.Cut(e.Test, "/")
	top := test{e.Package, topLevel}
	r.seconds[top] = max(r.seconds[top], e.Elapsed)

	if time.Since(r.shownAt) >= progressEvery {
		fmt.Fprintf(r.out, "    %d tests have passed so far\n", r.passed)
		r.shownAt = time.Now()
	}
}

// excerpt returns the lines that most likely say why a test has failed. They come before the logs that the harness of e2e appends.
func excerpt(output string) []string {
	lines := strings.Split(strings.TrimRight(output, "\n"), "\n")
	if logs := slices.IndexFunc(lines, func(line string) bool { return strings.HasSuffix(line, " wrote:") }); logs > 0 {
		lines = lines[:logs]
	}
	return lines[max(0, len(lines)-excerptLines):]
}

// endPackage prints a package's verdict. After a panic or a hang, the pending output also has the tests that never ended.
func (r *reporter) endPackage(e event) {
	for _, line := range r.pending[e.Package] {
		if e.Action == "fail" || strings.HasPrefix(line.Output, "ok ") {
			fmt.Fprint(r.out, line.Output)
		}
	}

	// After a timeout or a panic in a goroutine, no single test has failed.
	if e.Action == "fail" {
		fmt.Fprintf(r.results, "fail\t%s\t\n", e.Package)
	}
	delete(r.pending, e.Package)
	r.shownAt = time.Now()
}

func (r *reporter) failHung(hung test, why error) {
	r.hung = hung
	fmt.Fprintf(r.results, "said\t%s\t%s\t%v\n", hung.pkg, hung.name, why)
	fmt.Fprintf(r.results, "fail\t%s\t%s\n", hung.pkg, hung.name)
}

// printSlowest lists the slowest of the tests that took a second or longer.
func (r *reporter) printSlowest() {
	maps.DeleteFunc(r.seconds, func(_ test, seconds float64) bool { return seconds < 1 })
	slowest := slices.SortedFunc(maps.Keys(r.seconds), func(a, b test) int { return cmp.Compare(r.seconds[b], r.seconds[a]) })
	if len(slowest) > 0 {
		fmt.Fprintln(r.out, "The slowest tests:")
	}
	for _, t := range slowest[:min(len(slowest), slowestTests)] {
		fmt.Fprintf(r.out, "%6.0f s  %s %s\n", r.seconds[t], path.Base(t.pkg), t.name)
	}
}
