package main

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

// typedLine is a line that a page asks its reader to type.
type typedLine struct {
	Number   int
	Command  string
	Prompted bool // it has a machine's name and a $, as the steps that e2e follows
}

var (
	promptOfAMachine = regexp.MustCompile(`^\w+\$ `)
	trailingComment  = regexp.MustCompile(`\s+# .*$`)
	pathOfTheProgram = regexp.MustCompile(`(\./|bin/)ollamamax `)
)

// notTyped are the languages of blocks that hold files or pictures. All other blocks hold commands.
var notTyped = []string{"yaml", "toml", "json", "nginx", "mermaid", "text"}

// typedLines finds the commands in the code blocks of a page. What follows a prompted line in its block is output.
func typedLines(page string) (all []typedLine) {
	var fenced, isFile, inOutput, continued bool
	for i, line := range strings.Split(page, "\n") {
		text := strings.TrimSpace(line)
		if language, is := strings.CutPrefix(text, "```"); is {
			fenced, inOutput = !fenced, false
			isFile = fenced && slices.Contains(notTyped, language)
			continue
		}
		follows := continued
		if continued = strings.HasSuffix(text, ` \`); follows {
			continue // only the first line of a command counts
		}
		indented := strings.HasPrefix(line, "    ") || strings.HasPrefix(line, "\t")
		prompted := fenced && promptOfAMachine.MatchString(line)
		isCode := (fenced || indented) && !isFile && !inOutput
		if !prompted && (!isCode || text == "" || strings.HasPrefix(text, "#")) {
			continue
		}
		inOutput = prompted
		text = trailingComment.ReplaceAllString(promptOfAMachine.ReplaceAllString(text, ""), "")
		all = append(all, typedLine{i + 1, pathOfTheProgram.ReplaceAllString(text, "ollamamax "), prompted})
	}
	return all
}

func TestTypedLinesAreFoundInEachKindOfBlock(t *testing.T) {
	page := "text\n\n    make x\n\n```\na$ ./ollamamax y  # why\noutput\n```\n```yaml\nk: v\n```\n```sh\n# comment\nz \\\nz2\n```\n"
	want := []typedLine{{3, "make x", false}, {6, "ollamamax y", true}, {14, `z \`, false}}
	if diff := cmp.Diff(want, typedLines(page)); diff != "" {
		t.Error(diff)
	}
}

// textsOf returns the text of the files that match the patterns, by their base names.
func textsOf(t *testing.T, patterns ...string) map[string]string {
	t.Helper()
	texts := map[string]string{}
	for _, pattern := range patterns {
		files, _ := filepath.Glob(pattern) // the patterns are well-formed
		for _, file := range files {
			text, err := os.ReadFile(file)
			if err != nil {
				t.Fatal(err)
			}
			texts[filepath.Base(file)] = string(text)
		}
	}
	return texts
}

// followedPages returns the pages that a test in e2e reads with steps. Such a test fails unless it follows each step.
func followedPages(t *testing.T) map[string]bool {
	followed, call := map[string]bool{}, regexp.MustCompile(`\bsteps\([\w.]+, "([\w-]+\.md)"\)`)
	for _, source := range textsOf(t, "../../e2e/*_test.go") {
		for _, m := range call.FindAllStringSubmatch(source, -1) {
			followed[m[1]] = true
		}
	}
	return followed
}

// excusedLines returns the beginnings of the lines that docs/tested.md lists with a reason.
func excusedLines(tested string) (beginnings []string) {
	_, section, _ := strings.Cut(tested, "\n## Lines that `make test` does not type\n")
	section, _, _ = strings.Cut(section, "\n## ")
	for _, row := range regexp.MustCompile(`(?m)^\| ([^|]+) \| [^|]+ \|`).FindAllStringSubmatch(section, -1) {
		for _, m := range regexp.MustCompile("`([^`]+)`").FindAllStringSubmatch(row[1], -1) {
			beginnings = append(beginnings, m[1])
		}
	}
	return beginnings
}

func TestEveryTypedLineOfTheManualIsRunOrListedWithItsReason(t *testing.T) {
	pages := textsOf(t, "../../README.md", "../../CHANGELOG.md", "../../docs/*.md")
	followed, excused := followedPages(t), excusedLines(pages["tested.md"])
	run, needed := map[string]bool{}, map[string]bool{}
	for name, page := range pages {
		for _, line := range typedLines(page) {
			if line.Prompted && followed[name] {
				run[line.Command] = true
			} else if line.Prompted {
				t.Errorf("%s:%d: no test in e2e follows steps(t, %[1]q)", name, line.Number)
			}
		}
	}
	for name, page := range pages {
		for _, line := range typedLines(page) {
			if line.Prompted || run[line.Command] {
				continue
			}
			i := slices.IndexFunc(excused, func(beginning string) bool { return strings.HasPrefix(line.Command, beginning) })
			if i < 0 {
				t.Errorf("%s:%d: no test runs %q: write a machine's name and a $ before it, or give the reason in docs/tested.md",
					name, line.Number, line.Command)
				continue
			}
			needed[excused[i]] = true
		}
	}
	for _, beginning := range excused {
		if !needed[beginning] {
			t.Errorf("tested.md lists %q, which no page needs any more", beginning)
		}
	}
}

func TestTheReadmeLeadsToEveryPage(t *testing.T) {
	readme := textsOf(t, "../../README.md")["README.md"]
	for name := range textsOf(t, "../../docs/*.md", "../../docs/reference/*.md") {
		if !strings.Contains(readme, "/"+name+")") {
			t.Errorf("README.md has no link to %s", name)
		}
	}
}
