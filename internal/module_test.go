package internal_test

import (
	"os"
	"strings"
	"testing"

	"golang.org/x/mod/modfile"
	"golang.org/x/mod/zip"
)

// `make field` really installs the module. This test finds the usual obstacles without compiling.
func TestGoInstallCanBuildTheModule(t *testing.T) {
	text, err := os.ReadFile("../go.mod")
	if err != nil {
		t.Fatal(err)
	}
	if mod, err := modfile.Parse("go.mod", text, nil); err != nil || len(mod.Replace)+len(mod.Exclude) > 0 {
		t.Errorf("go install refuses a go.mod with replace or exclude (%v)", err)
	}
	for _, folder := range []string{"../cmd", "."} {
		files, err := zip.CheckDir(folder)
		if err != nil {
			t.Errorf("go install refuses the module: %v", err)
		}
		for _, omitted := range files.Omitted {
			if !strings.Contains(omitted.Path, "testdata") {
				t.Errorf("go install would build the program without this file: %v", omitted)
			}
		}
	}
}
