//go:build linux

package main

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

func TestOnlyCompletelyMeasuredSectionsAreRewritten(t *testing.T) {
	const introduction = "# Results\n"
	const partial, complete, other = "\n## Load balancing\n\nold\n", "\n## Memory per stream\n\nstale\n", "\n## Idle nodes\n\nold\n"
	t.Chdir(t.TempDir())
	if err := os.MkdirAll(filepath.Dir(resultsFile), 0o700); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(resultsFile, []byte(introduction+partial+complete+other), 0o600); err != nil {
		t.Fatal(err)
	}
	row := map[string][]figures{ollamamax: {{memory: 1024}, {memory: 3072}}}
	if err := report(results{slowStreams: row, "three unequal nodes": row}, 2); err != nil {
		t.Fatal(err)
	}
	text, err := os.ReadFile(resultsFile)
	if err != nil {
		t.Fatal(err)
	}
	page := string(text)
	if !strings.HasPrefix(page, introduction+partial) || !strings.HasSuffix(page, other) {
		t.Errorf("a section that was not measured completely has changed:\n%s", page)
	}
	for part, want := range map[string]int{"stale": 0, "| 2 (1 – 3) |": 1, "Measured on": 1} {
		if got := strings.Count(page, part); got != want {
			t.Errorf("the page has %q %d times, want %d:\n%s", part, got, want, page)
		}
	}
}

func TestEachSectionStandsOnItsPage(t *testing.T) {
	t.Chdir("..")
	var titles []string
	for _, table := range manualTables {
		titles = append(titles, table.title)
	}
	for _, s := range sections {
		titles = append(titles, s.title)
	}

	for _, title := range titles {
		file := resultsFile
		if slices.Contains(manualSections, title) {
			file = manualFile
		}
		if text, err := os.ReadFile(file); !strings.Contains(string(text), "\n## "+title+"\n") {
			t.Errorf("%s has no section %q (%v)", file, title, err)
		}
	}
}
