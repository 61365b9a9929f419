package e2e

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// TestTheOverviewAtWork makes the README's picture with OLLAMAMAX_PICTURES=DIR. The nodes and the page are real. The engines are fakes
// with the names and sizes of popular models, because the real test models are too small to be seen beside a machine's memory.
func TestTheOverviewAtWork(t *testing.T) {
	dir := os.Getenv("OLLAMAMAX_PICTURES")
	if dir == "" {
		t.Skip("takes five minutes, and only makes a picture: set OLLAMAMAX_PICTURES=DIR")
	}
	t.Parallel()
	chromium, npm := browser(t), newNPMClients(t)
	gigabytes := map[string]int64{"gpt-oss:120b": 65, "qwen3:30b": 19, "gemma3:27b": 17, "qwen2.5-coder:14b": 9, "llama3.1:8b": 5}
	machine := func(name, memory, tokenGap string, models ...string) *member {
		addr, config := freeAddr(t), filepath.Join(t.TempDir(), "config.yaml")
		args := []string{"-listen", addr, "-slots", "2", "-token-gap", tokenGap, "-first-token", "300ms"}
		for _, model := range models {
			args = append(args, "-model", fmt.Sprintf("%s,size=%d", model, gigabytes[model]*1e9))
		}
		start(t, nil, fakeBinary, args...)
		settings := "p2p: {mdns: false}\nmodels: {" + quietModels + "}\nengine: {memory: " + memory + "}\n"
		if err := os.WriteFile(config, []byte(settings), 0o600); err != nil {
			t.Fatal(err)
		}
		return &member{name: name, dataDir: filepath.Join(t.TempDir(), name), args: []string{"--engine-url", "http://" + addr, "--config", config}}
	}
	c := form(t,
		machine("studio", "96GB", "25ms", "gpt-oss:120b", "qwen3:30b", "llama3.1:8b"),
		machine("tower", "64GB", "20ms", "qwen3:30b", "gemma3:27b", "qwen2.5-coder:14b"),
		machine("mini", "32GB", "40ms", "gemma3:27b", "qwen2.5-coder:14b", "llama3.1:8b"))
	link, code := run(t, "ui", "--api", c[0].url)
	if code != 0 {
		t.Fatal(link)
	}
	cmd := exec.CommandContext(t.Context(), "node", "picture.mjs")
	cmd.Dir = npm.dir
	cmd.Env = append(os.Environ(), "LINK="+strings.Fields(link)[0], "BROWSER="+chromium, "PICTURE="+filepath.Join(dir, "overview.png"))
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
}
