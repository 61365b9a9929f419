package e2e

import (
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/ollamamax/ollamamax/internal/lib/testenv"
)

// ownChatBytes is the size of a first message that the trained model reads for several seconds.
const ownChatBytes = 2800

// savesAndRestores has a conversation saved. After forget, its next turn must be restored, and get the same response.
func savesAndRestores(t *testing.T, m *member, forget func()) {
	t.Helper()
	chat := newLongChat(t, 1, ownChatBytes)
	chat.turn(m, "")
	awaitCacheSays(t, m, "MB on.")
	want := chat.ask(m, "")
	forget()
	got := chat.ask(m, "")
	if t.Log(got.first, got.listed.Why); got.listed.Restored == nil || got.text != want.text {
		t.Errorf("%+v, want %q", got, want.text)
	}
}

// TestFieldYourOwnOllamaRestores types `cache on` while the model is loaded, as one user who runs both programs.
func TestFieldYourOwnOllamaRestores(t *testing.T) {
	testenv.Tier(t, "e2e")
	model, home := filepath.Join(trainedDir(t), "chat.gguf"), homeDir(t)
	user := []string{"HOME=" + home, "XDG_CONFIG_HOME=", "SUDO_USER=", "SUDO_UID="}
	ollama := startOllamaWith(t, user)
	create(t, ollama, "m", model)
	m := &member{name: "a", dataDir: filepath.Join(t.TempDir(), "a"), env: user}
	m.args = []string{"--engine-url", ollama, "--config", configured(t, unfrozen)}
	c := form(t, m)
	newLongChat(t, 0, 20).ask(m, "")
	awaitCacheSays(t, m, "ollamamax cache on")

	for _, dryRun := range []string{"--dry-run", "--dry-run=false"} { // so root never changes the machine's own folders
		on := exec.Command(binary, "cache", "on", dryRun)
		on.Env = append(os.Environ(), user...)
		if text, err := on.CombinedOutput(); err != nil || !strings.Contains(string(text), home) {
			t.Fatalf("cache on %s: %v\n%s", dryRun, err, text)
		}
	}
	awaitCacheSays(t, m, "reload it")
	c.unload(t)
	awaitCacheSays(t, m, "not verified")
	savesAndRestores(t, m, func() { c.unload(t) })

	m.stop(t)
	m.start(t, "--config", configured(t, "engines: [{name: second, command: "+newest(t)+", models_dir: "+t.TempDir()+"}]\n"))
	m.up(t)
	awaitCacheSays(t, m, "the KV cache of your own engines is not saved")
}

// TestFieldYourOwnLlamaServerRestores starts a llama-server with another folder than prompt_cache.folder, and then with the same.
func TestFieldYourOwnLlamaServerRestores(t *testing.T) {
	testenv.Tier(t, "e2e")
	model, addr := filepath.Join(trainedDir(t), "chat.gguf"), freeAddr(t)
	host, port, _ := net.SplitHostPort(addr)
	serve := func(folder string) *program {
		p := start(t, nil, llamaServer(t), "--model", model, "--alias", "m", "--ctx-size", "4096",
			"--host", host, "--port", port, "--slot-save-path", folder)
		eventually(t, "llama-server answers", func() bool { return responds("http://" + addr + "/health") })
		return p
	}
	named, other := t.TempDir(), t.TempDir()
	if err := os.Chmod(named, 0o700); err != nil {
		t.Fatal(err)
	}
	server := serve(other)
	m := &member{name: "a", dataDir: filepath.Join(t.TempDir(), "a")}
	settings := configured(t, unfrozen+"prompt_cache: {folder: "+named+"}\n")
	m.args = []string{"--engine", "llama-server", "--engine-url", "http://" + addr, "--config", settings}
	form(t, m)
	restart := func() {
		server.stop(t)
		server = serve(named)
		m.up(t)
	}

	newLongChat(t, 2, ownChatBytes).ask(m, "")
	awaitCacheSays(t, m, other)
	if left := filesIn(t, other); len(left) > 0 {
		t.Errorf("a folder that the node does not keep in order has %v", left)
	}
	restart()
	savesAndRestores(t, m, restart)
}
