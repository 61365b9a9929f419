package demo

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"

	"golang.org/x/mod/semver"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/bounded"
	"github.com/ollamamax/ollamamax/internal/service"
)

// findOllama returns the absolute path of the ollama program that the user has given, or else of an installed one.
// scratch is a folder that the program may take for its home.
func findOllama(ctx context.Context, given, scratch string) (string, error) {
	if given != "" {
		path, err := exec.LookPath(given)
		if err != nil {
			return "", fmt.Errorf("--engine-command %s: %w", given, errors.Unwrap(err))
		}
		return filepath.Abs(path)
	}

	// Without a home directory, only an application that is installed there is missed.
	home, _ := os.UserHomeDir()
	candidates := slices.Concat([]string{"ollama"}, service.OllamaApplication(runtime.GOOS, home), []string{checkoutOllama})

	const advice = "from https://ollama.com/download, or name another ollama program with --engine-command PATH"
	problem := errors.New("the demo needs Ollama, but found none on this machine: install it " + advice)
	for _, name := range candidates {
		path, err := exec.LookPath(name)
		if err != nil {
			continue
		}

		version := ollamaVersion(ctx, path, scratch)
		if semver.Compare("v"+version, "v"+cluster.OldestOllama) >= 0 {
			return filepath.Abs(path)
		}
		problem = fmt.Errorf("the demo needs Ollama %s or later, but the version of %s is %s: update it %s",
			cluster.OldestOllama, path, version, advice)
	}
	return "", problem
}

// ollamaVersion returns the version of an ollama program, or "unknown".
func ollamaVersion(ctx context.Context, program, home string) string {
	ctx, cancel := context.WithTimeout(ctx, stepTimeout)
	defer cancel()

	// The program must not contact a running Ollama, so it is pointed at port 0, where nobody listens.
	cmd := exec.CommandContext(ctx, program, "--version")
	cmd.Env = append(environWithoutOllama(), "OLLAMA_HOST=127.0.0.1:0", "HOME="+home, "USERPROFILE="+home)

	// If the program fails, its output has no version.
	text, _ := bounded.CombinedOutput(cmd)
	if found := regexp.MustCompile(`version is (\d+\.\d[\d.]*)`).FindSubmatch(text); found != nil {
		return string(found[1])
	}
	return "unknown"
}
