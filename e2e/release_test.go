package e2e

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/ollamamax/ollamamax/internal/lib/testenv"
)

// previousRelease is the commit of 0.11.0, the only release whose nodes must work in one cluster with today's.
const previousRelease = "a94464d"

// releases has a folder for each release, with what it stored. That of previousRelease also lists what it offered.
// Nothing ever rewrites these files.
const releases = "testdata/releases"

var errNoHistory = errors.New("needs the git history, which a shallow clone or an archive does not have")

// building has a *sync.Mutex for each commit, so that tests which need the same release do not both compile it.
var building sync.Map

// releaseProgram returns the program of a release, or skips the test if there is no git history.
func releaseProgram(t *testing.T, commit string) string {
	t.Helper()
	program, err := buildRelease(commit)
	if errors.Is(err, errNoHistory) {
		testenv.Missing(t, "the git history", "use a git clone, and run `git fetch --unshallow` if it is shallow")
	}
	if err != nil {
		t.Fatal(err)
	}
	return program
}

// buildRelease builds the program of a commit, in .cache/releases, unless `make releases` has done that.
func buildRelease(commit string) (string, error) {
	lock, _ := building.LoadOrStore(commit, new(sync.Mutex))
	lock.(*sync.Mutex).Lock()
	defer lock.(*sync.Mutex).Unlock()

	cache, err := filepath.Abs("../.cache/releases")
	if err != nil {
		return "", err
	}
	program := filepath.Join(cache, "ollamamax-"+commit)
	if _, err := os.Stat(program); err == nil {
		return program, nil
	}
	if exec.Command("git", "cat-file", "-e", commit+"^{commit}").Run() != nil {
		return "", fmt.Errorf("build the release %s: %w", commit, errNoHistory)
	}
	if text, err := exec.Command("../tools/releases.sh", commit).CombinedOutput(); err != nil {
		return "", fmt.Errorf("build the release %s: %w\n%s", commit, err, text)
	}
	return program, nil
}

// eachRelease runs a subtest with the folder of each release.
func eachRelease(t *testing.T, test func(t *testing.T, folder string)) {
	t.Helper()
	folders, err := os.ReadDir(releases)
	if err != nil || len(folders) == 0 {
		t.Fatalf("no releases in %s: %v", releases, err)
	}
	tests := map[string]func(*testing.T){}
	for _, f := range folders {
		tests[f.Name()] = func(t *testing.T) { test(t, filepath.Join(releases, f.Name())) }
	}
	atOnce(t, tests)
}

// recorded returns the lines of a release's file, without comments.
func recorded(t *testing.T, folder, name string) (lines []string) {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(folder, name))
	if err != nil {
		t.Fatal(err)
	}
	for line := range strings.Lines(string(text)) {
		if line = strings.TrimSpace(line); line != "" && !strings.HasPrefix(line, "#") {
			lines = append(lines, line)
		}
	}
	if len(lines) == 0 {
		t.Fatalf("%s in %s is empty", name, folder)
	}
	return lines
}

// toRecord returns the name of the release that `OLLAMAMAX_RECORD=NAME go test ./e2e -run Record` adds, or skips the test.
func toRecord(t *testing.T) string {
	t.Helper()
	name := os.Getenv("OLLAMAMAX_RECORD")
	if name == "" {
		t.Skip("adds a release to " + releases + ": see tools/release/README.md")
	}
	return name
}

// writeRecord writes a new file of a release. It never replaces one.
func writeRecord(t *testing.T, release, name, content string) {
	t.Helper()
	folder := filepath.Join(releases, release)
	if err := os.MkdirAll(folder, 0o755); err != nil {
		t.Fatal(err)
	}
	f, err := os.OpenFile(filepath.Join(folder, name), os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o644)
	if err != nil {
		t.Fatalf("the record of a release never changes: %v", err)
	}
	_, err = f.WriteString(content)
	if err := errors.Join(err, f.Close()); err != nil {
		t.Fatal(err)
	}
}
