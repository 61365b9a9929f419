package e2e

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/ollamamax/ollamamax/internal/lib/testenv"
)

// The node studio has a real Ollama, and closet lacks its model. With OLLAMAMAX_SHOTS=DIR the test saves what the browser shows.
func TestEachGainOnTheOverviewLeadsToItsRequests(t *testing.T) {
	testenv.Tier(t, "browser")
	t.Parallel()
	chromium, npm := browser(t), newNPMClients(t)
	ollama := smallWindowOllama(t)
	createFrom(t, ollama.url, "roomy", "m", map[string]any{"parameters": map[string]any{"num_ctx": 2048}})
	studio := &member{name: "studio", dataDir: filepath.Join(t.TempDir(), "studio"), args: []string{"--engine-url", ollama.url}}
	studio.start(t)
	studio.up(t)
	if got := usageAtATerminal(t, studio); !strings.Contains(got, "context window: 0") || strings.Contains(got, "another node") {
		t.Errorf("got %s, want only the gain that a single node can have", got)
	}

	closet := fakeMember(t, "closet", "small")
	closet.start(t, "--join", newToken(t, studio))
	closet.up(t)
	eventually(t, "closet lists the models of studio", func() bool {
		_, list := ask(t, "GET", closet.url+"/api/tags", "")
		return strings.Contains(list, "roomy")
	})

	messages := []map[string]string{{"role": "user", "content": wordsOf(700)}}
	for _, entry := range []*member{studio, closet} {
		for _, path := range []string{"/api/chat", "/v1/chat/completions", "/v1/messages"} {
			ask(t, "POST", entry.url+path, asJSON(t, map[string]any{"model": "m", "stream": true, "max_tokens": 4, "messages": messages}))
		}
	}
	expectWhole(t, studio.url, "m", 400)
	expectWhole(t, studio.url, "roomy", 700)
	expectIn(t, usageAtATerminal(t, studio), "context window: 6", "survived a failure: 0", "another node served: 3")

	keys := map[string]string{
		"admin": studio.newKeyFor(t, "ada", "--role", "administrator"),
		"guest": studio.newKeyFor(t, "gus", "--role", "user"),
	}
	cmd := exec.CommandContext(t.Context(), "node", "gains.mjs")
	cmd.Dir = npm.dir
	cmd.Env = append(os.Environ(), "BROWSER="+chromium, "KEYS="+asJSON(t, keys), "STUDIO="+studio.url)
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
}

// usageAtATerminal returns what `usage` shows at a terminal, where it adds the gains.
func usageAtATerminal(t *testing.T, m *member) string {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), "sh", "-c", terminal(binary+" usage --api "+m.url))
	cmd.Env = []string{"HOME=" + homeDir(t), "PATH=" + os.Getenv("PATH")}
	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("usage: %v\n%s", err, out)
	}
	return string(out)
}
