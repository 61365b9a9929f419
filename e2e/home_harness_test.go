package e2e

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// allSecrets has a folder of secrets for each test.
var allSecrets string

// leaveDevelopersHome gives the tests an empty home directory in dir, so that a command which inherits their environment cannot read or
// replace the secret of the developer's own node. Only Go and git keep their settings and caches.
func leaveDevelopersHome(dir string) error {
	text, err := exec.Command("go", "env", "-json", "GOCACHE", "GOMODCACHE", "GOPATH", "GOENV").Output()
	if err != nil {
		return fmt.Errorf("run go env: %w", err)
	}
	var variables map[string]string
	if err := json.Unmarshal(text, &variables); err != nil {
		return fmt.Errorf("read the output of go env: %w", err)
	}
	if os.Getenv("GIT_CONFIG_GLOBAL") == "" {
		variables["GIT_CONFIG_GLOBAL"] = filepath.Join(os.Getenv("HOME"), ".gitconfig")
	}

	allSecrets = filepath.Join(dir, "secrets")
	variables["HOME"] = filepath.Join(dir, "home")
	err = os.Mkdir(variables["HOME"], 0o700)
	for name, value := range variables {
		err = errors.Join(err, os.Setenv(name, value))
	}
	return err
}

// secretsDir is where the nodes of a test and its subtests write the secrets that commands need. A secret's file is named after its node's
// address, which nodes in different network namespaces may share, so each test has its own folder.
func secretsDir(t *testing.T) string {
	test, _, _ := strings.Cut(t.Name(), "/")
	return filepath.Join(allSecrets, test)
}

// homeDir makes a home directory for a node or a command, with the test's folder of secrets.
func homeDir(t *testing.T) string {
	t.Helper()
	dir := t.TempDir()
	err := errors.Join(
		os.MkdirAll(secretsDir(t), 0o700),
		os.Mkdir(filepath.Join(dir, ".ollamamax"), 0o700),
		os.Symlink(secretsDir(t), filepath.Join(dir, ".ollamamax", "run")),
	)
	if err != nil {
		t.Fatal(err)
	}
	return dir
}
