package e2e

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/testenv"
	"github.com/ollamamax/ollamamax/internal/mesh/meshtest"
	"github.com/ollamamax/ollamamax/internal/split/lend"
)

// lentMemory starts a lender with the real ggml-rpc-server, and borrows from it over a real mesh. It returns the
// address for llama-server's --rpc.
func lentMemory(t *testing.T) string {
	t.Helper()
	needsLending(t)
	program := lend.Find(newest(t))
	hosts, err := meshtest.Hosts(2)
	if err != nil {
		t.Fatal(err)
	}
	lender, studio := hosts[0], hosts[1]
	l := lend.New(lend.Deps{
		Log: slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelWarn})), Mesh: lender, DataDir: t.TempDir(), Environ: os.Environ(), Changed: func() {},
		Program: func() string { return program }, Memory: func() int64 { return 1e9 }, Free: func(context.Context) int64 { return 0 }, Closed: func() string { return "" }, Room: func(int64) bool { return true },
		CheckHead: func(cluster.NodeID, string) error { return nil },
		VRAM:      func() cluster.Memory { return cluster.Memory{} },
	})
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan error, 1)
	go func() { done <- l.Run(ctx) }()
	t.Cleanup(func() {
		cancel()
		if err := <-done; err != nil {
			t.Error(err)
		}
		for _, h := range hosts {
			h.Close()
		}
	})
	eventually(t, "the node offers its memory", func() bool { return l.Lends().Free > 0 })
	loan, err := lend.Borrow(t.Context(), studio, lender.ID(), "big", cluster.LoanRequest{Bytes: 900e6})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(loan.Release)
	return loan.Addr
}

// writer starts a llama-server with a model. It returns a function that has it write a text.
func writer(t *testing.T, model string, args ...string) func(tokens int) string {
	t.Helper()
	addr := freeAddr(t)
	host, port, err := net.SplitHostPort(addr)
	if err != nil {
		t.Fatal(err)
	}
	start(t, []string{"OMP_WAIT_POLICY=passive"}, llamaServer(t), append([]string{"--host", host, "--port", port, "--model", model, "--ctx-size", "2048", "--parallel", "1", "--no-ui"}, args...)...)
	eventually(t, "llama-server answers", func() bool { return responds("http://" + addr + "/health") })
	return func(tokens int) string {
		t.Helper()
		_, body := ask(t, "POST", "http://"+addr+"/completion", fmt.Sprintf(`{"prompt":"The sea","n_predict":%d,"temperature":0,"ignore_eos":true,"stream":true}`, tokens))
		text := ""
		for line := range strings.Lines(body) {
			text += gjson.Get(strings.TrimPrefix(line, "data: "), "content").Str
		}
		if text == "" {
			t.Fatal(body)
		}
		return text
	}
}

func TestAModelInLentMemoryGeneratesTheSameTextAsOnOneMachine(t *testing.T) {
	testenv.Tier(t, "e2e")
	t.Parallel()
	model := filepath.Join(engineDir(t), "noise.gguf")
	whole := writer(t, model)(40)
	split := writer(t, model, "--rpc", lentMemory(t), "--n-gpu-layers", "99")(40)
	if split != whole {
		t.Errorf("whole: %q\nsplit: %q", whole, split)
	}
}

// official returns an Ollama like the one that its makers publish: its llama-server has no library for lent memory.
func official(t *testing.T) string {
	t.Helper()
	wrapper, err := filepath.EvalSymlinks(llamaServer(t))
	if err != nil {
		t.Fatal(err)
	}
	dir, root := t.TempDir(), filepath.Join(filepath.Dir(wrapper), "..")
	if _, err := os.Stat(filepath.Join(root, "wrappers")); err != nil {
		testenv.Missing(t, "Debian's llama.cpp", builtOnDebian)
	}
	copied := filepath.Join(dir, "lib", "llama.cpp")
	if err := os.MkdirAll(copied, 0o700); err != nil {
		t.Fatal(err)
	}
	if out, err := exec.Command("cp", "-r", filepath.Join(root, "usr"), filepath.Join(root, "wrappers"), copied).CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	err = filepath.WalkDir(copied, func(path string, d os.DirEntry, err error) error {
		if err == nil && strings.HasPrefix(d.Name(), "libggml-rpc") {
			return os.Remove(path)
		}
		return err
	})
	ollama, err2 := os.ReadFile(newest(t))
	err = errors.Join(err, err2, os.Mkdir(filepath.Join(dir, "bin"), 0o700), os.WriteFile(filepath.Join(dir, "bin", "ollama"), ollama, 0o700), os.Mkdir(filepath.Join(dir, "lib", "ollama"), 0o700),
		os.Symlink(filepath.Join(copied, "wrappers", "llama-server"), filepath.Join(dir, "lib", "ollama", "llama-server")))
	if err != nil {
		t.Fatal(err)
	}
	return filepath.Join(dir, "bin", "ollama")
}

func TestAnOfficialOllamaCanBeTheHeadNodeWithTheLlamaServerOfARelease(t *testing.T) {
	testenv.Tier(t, "e2e")
	ollama, folder, loan := official(t), t.TempDir(), lentMemory(t)
	if _, _, err := lend.HeadOllama(t.Context(), ollama, folder, loan); err == nil || !strings.Contains(err.Error(), "RPC not supported in this build") {
		t.Errorf("without a release: %v", err)
	}
	t.Setenv("PATH", filepath.Dir(llamaServer(t))+":"+os.Getenv("PATH"))
	command, _, err := lend.HeadOllama(t.Context(), ollama, folder, loan)
	if err != nil {
		t.Fatal(err)
	}
	if same, _, err := lend.HeadOllama(t.Context(), newest(t), folder, loan); err != nil || same != newest(t) {
		t.Errorf("an Ollama that can lead was replaced by %s: %v", same, err)
	}
	say := func(url string) string {
		t.Helper()
		_, response := ask(t, "POST", url+"/api/generate", `{"model":"noise","prompt":"The sea","stream":false,"options":{"temperature":0,"num_predict":30}}`)
		var said struct{ Response string }
		if err := json.Unmarshal([]byte(response), &said); err != nil || said.Response == "" {
			t.Fatalf("%v: %s", err, response)
		}
		return said.Response
	}
	whole := say(startOllamaOf(t, ollama, []string{"OLLAMA_FLASH_ATTENTION=1"}, "noise"))
	env := []string{"LLAMA_ARG_RPC=" + loan, "LLAMA_ARG_DEVICE=RPC0", "LLAMA_ARG_N_GPU_LAYERS=99", "LLAMA_ARG_FIT=off", "OLLAMA_FLASH_ATTENTION=1", "OLLAMA_CONTEXT_LENGTH=4096"}
	if split := say(startOllamaOf(t, command, env, "noise")); split != whole {
		t.Errorf("whole: %q\nsplit: %q", whole, split)
	}
}
