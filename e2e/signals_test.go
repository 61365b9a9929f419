package e2e

import (
	"encoding/json"
	"fmt"
	"path/filepath"
	"regexp"
	"strconv"
	"syscall"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/testenv"
)

// onlyNode returns what the only node of a cluster tells about itself.
func onlyNode(t *testing.T, url string) cluster.Node {
	t.Helper()
	status, text := ask(t, "GET", url+"/api/v1/nodes", "")
	var list struct{ Nodes []cluster.Node }
	if err := json.Unmarshal([]byte(text), &list); err != nil || status != 200 || len(list.Nodes) != 1 {
		t.Fatalf("%d %s %v", status, text, err)
	}
	return list.Nodes[0]
}

// symptoms returns the classes of the node's symptoms.
func symptoms(t *testing.T, url string) string {
	t.Helper()
	var classes []cluster.FaultClass
	for _, s := range onlyNode(t, url).Symptoms {
		classes = append(classes, s.Class)
	}
	return fmt.Sprint(classes)
}

func TestANodeReportsThatItsOllamaCrashed(t *testing.T) {
	testenv.Tier(t, "e2e")
	t.Parallel()
	t.Run("an Ollama that it did not start", func(t *testing.T) {
		t.Parallel()
		home, addr := t.TempDir(), freeAddr(t)
		ollama := func() *program {
			p := start(t, []string{"HOME=" + home, "OLLAMA_MODELS=" + filepath.Join(home, "models"), "OLLAMA_HOST=" + addr, "OLLAMA_NO_CLOUD=1"}, newest(t), "serve")
			eventually(t, "Ollama answers", func() bool { return responds("http://" + addr + "/api/version") })
			return p
		}
		running := ollama()
		create(t, "http://"+addr, "noise", filepath.Join(engineDir(t), "noise.gguf"))
		_, url := startReadyNode(t, "--engine-url", "http://"+addr)
		for range 3 {
			if status, text := ask(t, "POST", url+"/api/generate", `{"model":"noise","prompt":"x","options":{"num_predict":64}}`); status != 200 {
				t.Fatalf("%d %s", status, text)
			}
		}
		eventually(t, "the node tells how fast the model is", func() bool {
			paces := onlyNode(t, url).Paces
			return len(paces) == 1 && paces[0].Model == "noise:latest" && paces[0].Now > 1
		})
		killed := time.Now()
		running.kill()
		running = ollama() // as a user does
		if had := symptoms(t, url); had != "[]" && time.Since(killed) < 8*time.Second {
			t.Errorf("after a restart: %s", had)
		}
		running.kill()
		eventually(t, "the node tells that the engine crashed", func() bool { return symptoms(t, url) == "[engine_crashed]" })
		ollama()
		eventually(t, "the engine is well again", func() bool { return symptoms(t, url) == "[]" })
	})
	t.Run("an Ollama that it started", func(t *testing.T) {
		t.Parallel()
		node, url := startReadyNode(t, "--engine-command", newest(t))
		started := regexp.MustCompile(`msg="engine started".* pid=(\d+)`).FindStringSubmatch(node.output.String())
		if started == nil {
			t.Fatalf("no engine in the log:\n%s", node.output)
		}
		pid, err := strconv.Atoi(started[1])
		if err != nil {
			t.Fatal(err)
		}
		if err := syscall.Kill(pid, syscall.SIGKILL); err != nil {
			t.Fatal(err)
		}
		eventually(t, "the node tells that the engine crashed", func() bool { return symptoms(t, url) == "[engine_crashed]" })
		eventually(t, "the engine runs again", func() bool { return onlyNode(t, url).Engine.Condition == cluster.EngineReady })
	})
}
