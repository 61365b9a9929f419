package dialect

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

func TestAToolCallIsFoundInEachRecordedResponse(t *testing.T) {
	files, err := filepath.Glob("testdata/*-*.*")
	if err != nil || len(files) == 0 {
		t.Fatalf("got %d recordings and %v, want some", len(files), err)
	}

	for _, file := range files {
		body, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		for _, pieceBytes := range []int{1, 7, 100, len(body)} {
			var finder CallFinder
			for piece := range slices.Chunk(body, pieceBytes) {
				_, _ = finder.Write(piece)
			}
			if want := strings.Contains(file, "-tool"); finder.Found != want {
				t.Errorf("%s in pieces of %d bytes: got a tool call: %t, want %t", file, pieceBytes, finder.Found, want)
			}
		}
	}
}
