package e2e

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"testing"

	"github.com/ollamamax/ollamamax/internal/engine/enginetest"
	"github.com/ollamamax/ollamamax/internal/lib/testenv"
)

// simulatedGPU is an NVIDIA GPU. Its sizes are MiB, as nvidia-smi prints them.
type simulatedGPU struct {
	name        string
	total, free int
}

// simulatedHardware returns the environment in which a node finds these GPUs and, on Linux, so many GiB of RAM.
func simulatedHardware(t *testing.T, ram int, gpus ...simulatedGPU) []string {
	t.Helper()
	dir, smi := t.TempDir(), "#!/bin/sh\n"
	for i, gpu := range gpus {
		smi += fmt.Sprintf("echo 'GPU-%d, %s, %d, %d, 0, 40'\n", i, gpu.name, gpu.total, gpu.free)
	}
	kB := ram << 20
	meminfo := fmt.Sprintf("MemTotal: %d kB\nMemFree: %d kB\nMemAvailable: %[2]d kB\n", kB, kB-3<<20)
	for name, text := range map[string]string{"nvidia-smi": smi, "meminfo": meminfo} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o700); err != nil {
			t.Fatal(err)
		}
	}
	return []string{"PATH=" + dir + string(os.PathListSeparator) + os.Getenv("PATH"), "HOST_PROC=" + dir}
}

// TestTheWebUIShowsGPUsAndWarnsOfAModelOnTheCPU looks at a PC on which a game takes most of the VRAM, beside a node of the previous release
// with two GPUs. Its script then invents other kinds of machine. With OLLAMAMAX_SHOTS=DIR it saves what the browser shows.
func TestTheWebUIShowsGPUsAndWarnsOfAModelOnTheCPU(t *testing.T) {
	testenv.Tier(t, "browser")
	if runtime.GOOS != "linux" {
		t.Skip("simulates Linux's /proc/meminfo")
	}
	t.Parallel()
	chromium, npm := browser(t), newNPMClients(t)
	engine := enginetest.New(enginetest.Config{
		Models:  []enginetest.Model{{Name: "coder", Size: 10 << 30}},
		GPU:     &enginetest.GPU{VRAM: 16 << 30, RAM: 32 << 30},
		Version: enginetest.OutdatedVersion,
	})
	engine.TakeVRAM(9 << 30)
	server := httptest.NewServer(engine)
	t.Cleanup(server.Close)
	if code, text := ask(t, "POST", server.URL+"/api/generate", `{"model":"coder","keep_alive":"1h"}`); code != http.StatusOK {
		t.Fatal(code, text)
	}
	pc := &member{name: "pc", dataDir: filepath.Join(t.TempDir(), "pc"), args: []string{"--engine-url", server.URL}}
	pc.env = simulatedHardware(t, 32, simulatedGPU{"NVIDIA GeForce RTX 4080", 16376, int(engine.FreeVRAM() >> 20)})

	tower, rtx3090 := fakeMember(t, "tower", "story"), simulatedGPU{"NVIDIA GeForce RTX 3090", 24576, 24576}
	tower.executable = releaseProgram(t, previousRelease)
	tower.env = simulatedHardware(t, 64, rtx3090, rtx3090)
	form(t, pc, tower)

	keys := map[string]string{
		"operator":   pc.newKeyFor(t, "olga", "--role", "operator"),
		"user":       pc.newKeyFor(t, "uma"),
		"restricted": pc.newKeyFor(t, "rita", "--role", "operator", "--models", "coder"),
	}
	cmd := exec.CommandContext(t.Context(), "node", "gpus.mjs")
	cmd.Dir = npm.dir
	cmd.Env = append(os.Environ(), "BROWSER="+chromium, "PC="+pc.url, "KEYS="+asJSON(t, keys), "MARKUP="+markup)
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
}
