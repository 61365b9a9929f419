package main

import (
	"io/fs"
	"os"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// printedByReleases has the pages that a released version names in a message or a packaged file, each with the headings that its reader
// has come for. Those versions cannot be changed, so the pages must stay.
var printedByReleases = map[string][]string{
	"docs/containers.md":           {"run-it-with-docker-compose", "run-open-webui-with-failover", "run-it-on-kubernetes"},
	"docs/reference/benchmarks.md": {"load-balancing"},
	"docs/troubleshooting.md":      {"why-cant-my-mac-reach-other-nodes"},
	"docs/upgrade.md":              {"rolling-upgrade-without-downtime", "mixed-versions-and-downgrades"},
}

func TestTheDocsKeepThePagesThatReleasesName(t *testing.T) {
	pages := manual(t)
	for file, anchors := range printedByReleases {
		for _, anchor := range anchors {
			if !slices.Contains(anchorsOf(pages[file]), anchor) {
				t.Errorf("there is no %s#%s", file, anchor)
			}
		}
	}
}

// sourcesOf returns the text of all files with one of the extensions in and below the folders, by their paths in the repository.
func sourcesOf(t *testing.T, folders []string, extensions ...string) map[string]string {
	t.Helper()
	var files []string
	for _, folder := range folders {
		err := fs.WalkDir(os.DirFS(repository), folder, func(file string, entry fs.DirEntry, err error) error {
			switch {
			case err != nil:
				return err
			case entry.Name() == "testdata", entry.Name() == "node_modules":
				return fs.SkipDir
			case slices.Contains(extensions, path.Ext(file)) && !entry.IsDir():
				files = append(files, file)
			}
			return nil
		})
		if err != nil {
			t.Fatal(err)
		}
	}
	return textsOf(t, files...)
}

func TestTheDocsHaveThePagesThatTheCodeNames(t *testing.T) {
	pages := manual(t)
	named := regexp.MustCompile(`\b(docs/[\w/-]+\.md)(?:#([\w-]+))?`)
	sources := sourcesOf(t, []string{"cmd", "internal", "deploy", "bench", "e2e"}, ".go", ".js", ".html", ".yaml", ".yml", ".json", ".txt")
	for file, text := range sources {
		if !strings.Contains(text, "docs/") {
			continue
		}
		for _, m := range named.FindAllStringSubmatch(text, -1) {
			page, exists := pages[m[1]]
			if !exists || m[2] != "" && !slices.Contains(anchorsOf(page), m[2]) {
				t.Errorf("%s: there is no %s", file, m[0])
			}
		}
	}
}
