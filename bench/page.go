//go:build linux

package main

import (
	"fmt"
	"os"
	"runtime"
	"slices"
	"strings"
	"time"
)

const (
	resultsFile = "bench/README.md"
	manualFile  = "docs/reference/benchmarks.md"
	chartFile   = "docs/images/routing.svg"
)

// manualSections stand in the manual. All other sections stand with the full results.
var manualSections = []string{"Latency overhead", "Throughput"}

// publish replaces one section of its page, and dates it.
func publish(title, markdown string) error {
	file := resultsFile
	if slices.Contains(manualSections, title) {
		file = manualFile
	}
	old, err := os.ReadFile(file)
	if err != nil {
		return err
	}

	markdown += fmt.Sprintf("\n*Measured on %s, on %d cores.*\n", time.Now().Format(time.DateOnly), runtime.NumCPU())
	return os.WriteFile(file, []byte(withSection(string(old), title, markdown)), 0o644)
}

// withSection returns the page with a section replaced, or added at its end. The rest of the page keeps its text.
func withSection(page, title, markdown string) string {
	const heading = "\n## "
	before, rest, _ := strings.Cut(page, heading+title+"\n")
	if _, after, found := strings.Cut(rest, heading); found {
		return before + markdown + heading + after
	}
	return before + markdown
}
