//go:build linux

package main

import (
	"fmt"
	"os"
	"runtime"
	"strings"
	"time"
)

const (
	pageFile  = "docs/reference/benchmarks.md"
	chartFile = "docs/images/routing.svg"
)

// publish replaces one section of the page, and dates it.
func publish(title, markdown string) error {
	old, err := os.ReadFile(pageFile)
	if err != nil {
		return err
	}
	markdown += fmt.Sprintf("\n*Measured on %s, on %d cores.*\n", time.Now().Format(time.DateOnly), runtime.NumCPU())
	return os.WriteFile(pageFile, []byte(withSection(string(old), title, markdown)), 0o644)
}

// withSection returns the page with a section replaced or added. The other sections keep their text.
func withSection(page, title, markdown string) string {
	const heading = "\n## "
	byTitle := map[string]string{}
	for _, text := range strings.Split(page, heading)[1:] {
		oldTitle, _, _ := strings.Cut(text, "\n")
		byTitle[oldTitle] = heading + text
	}
	byTitle[title] = markdown
	page = introduction
	for _, t := range manualTables {
		page += byTitle[t.title]
	}
	for _, s := range sections {
		page += byTitle[s.title]
	}
	return page
}
