package testenv

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// TestSampleWithAMissingPart is run by the next test, in a process of its own.
func TestSampleWithAMissingPart(t *testing.T) {
	if os.Getenv("SAMPLE") == "" {
		t.Skip("only a sample")
	}
	Missing(t, "a part", "get it")
}

func TestEveryRunListsItsMissingPartsAndCIFails(t *testing.T) {
	dir := checkout(t)
	program, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	tests := "tools/summary.sh '" + program + "' -test.run SampleWithAMissingPart"

	const list = "Needs a part: get it\n    TestSampleWithAMissingPart\n\n0 tests passed in "
	if text, err := shell(dir, "SAMPLE=1 "+tests); err != nil || !strings.Contains(text, list) {
		t.Errorf("got %q (%v), want the list of missing parts", text, err)
	}
	if text, err := shell(dir, "CI=1 "+tests); err != nil || strings.Contains(text, "Sample") {
		t.Errorf("got %q (%v), want a plain skip to pass unlisted", text, err)
	}
	text, err := shell(dir, "SAMPLE=1 CI=1 "+tests)
	if err == nil || !strings.Contains(text, "FAIL: TestSample") || !strings.Contains(text, "\nFailed after ") {
		t.Errorf("got %q (%v), want a failure in CI", text, err)
	}
}

func TestTheSummaryCountsEachTestOnceAndMissesNone(t *testing.T) {
	dir := checkout(t)
	for _, tc := range []struct {
		results, then, want string
		fails               bool
	}{
		{"left p TestA pass p TestA pass p TestA pass p TestA/sub pass q TestA", "true", "\n2 tests passed in ", false},
		{"left p TestA pass q TestA", "true", "tiers.go.\n\n    p TestA\n", true},
		{"left p TestA/sub pass p TestA", "true", "in which 0 tests passed", true},
		{"fail p TestA", "false", "output is above.\n\n    p TestA\n", true},
	} {
		tests := `printf "%s\t%s\t%s\n" ` + tc.results + ` >$OLLAMAMAX_RESULTS; ` + tc.then
		text, err := shell(dir, "tools/summary.sh --all tools/summary.sh sh -c '"+tests+"'")
		if (err != nil) != tc.fails || !strings.Contains(text, tc.want) {
			t.Errorf("%s: got %q (%v), want %q", tc.results, text, err, tc.want)
		}
	}
}

func TestWithoutDebiansPackagesTheMachinesOwnProgramsAreUsed(t *testing.T) {
	for name, apt := range map[string]string{
		"no source":   "exit 0",
		"dead source": `[ "$1" = indextargets ] && echo file:/none/`,
	} {
		t.Run(name, func(t *testing.T) {
			dir := checkout(t)
			write(t, dir, map[string]string{
				"usr/bin/apt-get":             "#!/bin/sh\n" + apt,
				"usr/bin/google-chrome":       "#!/bin/sh\necho own browser",
				"usr/bin/ollama":              "#!/bin/sh\necho client version is 0.40.0",
				"usr/lib/ollama/llama-server": "#!/bin/sh\necho own server",
			})
			text, err := shell(dir, `PATH=$PWD/usr/bin:$PATH; tools/debian.sh; tools/chromium.sh; tools/engine.sh --demo
				.cache/chromium/chromium; .cache/engine/lib/ollama/llama-server`)
			if err != nil || !strings.HasSuffix(text, "own browser\nown server\n") {
				t.Errorf("%v:\n%s", err, text)
			}
		})
	}
}

func TestTheDevelopersSettingsAreCleared(t *testing.T) {
	for name, want := range map[string]string{"OLLAMA_MODELS": "", "LLAMA_ARG_RPC": "", "OLLAMAMAX_API": "", "OLLAMAMAX_ENGINE": "x"} {
		t.Setenv(name, "x")
		ClearSettings()
		if got := os.Getenv(name); got != want {
			t.Errorf("%s is %q, want %q", name, got, want)
		}
	}
}

// checkout returns a folder with copies of the scripts.
func checkout(t *testing.T) string {
	t.Helper()
	dir := t.TempDir()
	for _, name := range []string{"apt", "chromium", "debian", "engine", "parts", "summary"} {
		path := "tools/" + name + ".sh"
		text, err := os.ReadFile("../../../" + path)
		if err != nil {
			t.Fatal(err)
		}
		write(t, dir, map[string]string{path: string(text)})
	}
	return dir
}

func write(t *testing.T, dir string, files map[string]string) {
	t.Helper()
	for name, text := range files {
		path := filepath.Join(dir, name)
		err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, []byte(text), 0o700))
		if err != nil {
			t.Fatal(err)
		}
	}
}

func shell(dir, script string) (string, error) {
	cmd := exec.Command("sh", "-ec", script)
	cmd.Dir = dir
	cmd.Env = append(cmd.Environ(), "CI=", "OLLAMAMAX_SKIPS=", "OLLAMAMAX_RESULTS=", "BUILD_OLLAMA=", "CGO_ENABLED=0")
	text, err := cmd.CombinedOutput()
	return string(text), err
}
