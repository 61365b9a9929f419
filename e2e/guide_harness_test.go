package e2e

import (
	"cmp"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/lib/testenv"
)

// step is a command in a guide with the output that the guide shows, or settings for a machine.
type step struct {
	place            string // file and line
	section          string // the heading above it
	machine, command string // settings have no command
	shows            []string
	given            string // a comment before the step, which says what happens to the machines
	followed         *bool  // nil if the step is not from a guide
}

// stepLine matches a typed line, or the first line of settings.
var stepLine = regexp.MustCompile(`^(?:(\w+)\$ (.*?)(?:  +#.*)?|# on (\w+).*)$`)

// steps reads a guide in docs/, or only the sections with the given headings. The guide's title stands for the text above
// its first section. A typed line begins with a machine's name and a $, and its output follows. Settings begin with "# on"
// and a machine's name. The test fails if it ends without having followed each step.
func steps(t *testing.T, name string, sections ...string) []step {
	t.Helper()
	all := stepsOf(name, string(contentOf(t, "../docs", name)))
	for _, heading := range sections {
		if !slices.ContainsFunc(all, func(s step) bool { return s.section == heading }) {
			t.Fatalf("%s has no commands under the heading %q", name, heading)
		}
	}
	if len(sections) > 0 {
		all = slices.DeleteFunc(all, func(s step) bool { return !slices.Contains(sections, s.section) })
	}
	if len(all) == 0 {
		t.Fatalf("%s has no commands", name)
	}
	t.Cleanup(func() {
		for _, s := range all {
			if !*s.followed && !t.Failed() && !t.Skipped() {
				t.Errorf("%s: the test has not followed this step; if another test does, say so with leftToAnotherTest", s.place)
			}
		}
	})
	return slices.Clone(all) // the caller may change the list
}

// stepsOf returns all steps in the text of a guide.
func stepsOf(name, guide string) (all []step) {
	inBlock, inStep, given, section := false, false, "", ""
	for i, line := range strings.Split(guide, "\n") {
		found := stepLine.FindStringSubmatch(line)
		switch {
		case !inBlock && strings.HasPrefix(line, "#"):
			section = strings.TrimLeft(line, "# ")
		case strings.HasPrefix(line, "<!-- "):
			given = strings.Trim(line, "<!-> ")
		case strings.HasPrefix(line, "```"):
			inBlock, inStep = !inBlock, false
		case inBlock && found != nil:
			place := fmt.Sprintf("%s:%d", name, i+1)
			machine := found[1] + found[3]
			all = append(all, step{place: place, section: section, machine: machine, command: found[2], given: given, followed: new(bool)})
			inStep, given = true, ""
		case inStep:
			all[len(all)-1].shows = append(all[len(all)-1].shows, line)
		}
	}
	return all
}

// leftToAnotherTest excuses this test from steps that another test follows.
func leftToAnotherTest(guide ...step) {
	for _, s := range guide {
		*s.followed = true
	}
}

// appendTo adds a guide's settings to a configuration file.
func appendTo(t *testing.T, file, settings string) {
	t.Helper()
	if err := os.WriteFile(file, append(contentOf(t, file), settings...), 0o600); err != nil {
		t.Fatal(err)
	}
}

// Both patterns match in a text that regexp.QuoteMeta has quoted.
var (
	anyNumber    = regexp.MustCompile(`\d+(\\\.\d+)*( [kMGT]B)?`)
	dottedNumber = regexp.MustCompile(`\d+(\\\.\d+)+( [kMGT]B)?`) // a size, a version or an address
)

// isIn tells whether the output has the lines that the guide shows, in their order. A number stands for any number or size.
func (s step) isIn(output string) bool { return s.matches(output, anyNumber, anyLines) }

// isAll tells whether the guide shows all of the output. Only sizes, versions and addresses may differ.
func (s step) isAll(output string) bool { return s.matches(output, dottedNumber, "") }

const anyLines = `(?:.*\n)*`

// matches compares an output with what the guide shows. A … stands for any text, and alone in its line for any lines. Empty
// lines and the width of columns do not count. between is the pattern of what may stand around each line.
func (s step) matches(output string, varying *regexp.Regexp, between string) bool {
	pattern := between
	for _, line := range narrowLines(strings.Join(s.shows, "\n")) {
		if line == "…" {
			pattern += anyLines
			continue
		}
		line = varying.ReplaceAllLiteralString(regexp.QuoteMeta(line), `[\d.]+( [kMGT]B)?`)
		pattern += strings.ReplaceAll(line, "…", ".*") + `\n` + between
	}
	var printed strings.Builder
	for _, line := range narrowLines(output) {
		printed.WriteString(line + "\n")
	}
	return regexp.MustCompile(`^` + pattern + `$`).MatchString(printed.String())
}

// narrowLines returns the lines of a text that are not empty, with one space between two words.
func narrowLines(text string) (lines []string) {
	for line := range strings.Lines(text) {
		if words := strings.Fields(line); len(words) > 0 {
			lines = append(lines, strings.Join(words, " "))
		}
	}
	return lines
}

// reader is a user who does what guides say.
type reader struct {
	t          *testing.T
	types      func(step) (output string, err error)
	sets       func(machine, settings string)
	strict     bool   // the guide must show all that a command prints
	token, key string // the last ones that a command printed
}

var (
	printedToken = regexp.MustCompile(`omx1-[\w-]+`)
	printedKey   = regexp.MustCompile(`(?m)^omx_\w+$`)
)

func (r *reader) follow(guide []step) {
	r.t.Helper()
	for _, s := range guide {
		if s.followed != nil {
			*s.followed = true
		}
		if s.command == "" {
			r.sets(s.machine, strings.Join(s.shows, "\n")+"\n")
			continue
		}
		s.command = strings.NewReplacer("omx1-…", r.token, "omx_…", r.key).Replace(s.command)
		shown := s.isIn
		if r.strict {
			shown = s.isAll
		}
		began := time.Now()
		text, err := r.types(s)
		for s.given = ""; (err != nil && len(s.shows) > 0 || !shown(text)) && time.Since(began) < patience; { // a user looks again
			time.Sleep(500 * time.Millisecond)
			text, err = r.types(s)
		}
		if err != nil || !shown(text) {
			r.t.Fatalf("%s: %s: %v\n%s\nThe guide shows:\n%s", s.place, s.command, err, text, strings.Join(s.shows, "\n"))
		}
		r.token = cmp.Or(printedToken.FindString(text), r.token)
		r.key = cmp.Or(printedKey.FindString(text), r.key)
		r.t.Logf("%s$ %.100s  (%.1f s)", s.machine, s.command, time.Since(began).Seconds())
		if testing.Verbose() { // otherwise it would bury a failure
			r.t.Logf("%.1500s", text)
		}
	}
}

func TestAGuideMustShowWhatACommandPrints(t *testing.T) {
	testenv.Tier(t, "e2e")
	const output = "3 nodes, 3 up\n\nNAME  DISK\nmini  1.5 TB\n"
	for _, c := range []struct {
		shows   string
		in, all bool
	}{
		{"3 nodes, 3 up\nNAME DISK\nmini 61.2 GB", true, true},
		{"3 nodes, …\n…", true, true},
		{"3 nodes, 2 up\n…", true, false},
		{"NAME DISK", true, false},
		{"", true, false},
		{"NAME\n…", false, false},
		{"mini …\nNAME DISK", false, false},
	} {
		s := step{shows: strings.Split(c.shows, "\n")}
		if in, all := s.isIn(output), s.isAll(output); in != c.in || all != c.all {
			t.Errorf("%q: is in the output: %v, is all of it: %v", c.shows, in, all)
		}
	}
}
