package e2e

import (
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/engine/enginetest"
	"github.com/ollamamax/ollamamax/internal/lib/testenv"
)

// TestTheRequestsViewSaysWhyARequestWasSlow uses the list, the charts and a node's logs in a real browser. The node studio has half of
// its model on the CPU, and closet keeps no history. With OLLAMAMAX_SHOTS=DIR it saves what the browser shows.
func TestTheRequestsViewSaysWhyARequestWasSlow(t *testing.T) {
	testenv.Tier(t, "browser")
	t.Parallel()
	chromium, npm := browser(t), newNPMClients(t)
	engine := httptest.NewServer(enginetest.New(enginetest.Config{
		Models: []enginetest.Model{{Name: "big:latest"}}, MaxContextOnGPU: 1, LoadTime: 3 * time.Second,
		Prefill: 500, TokenGap: 50 * time.Millisecond, Length: 10,
	}))
	t.Cleanup(engine.Close)
	studio := &member{name: "studio", dataDir: filepath.Join(t.TempDir(), "studio"), args: []string{"--engine-url", engine.URL}}
	studio.env = []string{"GODEBUG=cpu.amxint8=off"} // on a CPU with AMX, a node believes only in a GPU that the system lists
	studio.start(t)
	studio.up(t)
	body := asJSON(t, map[string]any{"model": "big", "prompt": strings.Repeat("word ", 200)})
	if code, text := ask(t, "POST", studio.url+"/api/generate", body); code != http.StatusOK {
		t.Fatal(code, text)
	}

	// After a restart, only the history knows that request.
	if err := studio.Process.Signal(syscall.SIGTERM); err != nil {
		t.Fatal(err)
	}
	<-studio.exited
	studio.start(t)
	studio.up(t)

	closet := fakeMember(t, "closet", "small")
	config := configured(t, "history: {enabled: false}\ntelemetry: {log_requests: true}\nmodels: {"+quietModels+"}\n")
	closet.start(t, "--config", config, "--join", newToken(t, studio))
	closet.up(t)
	for _, m := range []*member{studio, closet} {
		eventually(t, m.name+" lists both models", func() bool {
			_, list := ask(t, "GET", m.url+"/api/tags", "")
			return strings.Contains(list, "big") && strings.Contains(list, "small")
		})
	}
	keys := map[string]string{
		"admin":  studio.newKeyFor(t, "ada", "--role", "administrator"),
		"user":   studio.newKeyFor(t, "uma", "--role", "user"),
		"viewer": studio.newKeyFor(t, "vera", "--role", "viewer"),
	}

	cmd := exec.CommandContext(t.Context(), "node", "requests.mjs")
	cmd.Dir = npm.dir
	cmd.Env = append(os.Environ(), "BROWSER="+chromium, "KEYS="+asJSON(t, keys), "STUDIO="+studio.url, "CLOSET="+closet.url, "MARKUP="+markup)
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
}
