package main

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"
)

// outputCases collects the outputs of a test's cases, which share one file.
type outputCases []string

func (c *outputCases) add(title string, output any) {
	*c = append(*c, fmt.Sprintf("== %s\n%v\n", title, output))
}

// want is wantOutput for all cases. It sorts them by title, so that they may come from a map.
func (c *outputCases) want(t *testing.T, name string) {
	t.Helper()
	wantOutput(t, name, strings.Join(slices.Sorted(slices.Values(*c)), ""))
}

// output runs a command that must succeed. It returns standard output, and then standard error
// with a mark on each line.
func (n *fakeNode) output(t *testing.T, line string) string {
	t.Helper()
	stdout, stderr, err := n.run(t, strings.Fields(line)...)
	if err != nil {
		t.Errorf("%s: got %v, want no error", line, err)
	}
	return n.withoutURL(markStderr(stdout, stderr))
}

// withoutURL replaces the node's URL, whose port differs in each run.
func (n *fakeNode) withoutURL(output any) string {
	return strings.ReplaceAll(fmt.Sprint(output), n.URL, "http://NODE")
}

func markStderr(stdout, stderr string) string {
	for line := range strings.Lines(stderr) {
		stdout += "stderr: " + line
	}
	return stdout
}

// inLocalZone moves the UTC times in a response to the local time zone without changing their
// digits, so that a command prints the same times everywhere.
func inLocalZone(response string) string {
	return regexp.MustCompile(`20\d\d-\d\d-\d\dT[\d:.]+Z`).ReplaceAllStringFunc(response, func(utc string) string {
		local, _ := time.ParseInLocation("2006-01-02T15:04:05Z", utc, time.Local) // the pattern has checked it
		return local.Format(time.RFC3339Nano)
	})
}

// maskClock replaces the times of day in a text, together with their dates.
func maskClock(text string) string {
	return regexp.MustCompile(`(\d{4}-\d\d-\d\d )?\b\d\d:\d\d(:\d\d)?\b`).ReplaceAllString(text, "TIME")
}
