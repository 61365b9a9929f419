package e2e

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/ollamamax/ollamamax/internal/lib/testenv"
)

// `ollama launch pi` first updates pi from the internet, so only Codex runs here.
func TestFieldOllamaLaunchGivesCodexTheKeyInItsAddress(t *testing.T) {
	testenv.Tier(t, "e2e")
	agents := filepath.Join(fieldDir(t), "agents", "node_modules", ".bin")
	node, err := exec.LookPath("node")
	if err != nil {
		t.Fatal(err)
	}
	shop, home := newWorkshop(t), t.TempDir()
	key, code := run(t, "key", "create", "--name", "laptop", "--api", shop.entry.url)
	if code != 0 {
		t.Fatal(key)
	}
	folder := t.TempDir()
	command := append(emptyEnvironment(t, home), "TMPDIR="+t.TempDir(), "OLLAMA_NO_CLOUD=1",
		"OLLAMA_HOST="+shop.entry.url+"/key/"+strings.TrimSpace(key), "PATH="+agents+":"+filepath.Dir(node)+":/usr/bin:/bin",
		"env", "-C", folder, newest(t), "launch", "codex", "--model", "m", "--yes", "--")
	command = append(append(command, codex.arguments("m")...), "Do the steps.")
	said, err := exec.CommandContext(t.Context(), "env", command...).CombinedOutput()
	made, _ := os.ReadFile(filepath.Join(folder, "made.txt")) // empty if it is missing
	if err != nil || len(strings.Fields(string(made))) != 5 {
		t.Fatalf("%v: the steps are %q: %s", err, made, said)
	}
	if usage, _ := run(t, "usage", "--api", shop.entry.url); !regexp.MustCompile(`laptop +\w+ +m:latest +5 `).MatchString(usage) {
		t.Errorf("the five turns are not booked on the key: %s", usage)
	}
}
