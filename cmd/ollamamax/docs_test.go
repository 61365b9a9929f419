package main

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/ollamamax/ollamamax/internal/config"
)

// inDocs calls found with each match of a pattern's group in the README and the guides.
func inDocs(t *testing.T, pattern string, found func(file, match string)) {
	t.Helper()
	files, _ := filepath.Glob("../../docs/*.md") // the pattern is well-formed
	matches := 0
	for _, file := range append(files, "../../README.md") {
		text, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		for _, m := range regexp.MustCompile(pattern).FindAllStringSubmatch(string(text), -1) {
			found(file, m[1])
			matches++
		}
	}
	if matches == 0 {
		t.Errorf("nothing matches %s", pattern)
	}
}

// The tests in e2e run every line of a guide that begins with a machine's name and a $. A sentence may only name a command that such a line has.
func TestTheDocsNameOnlyCommandsThatATestRuns(t *testing.T) {
	parse := func(file, line string) string {
		cmd, rest, err := root().Find(strings.Fields(line))
		if err == nil {
			cmd.InitDefaultHelpFlag()
			err = cmd.ParseFlags(rest)
		}
		if err == nil && cmd.HasSubCommands() {
			err = cmd.ValidateArgs(cmd.Flags().Args())
		}
		if err != nil {
			t.Errorf("%s: ollamamax %s: %v", file, line, err)
		}
		return cmd.CommandPath()
	}
	typed := map[string]bool{"ollamamax": true}
	inDocs(t, `(?m)^\w+\$ (?:sudo (?:-u \w+ )?)?(?:\./)?ollamamax ([^|>#\n]+)`, func(file, line string) { typed[parse(file, line)] = true })
	inDocs(t, "(?m)(?:`|^    (?:\\w+\\$ )?)(?:sudo )?ollamamax ([^`#\n]+)", func(file, line string) {
		if !typed[parse(file, line)] {
			t.Errorf("%s names `ollamamax %s`, which no guide runs", file, line)
		}
	})
}

func TestTheSettingsInTheDocsExist(t *testing.T) {
	for _, pattern := range []string{"(?s)```yaml\n(.*?)```", "`(\\w+: \\{.*?\\})`"} {
		inDocs(t, pattern, func(file, settings string) {
			if _, err := config.Parse(file, []byte(settings)); err != nil {
				t.Errorf("%v\n%s", err, settings)
			}
		})
	}
}

func TestTheLinksInTheDocsLeadSomewhere(t *testing.T) {
	inDocs(t, `\]\(([^):]+)\)`, func(file, link string) {
		path, heading, _ := strings.Cut(link, "#")
		target := file
		if path != "" {
			target = filepath.Join(filepath.Dir(file), path)
		}
		text, err := os.ReadFile(target)
		if err != nil || heading != "" && !regexp.MustCompile(`(?mi)^#+ `+strings.ReplaceAll(heading, "-", `\W+`)+`\W?$`).Match(text) {
			t.Errorf("%s: there is no %s", file, link)
		}
	})
}
