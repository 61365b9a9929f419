package parity

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/tidwall/gjson"
)

// A day on a GPU uses the simulation in e2e/field/gpu. The scripted runner has the real llama-server load each model, so the sizes,
// the fitted windows and the partial offloads are llama.cpp's own.

func installGPU(t *testing.T) {
	run(t, "cc", "-shared", "-fPIC", "-O1", "-Wl,-z,lazy", "-o", filepath.Join(programs, "gpu.so"), "../field/gpu/gpu.c")
	run(t, "install", "-D", "../field/gpu/nvidia-smi", filepath.Join(programs, "tools", "nvidia-smi"))
}

// shapesOf lists the shapes that each model can have on a GPU; see e2e/field/gpu/shapes.py.
var shapesOf = map[string][]string{
	qwen:  {"8b", "qwen3-vl-8b", "qwen35-27b-mtp"},
	gemma: {"gemma4-e4b", "gemma4-12b", "gemma4-12b", "gemma4-31b"},
	plain: {"14b", "gemma3-12b", "gpt-oss-20b"},
	coder: {"8b", "moe"},
}

// leastVRAM has the MiB of the smallest GPU on which someone would try a large shape.
var leastVRAM = map[string]int{"gpt-oss-20b": 12288, "qwen35-27b-mtp": 16384, "gemma4-31b": 20480, "moe": 20480}

func (r dice) shapes(models []string, vram int) map[string]string {
	shapes := map[string]string{}
	isTooLarge := func(shape string) bool { return leastVRAM[shape] > vram }
	for _, name := range models {
		shapes[name] = oneOf(r, slices.DeleteFunc(slices.Clone(shapesOf[name]), isTooLarge)...)
	}
	return shapes
}

// hollowModel writes a model's weights, draft and projector in a shape, as files that take no room on the disk. It returns their
// layers, and the texts of the model's other layers.
func hollowModel(t *testing.T, folder, name, shape string) (files []layer, texts map[string]string) {
	title := fmt.Sprintf("hollow-%x", name) // it is in the file, so models of one shape have different weights
	place := filepath.Join(folder, "manifests", "registry.ollama.ai", "library", title)
	run(t, "python3", "../field/gpu/model.py", "--quick", folder, title, shape) // a slow load would look like a hang
	defer os.RemoveAll(place)
	var written manifest
	readJSON(t, filepath.Join(place, "latest"), &written)

	texts = maps.Clone(library[name].layers)
	for _, l := range written.Layers {
		switch kind := strings.TrimPrefix(l.MediaType, "application/vnd.ollama.image."); kind {
		case "model", "draft", "projector":
			files = append(files, l)
			delete(texts, kind)
		case "params":
			var options object
			readJSON(t, filepath.Join(folder, "blobs", strings.Replace(l.Digest, ":", "-", 1)), &options)
			if tokens := options["draft_num_predict"]; tokens != nil { // without it, Ollama drafts nothing
				own := gjson.Parse(cmp.Or(texts[kind], "{}")).Value().(map[string]any)
				own["draft_num_predict"] = tokens
				texts[kind] = encode(own)
			}
		}
	}
	return files, texts
}

func readJSON(t *testing.T, path string, into any) {
	t.Helper()
	text, err := os.ReadFile(path)
	if err == nil {
		err = json.Unmarshal(text, into)
	}
	if err != nil {
		t.Fatal(err)
	}
}

// gpuSettings gives an Ollama a GPU of its own, if the day has one.
func (o *ollama) gpuSettings() []string {
	if o.setup.vram == 0 {
		return nil
	}
	writeFile(o.t, filepath.Join(o.folder, "total"), strconv.Itoa(o.setup.vram))
	writeFile(o.t, filepath.Join(o.folder, "other"), strconv.Itoa(o.setup.paging))
	if o.setup.paging > 0 {
		writeFile(o.t, filepath.Join(o.folder, "pages"), "")
	}
	backend := filepath.Join(programs, "gpu.so")
	return []string{
		"GPU_FOLDER=" + o.folder, "GGML_BACKEND_PATH=" + backend, "LD_PRELOAD=" + backend, "OLLAMA_FLASH_ATTENTION=1",
		"SCRIPTED_REAL=" + filepath.Join(os.Getenv("OLLAMAMAX_ENGINE"), "lib", "ollama", "llama-server"),
		"LLAMA_ARG_CACHE_RAM=0", "LLAMA_ARG_THREADS=1",
	}
}

// showGPUOf has the node see a machine with 32 GiB of RAM and an Ollama's GPU.
func (n *node) showGPUOf(o *ollama) {
	writeFile(n.t, filepath.Join(n.folder, "meminfo"), "MemTotal: 33554432 kB\nMemFree: 25165824 kB\nMemAvailable: 29360128 kB\n")
	writeFile(n.t, filepath.Join(n.folder, "sys/bus/pci/devices/0000:01:00.0/vendor"), "0x10de\n")
	writeFile(n.t, filepath.Join(n.folder, "sys/bus/pci/devices/0000:01:00.0/class"), "0x030000\n")
	n.env = []string{"GPU_FOLDER=" + o.folder, "PATH=" + filepath.Join(programs, "tools") + ":" + os.Getenv("PATH")}
	const script = `mount --bind sys /sys; mount --bind meminfo /proc/meminfo; exec "$0" "$@"`
	n.command = append([]string{"unshare", "-m", "sh", "-ec", script}, n.command...)
}
