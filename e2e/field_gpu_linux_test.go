package e2e

import (
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/lib/testenv"
)

// gpuNode is a node with 32 GiB of RAM, whose real Ollama has the model m and a simulated GPU.
type gpuNode struct {
	*member
	t      *testing.T
	ollama *program
	folder string
}

// gpuSetup describes a gpuNode. Memory is in MiB.
type gpuSetup struct {
	shape        string // see field/gpu/shapes.py
	total, taken int
	pages        bool     // like Windows; see field/gpu/gpu.c
	env          []string // of Ollama
}

func TestFieldGPU(t *testing.T) {
	testenv.Tier(t, "e2e")
	fieldDir(t)
	backend := buildSimulatedGPU(t)

	t.Run("a window from during a game is fitted again when the game has ended", func(t *testing.T) {
		g := startOnGPU(t, backend, gpuSetup{shape: "8b", total: 12288, taken: 5120})
		if window := g.window(); window >= 30000 {
			t.Fatalf("got a window of %d during the game, want one that the prompt exceeds", window)
		}
		time.Sleep(15 * time.Second) // until the node has measured the free VRAM

		g.take(0)
		g.wantOnGPU(30000)
		g.wantLoads(2)
	})
	t.Run("a prompt that no window holds causes no load", func(t *testing.T) {
		g := startOnGPU(t, backend, gpuSetup{shape: "8b", total: 8192, taken: 512})
		window := g.window()
		for range 3 {
			if read := g.converse(window + 1000); read >= window {
				t.Errorf("got %d tokens read, want a prompt that is truncated to the window of %d", read, window)
			}
		}
		g.wantLoads(1)
	})
	t.Run("selftest keeps the fitted window", func(t *testing.T) {
		g := startOnGPU(t, backend, gpuSetup{shape: "8b", total: 12288, taken: 1024})
		out, _ := run(t, "selftest", "--api", g.url) // the simulated GPU generates no real text, so checks may fail
		t.Log(out)
		g.wantLoads(1)
	})
}

// buildSimulatedGPU returns the file of the ggml backend.
func buildSimulatedGPU(t *testing.T) string {
	t.Helper()
	backend := filepath.Join(t.TempDir(), "gpu.so")
	outputOf(t, "cc", "-shared", "-fPIC", "-O1", "-Wl,-z,lazy", "-o", backend, "field/gpu/gpu.c")
	return backend
}

// startOnGPU returns when the node has answered a short prompt.
func startOnGPU(t *testing.T, backend string, s gpuSetup) *gpuNode {
	t.Helper()
	g := startOllamaOnGPU(t, backend, hollowModel(t, s.shape), s)
	g.startNode()
	g.wantOnGPU(100)
	return g
}

// hollowModel returns a folder for Ollama's models, which has the model m in a shape.
func hollowModel(t *testing.T, shape string) string {
	t.Helper()
	folder := t.TempDir()
	outputOf(t, "python3", "field/gpu/model.py", folder, "m", shape)
	return folder
}

// startOllamaOnGPU gives Ollama its own links to the files of a hollowModel. It starts no node yet.
func startOllamaOnGPU(t *testing.T, backend, model string, s gpuSetup) *gpuNode {
	t.Helper()
	addr := freeAddr(t)
	g := &gpuNode{t: t, folder: t.TempDir(), member: &member{name: "pc", engine: "http://" + addr}}
	g.write("total", strconv.Itoa(s.total))
	g.take(s.taken)
	if s.pages {
		g.write("pages", "")
	}

	models := filepath.Join(g.folder, "models")
	outputOf(t, "cp", "-al", model, models)
	g.ollama = start(t, append([]string{
		"HOME=" + g.folder, "OLLAMA_MODELS=" + models, "OLLAMA_HOST=" + addr, "OLLAMA_NO_CLOUD=1",
		"GPU_FOLDER=" + g.folder, "GGML_BACKEND_PATH=" + backend, "LD_PRELOAD=" + backend,
		"LLAMA_ARG_CACHE_RAM=0", // llama.cpp's prompt cache would take real RAM
	}, s.env...), newest(t), "serve")
	eventually(t, "Ollama finds the simulated GPU; if not, compare field/gpu/gpu.c with ggml-backend-impl.h", func() bool {
		return strings.Contains(g.ollama.output.String(), `description="Simulated GPU"`)
	})
	return g
}

func (g *gpuNode) startNode() {
	g.t.Helper()
	g.write("meminfo", "MemTotal: 33554432 kB\nMemFree: 25165824 kB\nMemAvailable: 29360128 kB\n")
	g.write("sys/bus/pci/devices/0000:01:00.0/vendor", "0x10de\n")
	g.write("sys/bus/pci/devices/0000:01:00.0/class", "0x030000\n")
	g.write("node", `#!/bin/sh
PATH=$PWD/field/gpu:$PATH exec unshare -m sh -ec '
	mount --bind "$GPU_FOLDER/sys" /sys
	mount --bind "$GPU_FOLDER/meminfo" /proc/meminfo
	exec "$0" "$@"' "$GPU_NODE" "$@"`)

	g.dataDir = filepath.Join(g.folder, "data")
	g.executable = filepath.Join(g.folder, "node")
	g.args = []string{"--engine-url", g.engine}
	g.env = []string{"GPU_FOLDER=" + g.folder, "GPU_NODE=" + binary}
	g.models = quietModels + ", check_rate: 0" // a hollow file does not match its digest
	form(g.t, g.member)
	eventually(g.t, "the node lists the model", func() bool { return len(nodeOf(g.t, g.member, g.name).Models) > 0 })
}

// write replaces a file at once, because other processes keep reading it.
func (g *gpuNode) write(name, text string) {
	g.t.Helper()
	file := filepath.Join(g.folder, name)
	if err := os.MkdirAll(filepath.Dir(file), 0o755); err != nil {
		g.t.Fatal(err)
	}
	if err := os.WriteFile(file+".new", []byte(text), 0o755); err != nil {
		g.t.Fatal(err)
	}
	if err := os.Rename(file+".new", file); err != nil {
		g.t.Fatal(err)
	}
}

// take gives so much VRAM to other programs.
func (g *gpuNode) take(mib int) { g.write("other", strconv.Itoa(mib)) }

// converse sends a prompt of so many tokens, and returns how many the model has read.
func (g *gpuNode) converse(tokens int) int {
	g.t.Helper()
	body := fmt.Sprintf(`{"model":"m","stream":false,"messages":[{"role":"user","content":%q}]}`, strings.Repeat(" the", tokens))
	code, text := ask(g.t, "POST", g.url+"/api/chat", body)
	if code != 200 {
		g.t.Fatalf("%d tokens: %d %s", tokens, code, text)
	}
	g.t.Logf("%d tokens: %s after %d loads", tokens, g.loaded().Get("{context_length,size,size_vram}"), loadsIn(g.ollama))
	return int(gjson.Get(text, "prompt_eval_count").Int())
}

func (g *gpuNode) wantOnGPU(tokens int) {
	g.t.Helper()
	if read := g.converse(tokens); read < tokens || !g.isOnGPU() {
		g.t.Fatalf("want %d tokens read on the GPU, got %d in %s", tokens, read, g.loaded())
	}
}

func (g *gpuNode) loaded() gjson.Result {
	_, text := ask(g.t, "GET", g.engine+"/api/ps", "")
	return gjson.Get(text, "models.0")
}

func (g *gpuNode) isOnGPU() bool {
	loaded := g.loaded()
	return loaded.Get("size_vram").Int() >= max(loaded.Get("size").Int(), 1)
}

func (g *gpuNode) window() int { return int(g.loaded().Get("context_length").Int()) }

func (g *gpuNode) wantLoads(want int) {
	g.t.Helper()
	if got := loadsIn(g.ollama); got != want {
		g.t.Errorf("got %d loads, want %d", got, want)
	}
}
