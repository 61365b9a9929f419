package page

import (
	"io/fs"
	"path"
	"regexp"
	"slices"
	"testing"
)

func TestNoScriptsImportEachOtherInACircle(t *testing.T) {
	imports := regexp.MustCompile(`(?m)^import [^;]* from '\./([\w-]+\.js)'`)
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
		for _, match := range imports.FindAllSubmatch(text, -1) {
			follow(string(match[1]), append(from, name))
		}
	}

	scripts, _ := fs.Glob(files, "files/*.js")
	for _, script := range scripts {
		follow(path.Base(script), nil)
	}
}
