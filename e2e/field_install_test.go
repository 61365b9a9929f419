package e2e

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// The test types the lines of docs/install.md. It installs the last commit, and compiles all of the project's packages again.
func TestFieldGoInstallFromAGitURL(t *testing.T) {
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

// There is no Ollama for Wine. So a fake one stands where the application installs its program.
func TestFieldTheZipWorksUnderWine(t *testing.T) {
	systemsDir(t)
	w := startWine(t)
	outputOf(t, "python3", "-m", "zipfile", "-e", "../dist/ollamamax-windows-amd64.zip", filepath.Join(w.drive, "my programs"))
	const program = `C:\my programs\ollamamax.exe`
	says := func(want string, args ...string) string {
		t.Helper()
		p := start(t, nil, w.run, append([]string{program}, args...)...)
		eventually(t, "ollamamax.exe says "+want, func() bool { return strings.Contains(p.output.String(), want) })
		return p.output.String()
	}
	knowsItsVersion(t, says("windows/amd64", "version"))
	says("`& '"+program+"' doctor`", "status")
	says("install it from https://ollama.com/download", "demo")

	application := filepath.Join(w.drive, "users", strings.TrimSpace(w.types(t, "echo %USERNAME%")), "AppData/Local/Programs/Ollama")
	outputOf(t, "install", "-D", filepath.Join(w.folder, "fakeengine.exe"), filepath.Join(application, "ollama.exe"))
	says("is unknown: update it", "demo")
}
