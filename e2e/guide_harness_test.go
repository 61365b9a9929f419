package e2e

import (
	"fmt"
	"os"
	"regexp"
	"strings"
	"testing"
	"time"
)

// step is a command in a guide with the output that the guide shows, or settings for a machine.
type step struct {
	place            string // file and line
	machine, command string // settings have no command
	shows            []string
	given            string // a comment before the step, which says what happens to the machines
}

// steps reads a guide in docs/. A typed line begins with a machine's name and a $, and its output follows. Settings begin with "# on" and a machine's name.
func steps(t *testing.T, name string) (all []step) {
	t.Helper()
	guide, err := os.ReadFile("../docs/" + name)
	if err != nil {
		t.Fatal(err)
	}
	begins, within, given := regexp.MustCompile(`^(?:(\w+)\$ (.*?)(?:  +#.*)?|# on (\w+).*)$`), false, ""
	for i, line := range strings.Split(string(guide), "\n") {
		found := begins.FindStringSubmatch(line)
		switch {
		case strings.HasPrefix(line, "<!-- "):
			given = strings.Trim(line, "<!-> ")
		case strings.HasPrefix(line, "```"):
			within = !within
		case within && found != nil:
			all = append(all, step{place: fmt.Sprintf("%s:%d", name, i+1), machine: found[1] + found[3], command: found[2], given: given})
			given = ""
		case within && len(all) > 0: // a picture may come first
			all[len(all)-1].shows = append(all[len(all)-1].shows, line)
		}
	}
	if len(all) == 0 {
		t.Fatalf("%s has no commands", name)
	}
	return all
}

var number = regexp.MustCompile(`\d+(\\\.\d+)*( [kMG]B)?`)

// isIn tells whether the output has the lines that the guide shows, in their order. A … stands for anything, a number for any
// number or size, and one space for several.
func (s step) isIn(output string) bool {
	var lines []string
	for _, line := range s.shows {
		words := strings.Fields(number.ReplaceAllLiteralString(regexp.QuoteMeta(line), `[\d.]+(\s[kMG]B)?`))
		lines = append(lines, `(?m:^)\s*`+strings.ReplaceAll(strings.Join(words, `\s+`), "…", ".*")+`\s*(?m:$)`)
	}
	return regexp.MustCompile(strings.Join(lines, `(?s:.*)`)).MatchString(output)
}

// reader is a person who does what guides say.
type reader struct {
	t          *testing.T
	types      func(step) (output string, err error)
	sets       func(machine, settings string)
	token, key string // the last ones that a command printed
}

func (r *reader) follow(guide []step) {
	r.t.Helper()
	for _, s := range guide {
		if s.command == "" {
			r.sets(s.machine, strings.Join(s.shows, "\n")+"\n")
			continue
		}
		s.command = strings.NewReplacer("omx1-…", r.token, "omx_…", r.key).Replace(s.command)
		began := time.Now()
		text, err := r.types(s)
		for s.given = ""; (err != nil && len(s.shows) > 0 || !s.isIn(text)) && time.Since(began) < time.Minute; { // a person looks again
			time.Sleep(500 * time.Millisecond)
			text, err = r.types(s)
		}
		if err != nil || !s.isIn(text) {
			r.t.Fatalf("%s: %s: %v\n%s", s.place, s.command, err, text)
		}
		switch first, _, _ := strings.Cut(text, "\n"); {
		case strings.HasPrefix(first, "omx1-"):
			r.token = first
		case strings.HasPrefix(first, "omx_"):
			r.key = first
		}
		r.t.Logf("%s$ %.100s  (%.1f s)\n%.600s", s.machine, s.command, time.Since(began).Seconds(), text)
	}
}
