package e2e

import (
	"encoding/json"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/lib/testenv"
)

// engineHas reports whether a member's own engine says that it keeps a model loaded for ever. It also returns the engine's process.
func (m *member) engineHas(t *testing.T, model string) (is bool, pid int) {
	t.Helper()
	addr := ""
	for line := range strings.SplitSeq(m.output.String(), "\n") {
		if _, rest, ok := strings.Cut(line, " addr="); ok && strings.Contains(line, `msg="engine started"`) {
			addr, _, _ = strings.Cut(rest, " ")
		}
	}
	data, err := os.ReadFile(filepath.Join(m.dataDir, "engine.json"))
	var record struct{ PID int }
	if err != nil || json.Unmarshal(data, &record) != nil || !responds("http://"+addr+"/api/version") {
		return false, 0
	}
	var wire struct {
		Models []struct {
			Name      string
			ExpiresAt time.Time `json:"expires_at"`
		}
	}
	_, text := ask(t, "GET", "http://"+addr+"/api/ps", "")
	if err := json.Unmarshal([]byte(text), &wire); err != nil {
		t.Fatalf("%v: %s", err, text)
	}
	for _, loaded := range wire.Models {
		is = is || loaded.Name == model && time.Until(loaded.ExpiresAt) > 1000*time.Hour
	}
	return is, record.PID
}

func TestAPreloadedModelIsLoadedAgainAfterItsEngineDies(t *testing.T) {
	testenv.Tier(t, "e2e")
	t.Parallel()
	a := realMember(t, "a")
	a.models = quietModels + ", preload: [M, sentence]"
	form(t, a)
	create(t, a.url, "m", filepath.Join(engineDir(t), "noise.gguf"))
	create(t, a.url, "other", filepath.Join(engineDir(t), "sentence.gguf"))
	var first int
	eventually(t, "it is loaded though nobody asks", func() (is bool) { is, first = a.engineHas(t, "m:latest"); return is })
	if r, _ := replicaOn(t, a, "other", "a"); r.Loaded {
		t.Error("the other model is loaded too")
	}

	if err := syscall.Kill(first, syscall.SIGKILL); err != nil {
		t.Fatal(err)
	}
	eventually(t, "it is loaded again", func() bool { is, pid := a.engineHas(t, "m:latest"); return is && pid != first })

	// The same after a restart of the node.
	a.kill()
	a.start(t)
	a.up(t)
	eventually(t, "it is loaded after the start", func() bool { is, _ := a.engineHas(t, "m:latest"); return is })
	if code, text := ask(t, "POST", a.url+"/api/generate", `{"model":"m","keep_alive":0}`); code != 200 || !strings.Contains(text, "unload") {
		t.Fatalf("%d %s", code, text)
	}
	eventually(t, "it is gone", func() bool { is, _ := a.engineHas(t, "m:latest"); return !is })
	eventually(t, "it is loaded again", func() bool { is, _ := a.engineHas(t, "m:latest"); return is })
	if code, _, text := generate(t, a, "m", "Hello"); code != 200 {
		t.Errorf("%d %s", code, text)
	}

	// Ollama cannot unload a model whose name is gone, so it would keep its memory for ever.
	if text, code := run(t, "rm", "m", "--api", a.url); code != 0 {
		t.Fatal(text)
	}
	eventually(t, "the deleted model is unloaded", func() bool { is, _ := a.engineHas(t, "m:latest"); return !is })
}
