package e2e

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"github.com/tidwall/gjson"
	"golang.org/x/sys/cpu"

	"github.com/ollamamax/ollamamax/internal/lib/tinymodel"
)

// ollamaOn returns an unmodified Ollama with the llama.cpp of tools/vulkan.sh, or skips the test. The device is "gpu" or "cpu".
func ollamaOn(t *testing.T, device string) string {
	t.Helper()
	fieldDir(t)
	helpers := filepath.Join(os.Getenv("OLLAMAMAX_VULKAN"), "llama.cpp", device)
	if _, err := os.Stat(helpers); err != nil {
		t.Skip("needs llama.cpp with Vulkan: run `make field` on Debian for amd64")
	}

	// Ollama looks for its helpers beside its own file.
	root := t.TempDir()
	for _, folder := range []string{"bin", "lib"} {
		if err := os.Mkdir(filepath.Join(root, folder), 0o755); err != nil {
			t.Fatal(err)
		}
	}
	if err := os.Symlink(helpers, filepath.Join(root, "lib", "ollama")); err != nil {
		t.Fatal(err)
	}

	ollama := filepath.Join(root, "bin", "ollama")
	if err := copyProgram(newest(t), ollama); err != nil {
		t.Fatal(err)
	}
	return ollama
}

// memberOn is a saver whose Ollama computes on the device, "gpu" or "cpu". That is also its name.
func memberOn(t *testing.T, device, settings string) *member {
	t.Helper()
	m := saver(t, device, settings)
	m.args = append(m.args, "--engine-command", ollamaOn(t, device))

	// On a CPU with AMX, a node believes only in a GPU that the system lists, and lavapipe is no PCI device.
	if device == "gpu" && cpu.X86.HasAMXInt8 {
		m.env = append(m.env, "GODEBUG=cpu.amxint8=off")
	}
	return m
}

// smallNoise writes a model that is small enough for lavapipe, which is much slower than llama.cpp's own code for the CPU.
func smallNoise(t *testing.T) string {
	t.Helper()
	return toyFile(t, tinymodel.Spec{Name: "noise", Layers: 2, Width: 64})
}

// offload is what /api/ps reports about a model. The sizes are bytes.
type offload struct{ window, size, vram int64 }

// kind says how much of the model is on the GPU.
func (o offload) kind() string {
	switch o.vram {
	case 0:
		return "none"
	case o.size:
		return "full"
	}
	return "partial"
}

// offloadAt describes the one model that an Ollama has loaded.
func offloadAt(t *testing.T, url string) offload {
	t.Helper()
	_, text := ask(t, "GET", url+"/api/ps", "")
	models := gjson.Get(text, "models").Array()
	if len(models) != 1 {
		t.Fatalf("got %s, want one loaded model", text)
	}

	m := models[0]
	return offload{window: m.Get("context_length").Int(), size: m.Get("size").Int(), vram: m.Get("size_vram").Int()}
}

// generateWith asks the model m for four tokens. An empty prompt only loads it. The options are members of a JSON object.
func generateWith(t *testing.T, url, prompt, options string) string {
	t.Helper()
	body := fmt.Sprintf(`{"model":"m","stream":false,"prompt":%q,"options":{"temperature":0,"num_predict":4,%s}}`, prompt, options)
	code, text := ask(t, "POST", url+"/api/generate", body)
	if code != 200 {
		t.Fatalf("with %s: got %d %s, want 200", options, code, text)
	}
	return gjson.Get(text, "response").Str
}

// awaitOffload checks the kind of offload at a member's Ollama, and waits until the member reports the same sizes.
func awaitOffload(t *testing.T, m *member, kind string) offload {
	t.Helper()
	got := offloadAt(t, m.engineURL())
	if got.kind() != kind {
		t.Fatalf("%s: got the offload %+v, want %s", m.name, got, kind)
	}

	eventually(t, fmt.Sprintf("%s reports %+v", m.name, got), func() bool {
		loaded := nodeOf(t, m, m.name).Loaded
		return len(loaded) == 1 && loaded[0].Size == got.size && loaded[0].VRAM == got.vram
	})
	return got
}
