package main

import (
	"maps"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// homeMade has words that no reader would search for, each with the usual term.
var homeMade = map[string]string{
	`(graphics|the|a|its|their) cards?`: "GPU",
	`processors?`:                       "CPU",
	`main memory`:                       "RAM",
	`asked machine`:                     "entry node",
	`signs? of life`:                    "keep-alive",
	`(a|the) reserve`:                   "fallback provider",
	`saved conversations?`:              "persistent KV cache",
	`the (web )?page`:                   "web UI",
	`pretend(s|ed)?`:                    "simulated",
	`foresees?`:                         "predicts",
	`mends?`:                            "repairs",
	`dialects?`:                         "API format",
	`machine's own (model|replica)s?`:   "original",
	`(came|come) through the cluster`:   "pulled model or replica",
	`lenders?`:                          "worker node",
}

// keyTerms are what readers search for.
var keyTerms = []string{
	"API key", "context window", "failover", "fallback provider", "GPU", "high availability", "KV cache", "load balancing", "quorum",
	"quota", "rate limit", "replica", "reverse proxy", "session affinity", "Tailscale", "TLS", "troubleshooting", "VRAM", "web UI", "webhook",
}

// inOneLine returns a text in lower case, with single spaces between its words.
func inOneLine(text string) string { return strings.ToLower(strings.Join(strings.Fields(text), " ")) }

func TestTheManualHasNoHomeMadeWords(t *testing.T) {
	linkTarget := regexp.MustCompile(`\]\([^)]*\)`)
	for file, page := range manual(t) {
		text := inOneLine(linkTarget.ReplaceAllString(page, "]"))
		for word, usual := range homeMade {
			if found := regexp.MustCompile(`\b` + word + `\b.{0,40}`).FindString(text); found != "" {
				t.Errorf("%s: write %q in %q", file, usual, found)
			}
		}
	}
}

func TestTheGuidesHaveTheTermsThatReadersSearchFor(t *testing.T) {
	guides := inOneLine(strings.Join(slices.Collect(maps.Values(textsOf(t, "docs/*.md"))), "\n"))
	for _, term := range keyTerms {
		if !strings.Contains(guides, strings.ToLower(term)) {
			t.Errorf("no guide mentions %q", term)
		}
	}
}

func TestOnlyOneTableNamesTheCommitsOfReleases(t *testing.T) {
	pages := manual(t)
	maps.Copy(pages, textsOf(t, "CHANGELOG.md"))
	rows := regexp.MustCompile(`(?m)^\| ([\d.]+) \| ([0-9a-f]{7}) \|$`).FindAllStringSubmatch(pages["CHANGELOG.md"], -1)
	if len(rows) == 0 {
		t.Fatal("CHANGELOG.md has no table of versions")
	}
	for file, page := range pages {
		for _, row := range rows {
			if version, commit := row[1], row[2]; strings.Contains(strings.Replace(page, row[0], "", 1), commit) {
				t.Errorf("%s: write %s instead of %s", file, version, commit)
			}
		}
	}
}
