package doctor

import (
	"strings"
	"testing"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/cluster/abilitytest"
)

// pcWith returns a healthy machine with one GPU and a loaded model of 10 GB. vram is the part of the model on the GPU.
func pcWith(gpu cluster.Accelerator, vram int64) *cluster.Node {
	room := &cluster.Room{All: cluster.Memory{Total: 40e9}}
	if gpu.Use != cluster.Unused {
		room.Fast = gpu.Memory
	}
	return &cluster.Node{
		ID: "pc", Name: "pc", Condition: cluster.Alive, State: cluster.Active,
		Engine: &cluster.Engine{Kind: cluster.Ollama, Abilities: abilitytest.Of(cluster.Ollama), Version: "0.41.2", Condition: cluster.EngineReady},
		Loaded: []cluster.Loaded{{Name: "m", Size: 10e9, VRAM: vram}},
		GPUs:   []string{gpu.Maker}, Accelerators: []cluster.Accelerator{gpu}, Room: room,
	}
}

func rtx(use cluster.AcceleratorUse) cluster.Accelerator {
	return cluster.Accelerator{Maker: cluster.NVIDIA, Name: "RTX 4090", Memory: cluster.Memory{Total: 24e9}, Use: use, Busy: new(40), Heat: new(60)}
}

func TestTheDoctorSaysWhereAModelLies(t *testing.T) {
	slipped := []cluster.Incident{{
		Class: cluster.OffGPU, Severity: cluster.Warning, Machines: []cluster.Affected{{ID: "pc", Name: "pc"}},
		What: "m has slipped", Advice: "Restart it",
	}}
	updated := rtx(cluster.Used)
	updated.Cause, updated.Why = cluster.CauseDriverUpdated, "its driver was updated"
	twoUpdated, contained := pcWith(updated, 10e9), pcWith(rtx(cluster.Used), 10e9)
	twoUpdated.Accelerators = append(twoUpdated.Accelerators, updated)
	contained.Room.Container = 8 << 30
	overstated := pcWith(rtx(cluster.Expected), 0)
	overstated.Room.Cause, overstated.Room.Why = cluster.CauseOverstated, "the engine reports more memory than exists"
	builtIn := cluster.Accelerator{Maker: cluster.AMD, BuiltIn: true, Use: cluster.Unused}
	noGPU, silent := pcWith(builtIn, 0), pcWith(rtx(cluster.Expected), 0)
	noGPU.GPUs, noGPU.Accelerators = nil, nil
	abilitytest.SetKind(silent.Engine, cluster.LlamaServer)
	for name, tc := range map[string]struct {
		node   *cluster.Node
		faults []cluster.Incident
		wrong  int
		want   string
	}{
		"wholly":                       {pcWith(rtx(cluster.Used), 10e9), nil, 0, "m is fully offloaded to the GPU"},
		"a sliver":                     {pcWith(rtx(cluster.Used), 3e8), nil, 0, "WARN  pc: m is only partly offloaded to the GPU: 3 % of its 9.3 GiB is in VRAM"},
		"on the processor on purpose":  {pcWith(rtx(cluster.Used), 0), nil, 0, "ok    pc: m runs on the CPU, with nothing offloaded"},
		"slipped":                      {pcWith(rtx(cluster.Used), 0), slipped, 1, "FIX   pc: m has slipped"},
		"never on the card":            {pcWith(rtx(cluster.Unused), 0), nil, 1, "Ollama's log lists the GPUs"},
		"a driver was updated":         {twoUpdated, nil, 1, "Reboot pc to load the new GPU driver"},
		"a container":                  {contained, nil, 0, "its container has a memory limit of 8 GiB"},
		"named by a fault already":     {pcWith(rtx(cluster.Expected), 0), slipped, 1, "FIX   pc: m has slipped"},
		"too much memory":              {overstated, nil, 0, "pc: the engine reports more memory than exists"},
		"no GPU":                       {noGPU, nil, 0, "no GPU was detected, so models run on the CPU"},
		"an unsupported GPU":           {pcWith(builtIn, 0), nil, 0, "the GPU is not used, so models run on the CPU"},
		"an engine that does not tell": {silent, nil, 0, "llama-server does not report whether its models run on the GPU"},
		"built-in graphics":            {pcWith(builtIn, 0), nil, 0, "AMD GPU, not used by the engine"},
	} {
		var out strings.Builder
		wrong := report(&out, Diagnose(api.Status{Quorum: true, Nodes: []*cluster.Node{tc.node}}, api.Network{}, tc.faults))
		if wrong != tc.wrong || !strings.Contains(out.String(), tc.want) {
			t.Errorf("%s: %d found:\n%s", name, wrong, out.String())
		}
	}
}

func TestAGPUHasTheSizeOnItsBox(t *testing.T) {
	for mebibytes, size := range map[int64]string{8188: "8 GiB", 12288: "12 GiB", 16303: "16 GiB", 16380: "16 GiB", 32607: "32 GiB"} {
		gpu := cluster.Accelerator{Name: "RTX", Memory: cluster.Memory{Total: mebibytes << 20}}
		if got, want := AcceleratorText(gpu), "RTX, "+size+" of VRAM"; got != want {
			t.Errorf("%d MiB: got %q, want %q", mebibytes, got, want)
		}
	}
}

func TestEachGPUKeepsItsHeadroomBesideASpilledModel(t *testing.T) {
	gpu := cluster.Accelerator{Use: cluster.Expected, Unified: true, Memory: cluster.Memory{Total: 16 << 30}}
	n := pcWith(gpu, 0)
	n.Accelerators = []cluster.Accelerator{gpu, gpu}
	spilled := cluster.Loaded{Size: 10 << 30, VRAM: 8 << 30}

	for free, hasRoom := range map[int64]bool{3 << 30: false, 4 << 30: true} {
		n.Room.Fast = cluster.Memory{Total: 32 << 30, Free: free}
		if got := howToFit(n, spilled); strings.Contains(got, "engine.memory") != hasRoom {
			t.Errorf("with %d GiB free, got %q, want advice on engine.memory: %t", free>>30, got, hasRoom)
		}
	}
}

func TestASpillDespiteRoomOnBuiltInGraphicsPointsToOllamasFigure(t *testing.T) {
	vram := cluster.Memory{Total: 96 << 30, Free: 70 << 30}
	for _, isBuiltIn := range []bool{true, false} {
		n := pcWith(cluster.Accelerator{Maker: cluster.AMD, Use: cluster.Used, BuiltIn: isBuiltIn, Memory: vram}, 0)
		if got := howToFit(n, cluster.Loaded{Size: 40 << 30, VRAM: 26 << 30}); strings.Contains(got, "engine.memory") != isBuiltIn {
			t.Errorf("built in: %t: got %q, want advice on engine.memory only for built-in graphics", isBuiltIn, got)
		}
	}
}

func TestAContainerWithoutItsGPUIsRestartedBeforeAnythingIsInstalled(t *testing.T) {
	n := pcWith(rtx(cluster.Unused), 0)
	n.OS = "linux"
	n.Engine.Contained = true

	var out strings.Builder
	report(&out, Diagnose(api.Status{Quorum: true, Nodes: []*cluster.Node{n}}, api.Network{}, nil))
	first, later, _ := strings.Cut(out.String(), "Container Toolkit")
	if !strings.Contains(first, "`docker restart ollama`") || !strings.Contains(later, "--gpus=all") {
		t.Errorf("got %q, want a restart of the container, and then the toolkit", out.String())
	}
}

func TestAFitOnWindowsIsOnlyOllamasWordUnlessTheDriverCanBeAsked(t *testing.T) {
	for _, tc := range []struct {
		os, maker           string
		builtIn, isDoubtful bool
	}{
		{"windows", cluster.AMD, false, true},
		{"windows", cluster.Intel, false, true},
		{"windows", cluster.AMD, true, false},
		{"windows", cluster.NVIDIA, false, false},
		{"linux", cluster.AMD, false, false},
	} {
		n := pcWith(cluster.Accelerator{Maker: tc.maker, BuiltIn: tc.builtIn, Use: cluster.Used, Memory: cluster.Memory{Total: 16 << 30}}, 10e9)
		n.OS = tc.os

		var out strings.Builder
		problems := report(&out, Diagnose(api.Status{Quorum: true, Nodes: []*cluster.Node{n}}, api.Network{}, nil))
		got := out.String()
		if problems != 0 || strings.Contains(got, "WARN") || strings.Contains(got, "Task Manager") != tc.isDoubtful {
			t.Errorf("%+v: got %q, want no warning, and a hint at Task Manager only if the fit is doubtful", tc, got)
		}
	}
}

// llama.cpp logs all layers as offloaded if their experts are pinned to the RAM.
func TestAnUnknownFitDoesNotPointToTheLogIfExpertsAreMissing(t *testing.T) {
	for _, tc := range []struct {
		hasExperts bool
		sizeGiB    int64
		want       string
	}{
		{true, 8, "LLAMA_ARG_N_CPU_MOE"},
		{true, 17, "Ollama's log"},
		{false, 8, "Ollama's log"},
	} {
		n := pcWith(rtx(cluster.Used), 0)
		n.Models = []cluster.Model{{Name: "m:latest", Size: 18 << 30, HasExperts: tc.hasExperts}}
		loaded := cluster.Loaded{Name: "m:latest", Size: tc.sizeGiB << 30, VRAM: tc.sizeGiB << 30, Fit: cluster.FitUnknown}
		if got := whereLoaded(n, loaded); !strings.Contains(got, tc.want) {
			t.Errorf("%+v: got %q, want %q in it", tc, got, tc.want)
		}
	}
}
