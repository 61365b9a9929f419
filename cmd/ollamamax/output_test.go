package main

import (
	"path/filepath"
	"testing"

	"gotest.tools/v3/golden"
)

// testdataDir is absolute, because some tests change the working directory.
var testdataDir, _ = filepath.Abs("testdata")

// wantOutput compares a text with the file testdata/NAME.txt, which -update rewrites. It is the only way in which a test pins the words
// of a command, so that a change of wording is reviewed as one diff. Other tests assert a cause, a status or a field.
func wantOutput(t *testing.T, name, got string) {
	t.Helper()
	golden.Assert(t, got, filepath.Join(testdataDir, name+".txt"))
}
