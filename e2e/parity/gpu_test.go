package parity

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"testing"
)

// A day on a GPU uses the simulation in e2e/field/gpu. The scripted runner has the real llama-server load each model, so the sizes
// and the partial offloads are llama.cpp's own.

func installGPU(t *testing.T) {
	run(t, "cc", "-shared", "-fPIC", "-O1", "-Wl,-z,lazy", "-o", filepath.Join(programs, "gpu.so"), "../field/gpu/gpu.c")
	run(t, "install", "-D", "../field/gpu/nvidia-smi", filepath.Join(programs, "tools", "nvidia-smi"))
}

// hollowWeights writes weights of the model's shape that take no room on the disk, and returns their layer.
func hollowWeights(t *testing.T, folder, name string) layer {
	title := fmt.Sprintf("hollow-%x", name) // it is in the file, so models of one shape have different weights
	place := filepath.Join(folder, "manifests", "registry.ollama.ai", "library", title)
	run(t, "python3", "../field/gpu/model.py", folder, title, library[name].shape)
	defer os.RemoveAll(place)
	var written manifest
	text, err := os.ReadFile(filepath.Join(place, "latest"))
	if err == nil {
		err = json.Unmarshal(text, &written)
	}
	if err != nil {
		t.Fatal(err)
	}
	return written.Layers[0]
}

// gpuSettings gives an Ollama a GPU of its own, if the day has one.
func (o *ollama) gpuSettings() []string {
	if o.setup.vram == 0 {
		return nil
	}
	writeFile(o.t, filepath.Join(o.folder, "total"), strconv.Itoa(o.setup.vram))
	writeFile(o.t, filepath.Join(o.folder, "other"), "0")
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

// loadsForGPU is loadsForWindows on a GPU, where a window may spill, and may evict other models.
func (d *day) loadsForGPU(r request, alone outcome) (needed int, more []allowance) {
	weights := d.weightsOf(r.model)
	window, windowAlone := d.loaded[weights].window, d.loadedAlone[weights].window
	if window != windowAlone { // it goes back to a smaller window, or was evicted
		more = append(more, allowance{loadsToReturnToGPU, 1})
	}
	for other, loaded := range d.loaded {
		if other != weights && d.isOwnersPin(loaded) { // it may be evicted, and is then loaded again
			more = append(more, allowance{loadsToReturnToGPU, 1})
		}
	}
	if len(alone.loads) > 0 {
		windowAlone = alone.loads[0].Window
	}
	const mostTries = 5
	furtherTries := allowance{loadsToFitGPU, mostTries - 1}
	switch {
	case r.directly || 2*max(len(r.body), alone.counted) <= windowAlone:
		return 0, more
	case !alone.saysTooLong() && alone.counted+r.imageRoom < windowAlone:
		return 0, append(more, allowance{loadForHeadroom, 1}, furtherTries)
	default:
		return 1, append(more, furtherTries)
	}
}
