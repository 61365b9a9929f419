package e2e

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/ollamamax/ollamamax/internal/lib/testenv"
)

// lockedOllama runs an Ollama whose model folder this process cannot read, as if another user ran it. The folder is in a private mount.
func lockedOllama(t *testing.T) (url, models string) {
	t.Helper()
	needsRoot(t)
	home := t.TempDir()
	addr := freeAddr(t)
	models = filepath.Join(home, "models")
	start(t, []string{"HOME=" + home, "OLLAMA_MODELS=" + models, "OLLAMA_HOST=" + addr, "OLLAMA_NO_CLOUD=1"},
		"unshare", "-m", "sh", "-c", `mount -t tmpfs none "$HOME" && exec "$0" serve`, newest(t))
	url = "http://" + addr
	eventually(t, "Ollama answers", func() bool { return responds(url + "/api/version") })
	return url, models
}

func TestAnOllamaWhoseFolderCannotBeReadIsASource(t *testing.T) {
	testenv.Tier(t, "e2e")
	t.Parallel()
	engine, models := lockedOllama(t)
	create(t, engine, "Hidden/M:v2", filepath.Join(engineDir(t), "noise.gguf"))
	a := &member{name: "a", dataDir: filepath.Join(t.TempDir(), "a"), args: []string{"--engine-url", engine}}
	c := form(t, a, realMember(t, "b"))
	if _, err := os.Stat(models); err == nil {
		t.Fatal("the folder can be read")
	}

	if text, code := run(t, "pull", "hidden/m:v2", "--replicas", "2", "--api", c[1].url); code != 0 {
		t.Fatalf("pull: %d %s", code, text)
	}
	held := heldBy(t, c[1], "hidden%2Fm:v2")
	if len(held) != 2 || held["a"] != held["b"] {
		t.Errorf("held by %v", held)
	}
	if names, blobs := c[1].folderOf(t); len(names) != 1 || len(blobs) < 2 {
		t.Errorf("b has %v %v", names, blobs)
	}
	_, text := ask(t, "GET", engine+"/api/tags", "")
	if strings.Contains(text, "omx") {
		t.Errorf("a name is left over: %s", text)
	}
	// This Ollama can also get a model from the other node.
	create(t, c[1].url, "back", filepath.Join(engineDir(t), "embed.gguf"))
	if text, code := run(t, "pull", "back", "--replicas", "all", "--api", c[0].url); code != 0 {
		t.Fatalf("pull: %d %s", code, text)
	}
	_, text = ask(t, "GET", engine+"/api/tags", "")
	if !strings.Contains(text, `"back:latest"`) {
		t.Errorf("a lists %s", text)
	}
}
