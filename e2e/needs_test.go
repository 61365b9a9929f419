package e2e

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/ollamamax/ollamamax/internal/lib/testenv"
)

const (
	asRoot        = "run `make test-all` as root, in a virtual machine or a privileged container"
	onDebian      = "run `make test-all` on Debian for amd64, with a working apt source"
	builtOnDebian = "run `make test-all BUILD_OLLAMA=1` on Debian for amd64"
)

// needsRoot skips the test unless it may have networks and mounts of its own.
func needsRoot(t *testing.T) {
	t.Helper()
	err := exec.Command("unshare", "-n", "-u", "-m", "true").Run()
	if err != nil {
		testenv.Missing(t, "network and mount namespaces", asRoot)
	}
	testenv.Program(t, "ip")
}

// needsLending skips the test unless Ollama's llama.cpp can split a model. That of an official Ollama cannot.
func needsLending(t *testing.T) {
	t.Helper()
	if _, err := os.Stat(filepath.Join(engineDir(t), "lib", "ollama", "ggml-rpc-server")); err != nil {
		testenv.Missing(t, "an Ollama with ggml-rpc-server", builtOnDebian)
	}
}

// debianTree returns the tree that `make debian` makes, or skips the test.
func debianTree(t *testing.T) string {
	t.Helper()
	tree := os.Getenv("OLLAMAMAX_DEBIAN")
	if _, err := os.Stat(tree); err != nil {
		testenv.Missing(t, "Debian's packages", onDebian)
	}
	return tree
}

// debianProgram returns a program that `make debian` has unpacked, or else the machine's own, or skips the test.
func debianProgram(t *testing.T, name string) string {
	t.Helper()
	for _, part := range []string{"programs", "proxy"} {
		path := filepath.Join(os.Getenv("OLLAMAMAX_DEBIAN"), "..", part, "run", name)
		if _, err := os.Stat(path); err == nil {
			return path
		}
	}
	return testenv.Program(t, name)
}
