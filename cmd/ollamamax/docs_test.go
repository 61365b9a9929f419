package main

import (
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/ollamamax/ollamamax/internal/config"
)

const repository = "../../"

// textsOf returns the text of the files that match the patterns, by their paths in the repository.
func textsOf(t *testing.T, patterns ...string) map[string]string {
	t.Helper()
	texts := map[string]string{}
	for _, pattern := range patterns {
		files, _ := filepath.Glob(repository + pattern) // the patterns are well-formed
		for _, file := range files {
			text, err := os.ReadFile(file)
			if err != nil {
				t.Fatal(err)
			}
			texts[strings.TrimPrefix(filepath.ToSlash(file), repository)] = string(text)
		}
	}
	return texts
}

const chartReadme = "deploy/helm/ollamamax/README.md"

// manual returns the README, the guides, the reference and the guide to Kubernetes.
func manual(t *testing.T) map[string]string {
	t.Helper()
	return textsOf(t, "README.md", "docs/*.md", "docs/reference/*.md", chartReadme)
}

// inPages calls found with each match of a pattern's group.
func inPages(t *testing.T, pages map[string]string, pattern string, found func(file, match string)) {
	t.Helper()
	matches := 0
	for _, file := range slices.Sorted(maps.Keys(pages)) {
		for _, m := range regexp.MustCompile(pattern).FindAllStringSubmatch(pages[file], -1) {
			found(file, m[1])
			matches++
		}
	}
	if matches == 0 {
		t.Errorf("nothing matches %s", pattern)
	}
}

// testedApart has the commands that no guide types, each with a test that runs it.
var testedApart = map[string]string{
	"ollamamax cancel":   "cmd/ollamamax/cluster_cancel_test.go",
	"ollamamax failover": "cmd/ollamamax/failover_test.go",
	"ollamamax leave":    "cmd/ollamamax/cluster_members_test.go",
	"ollamamax repair":   "cmd/ollamamax/cluster_repair_test.go",
	"ollamamax report":   "e2e/report_test.go",
	"ollamamax selftest": "e2e/selftest_test.go",
}

// The tests in e2e run every line of a guide that begins with a machine's name and a $. A sentence in the README or a guide may
// only name a command that such a line has, or that is tested apart. The reference may name any command that exists.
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
	pages, typed := manual(t), map[string]bool{"ollamamax": true}
	for command, test := range testedApart {
		last := command[strings.LastIndex(command, " ")+1:]
		typed[command] = regexp.MustCompile(`[" ]` + last + `[" ]`).MatchString(textsOf(t, test)[test])
	}
	inPages(t, pages, `(?m)^\w+\$ (?:sudo (?:-u \w+ )?)?(?:\./)?ollamamax ([^|>#\n]+)`, func(file, line string) {
		typed[parse(file, line)] = true
	})
	inPages(t, pages, "(?m)(?:\\B`|^    (?:\\w+\\$ )?)(?:sudo )?ollamamax ([^\\d`#\n][^`#\n]*)", func(file, line string) {
		if !typed[parse(file, line)] && !strings.HasPrefix(file, "docs/reference/") {
			t.Errorf("%s names `ollamamax %s`, which no guide runs", file, line)
		}
	})
}

func TestTheSettingsInTheDocsExist(t *testing.T) {
	for _, pattern := range []string{"(?s)```yaml\n(.*?)```", "`(\\w+: \\{.*?\\})`"} {
		inPages(t, manual(t), pattern, func(file, settings string) {
			if strings.HasPrefix(settings, "# ~/") || strings.Contains(settings, "in values.yaml\n") { // the file of another program
				return
			}
			if _, err := config.Parse(file, []byte(settings)); err != nil {
				t.Errorf("%v\n%s", err, settings)
			}
		})
	}
}

var (
	codeBlock   = regexp.MustCompile("(?s)```.*?```")
	headingLine = regexp.MustCompile(`(?m)^#+ (.*)$`)
	notInAnchor = regexp.MustCompile(`[^\w -]`)
)

// anchorsOf returns the anchors that GitHub gives to the headings of a page.
func anchorsOf(page string) (anchors []string) {
	for _, m := range headingLine.FindAllStringSubmatch(codeBlock.ReplaceAllString(page, ""), -1) {
		anchors = append(anchors, strings.ReplaceAll(notInAnchor.ReplaceAllString(strings.ToLower(m[1]), ""), " ", "-"))
	}
	return anchors
}

func TestTheLinksInTheDocsLeadSomewhere(t *testing.T) {
	pages := manual(t)
	maps.Copy(pages, textsOf(t, "*.md"))
	maps.Copy(pages, sourcesOf(t, []string{"bench", "e2e", "internal", "tools"}, ".md"))
	inPages(t, pages, `(?:\]\(|\bsrc=")([^):"]+)[)"]`, func(file, link string) {
		path, anchor, _ := strings.Cut(link, "#")
		target := file
		if path != "" {
			target = filepath.Join(filepath.Dir(file), path)
		}
		text, err := os.ReadFile(repository + target)
		if err != nil || anchor != "" && !slices.Contains(anchorsOf(string(text)), anchor) {
			t.Errorf("%s: there is no %s", file, link)
		}
	})
}

func TestTheReadmeLeadsToEveryPage(t *testing.T) {
	const index = "docs/README.md"
	pages := manual(t)
	if !strings.Contains(pages["README.md"], "("+index+")") {
		t.Errorf("README.md has no link to %s", index)
	}

	for file := range pages {
		link, inDocs := strings.CutPrefix(file, "docs/")
		if inDocs && file != index && !strings.Contains(pages[index], "("+link+")") {
			t.Errorf("%s has no link to %s", index, file)
		}
	}
}
