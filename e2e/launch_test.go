package e2e

import (
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/lib/testenv"
)

// standInForClaude asks as Claude Code does: with Anthropic's SDK, which reads the variables that `ollama launch` sets.
const standInForClaude = `#!/usr/bin/env node
const { Anthropic } = require("@anthropic-ai/sdk");
new Anthropic({ apiKey: null, maxRetries: 0 }).messages
  .create({ model: "sentence", max_tokens: 200, messages: [{ role: "user", content: "Hello" }] })
  .then((answer) => console.log(answer.content[0].text));
`

func TestOllamaLaunchSignsInWithAKeyInTheAddress(t *testing.T) {
	testenv.Tier(t, "e2e")
	t.Parallel()
	m := closedMember(t, "a")
	settings := filepath.Join(t.TempDir(), "config.yaml")
	if err := os.WriteFile(settings, []byte("p2p: {mdns: false}\ntelemetry: {log_requests: true}\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	m.start(t, "--config", settings)
	m.up(t)
	eventually(t, "the model", func() bool {
		out, code := run(t, "models", "--api", m.url)
		return code == 0 && strings.Contains(out, "sentence")
	})
	key, code := run(t, "key", "create", "--name", "night", "--priority", "low", "--api", m.url)
	if key = strings.TrimSpace(key); code != 0 {
		t.Fatal(key)
	}
	home := newNPMClients(t).dir
	if err := os.WriteFile(filepath.Join(home, "claude"), []byte(standInForClaude), 0o700); err != nil {
		t.Fatal(err)
	}
	launch := func(host string) (string, error) {
		cmd := exec.CommandContext(t.Context(), newest(t), "launch", "claude", "--model", "sentence", "--yes")
		cmd.Env = []string{"OLLAMA_HOST=" + host, "HOME=" + home, "OLLAMA_NO_CLOUD=1", "PATH=" + home + ":" + os.Getenv("PATH")}
		said, err := cmd.CombinedOutput()
		return string(said), err
	}
	const response = "A cluster is a small village"
	if said, err := launch(m.url + "/key/" + key); err != nil || !strings.Contains(said, response) {
		t.Errorf("with the key: %v: %s", err, said)
	}
	wrong := key[:len(key)-8] + "aaaaaaaa"
	for _, host := range []string{m.url, m.url + "/key/" + wrong} {
		if said, err := launch(host); err == nil || strings.Contains(said, response) {
			t.Errorf("%s: %v: %s", host, err, said)
		}
	}

	ask(t, "POST", m.url+"/key/"+key+"/api/generate", `{"model":"sentence","prompt":"Hello"}`, "X-Priority", "high")
	requests, _ := run(t, "requests", "--recent", "--json", "--api", m.url)
	for _, path := range []string{"/v1/messages", "/api/generate"} {
		if got := gjson.Get(requests, `requests.#(path=="`+path+`").priority`).Str; got != "low" {
			t.Errorf("%s had the priority %q: %s", path, got, requests)
		}
	}
	refused, _ := run(t, "audit", "--refused", "--api", m.url)
	kept := []string{requests, refused, m.output.String()}
	if slices.ContainsFunc(kept, func(text string) bool { return strings.Contains(text, key[4:20]) }) {
		t.Errorf("the key is in one of %q", kept)
	}
}
