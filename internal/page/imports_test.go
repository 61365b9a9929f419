package page

import (
	"io/fs"
	"path"
	"regexp"
	"slices"
	"testing"
)

func TestNoScriptsImportEachOtherInACircle(t *testing.T) {
	// A script that is loaded on demand counts too. A type in a JSDoc comment does not.
	imports := regexp.MustCompile(`\b(?:from |import |import\()'\./([\w-]+\.js)'`)
	jsdoc := regexp.MustCompile(`(?s)/\*\*.*?\*/`)

	checked := map[string]bool{}
	var follow func(name string, from []string)
	follow = func(name string, from []string) {
		if at := slices.Index(from, name); at >= 0 {
			t.Errorf("got the circle %v, want none", from[at:])
		}
		if checked[name] {
			return
		}
		checked[name] = true
		text, err := files.ReadFile("files/" + name)
		if err != nil {
			t.Fatal(err)
		}
		for _, match := range imports.FindAllSubmatch(jsdoc.ReplaceAll(text, nil), -1) {
			follow(string(match[1]), append(from, name))
		}
	}

	scripts, _ := fs.Glob(files, "files/*.js")
	for _, script := range scripts {
		follow(path.Base(script), nil)
	}
}
