package e2e

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/lib/testenv"
)

func TestFieldTheNodeThatBecomesTheFastestGetsTheWork(t *testing.T) {
	testenv.Tier(t, "e2e")
	fieldDir(t)
	a, _ := throttledMember(t, "a", 40)
	b, percentOfB := throttledMember(t, "b", 20)
	form(t, a, b)
	askUntilServedBy(t, a, "a")
	for _, step := range []struct {
		percentOfB int64
		fastest    string
	}{{100, "b"}, {20, "a"}} {
		percentOfB.Store(step.percentOfB)
		took := askUntilServedBy(t, a, step.fastest)
		t.Logf("with b at %d %% of a CPU, %s got the work after %v", step.percentOfB, step.fastest, took.Round(time.Second))
		if took > 2*time.Minute {
			t.Error("want at most two minutes")
		}
	}
}

// askUntilServedBy is one user with pauses. It returns the time until the first of five requests in a row that the node served.
func askUntilServedBy(t *testing.T, entry *member, node string) (took time.Duration) {
	t.Helper()
	const body = `{"model":"m","prompt":"%d, %d,","raw":true,"options":{"num_predict":16,"temperature":0}}`
	began := time.Now()
	for i, inARow := 0, 0; inARow < 5; i++ {
		sent := time.Now()
		if inARow == 0 {
			took = sent.Sub(began)
		}
		if took > 5*time.Minute {
			t.Fatalf("%s has not got the work after %v and %d requests", node, took, i)
		}
		status, header, text := askHeader(t, "POST", entry.url+"/api/generate", fmt.Sprintf(body, i, i+1))
		if status != http.StatusOK || !strings.Contains(text, `"done":true`) {
			t.Fatalf("status %d: %s", status, text)
		}
		servedBy := header.Get("X-Ollamamax-Node")
		t.Logf("%s responded in %v", servedBy, time.Since(sent).Round(time.Millisecond))
		inARow++
		if servedBy != node {
			inARow = 0
		}
		time.Sleep(time.Second)
	}
	return took
}

// throttledMember is a node whose real Ollama has the trained model loaded, and may use a percentage of one CPU. The caller can change it.
func throttledMember(t *testing.T, name string, percent int64) (*member, *atomic.Int64) {
	t.Helper()
	engine := startLoggingOllama(t, "OLLAMA_KEEP_ALIVE=1h") // another load would start a runner without the limit
	create(t, engine.url, "m", filepath.Join(trainedDir(t), "chat.gguf"))
	if status, text := ask(t, "POST", engine.url+"/api/generate", `{"model":"m"}`); status != http.StatusOK {
		t.Fatalf("load the model: %d %s", status, text)
	}
	runner := onlyChild(t, engine.program)
	var limit atomic.Int64
	limit.Store(percent)
	var throttling sync.WaitGroup
	t.Cleanup(throttling.Wait)
	throttling.Go(func() {
		const period = 100 * time.Millisecond
		for t.Context().Err() == nil {
			running := period * time.Duration(limit.Load()) / 100
			_ = runner.Signal(syscall.SIGSTOP)
			time.Sleep(period - running)
			_ = runner.Signal(syscall.SIGCONT)
			time.Sleep(running)
		}
	})
	args := []string{"--engine-url", engine.url, "--config", configured(t, unfrozen)}
	return &member{name: name, dataDir: filepath.Join(t.TempDir(), name), engine: engine.url, args: args}, &limit
}

func onlyChild(t *testing.T, p *program) *os.Process {
	t.Helper()
	lists, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/children", p.Process.Pid))
	var children string
	for _, list := range lists {
		text, _ := os.ReadFile(list) // the thread may have ended
		children += string(text)
	}
	pid, err := strconv.Atoi(strings.TrimSpace(children))
	if err != nil {
		t.Fatalf("%s has the child processes %q, want one", p.Path, children)
	}
	child, err := os.FindProcess(pid)
	if err != nil {
		t.Fatal(err)
	}
	return child
}
