package main

import (
	"slices"
	"strings"
	"testing"
)

// generatedLists grow with the program, and are looked up rather than read.
var generatedLists = []string{"docs/reference/commands.md", "docs/reference/routes.md", "docs/reference/metrics.md"}

// A word is whatever stands between spaces, as for wc -w, so code and the bars of tables count too.
func TestTheManualIsShortEnoughToRead(t *testing.T) {
	const maxPages, maxWords, maxReadmeWords = 32, 26_000, 1_200

	pages := textsOf(t, "docs/*.md", "docs/*/*.md")
	for _, file := range generatedLists {
		delete(pages, file)
	}
	words := 0
	for _, page := range pages {
		words += len(strings.Fields(page))
	}
	readmeWords := len(strings.Fields(textsOf(t, "README.md")["README.md"]))
	t.Logf("the manual has %d words on %d pages, and README.md has %d words", words, len(pages), readmeWords)

	if words == 0 || words > maxWords || len(pages) > maxPages {
		t.Errorf("got %d words on %d pages, want at most %d on %d", words, len(pages), maxWords, maxPages)
	}
	if readmeWords == 0 || readmeWords > maxReadmeWords {
		t.Errorf("got %d words in README.md, want at most %d", readmeWords, maxReadmeWords)
	}
}

func TestTheDesignIsShortAndBeginsWithTheMapAndARequest(t *testing.T) {
	const maxBytes = 20_000

	page := textsOf(t, "DESIGN.md")["DESIGN.md"]
	if len(page) > maxBytes {
		t.Errorf("got %d bytes, want at most %d: move details into the README.md of their package", len(page), maxBytes)
	}

	got, want := anchorsOf(page), []string{"design", "where-to-find-what", "a-request"}
	if len(got) < len(want) || !slices.Equal(got[:len(want)], want) {
		t.Errorf("got the headings %q, want %q first", got, want)
	}
}
