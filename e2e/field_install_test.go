package e2e

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/ollamamax/ollamamax/internal/lib/testenv"
)

// The test types the lines of docs/install.md. It installs the last commit, and compiles all of the project's packages again.
func TestFieldGoInstallFromAGitURL(t *testing.T) {
	testenv.Tier(t, "e2e")
	fieldDir(t)
	lines := regexp.MustCompile(`(?s)\n    GOPRIVATE=.*?@latest\n`).Find(contentOf(t, "../docs/install.md"))
	if lines == nil {
		t.Fatal("docs/install.md does not say how to use go install")
	}
	repository, goPath := filepath.Join(t.TempDir(), "ollamamax.git"), t.TempDir()
	outputOf(t, "git", "init", "--quiet", "--bare", "--initial-branch=main", repository)
	outputOf(t, "git", "push", "--quiet", repository, "HEAD:refs/heads/main")
	// The other modules come from this machine's cache of modules, which stays as it is.
	modules := "file://" + strings.TrimSpace(outputOf(t, "go", "env", "GOMODCACHE")) + "/cache/download"
	env := append(os.Environ(), "URL=file://"+repository, "GOPATH="+goPath, "GOMODCACHE="+goPath+"/modules", "GOBIN=",
		"GOPROXY="+modules, "GOSUMDB=off", "GOFLAGS=-trimpath -modcacherw")
	outputWith(t, env, "sh", "-c", string(lines))
	worksOutsideTheCheckout(t, filepath.Join(goPath, "bin", "ollamamax"), func(string) {})
}
