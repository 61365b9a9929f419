package e2e

// These tests run llama.cpp's real Vulkan back end on lavapipe, Mesa's software device. They show nothing about speed, a full VRAM,
// CUDA or Metal.
//
// Vulkan and the CPU round differently, so Ollama alone generates different long texts on them with random weights. The tests compare
// only short texts of such a model.

import (
	"fmt"
	"math"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/testenv"
	"github.com/ollamamax/ollamamax/internal/lib/tinymodel"
)

// bothWays are the orders in which a test uses the two devices.
var bothWays = [][2]string{{"gpu", "cpu"}, {"cpu", "gpu"}}

func TestFieldVulkanOffloadsAreReported(t *testing.T) {
	testenv.Tier(t, "e2e")
	gpu := memberOn(t, "gpu", "")
	form(t, gpu).share(t, smallNoise(t))

	for _, step := range []struct{ options, kind, finding string }{
		{`"num_gpu":2`, "partial", "is only partly offloaded"},
		{`"num_gpu":99`, "full", "is fully offloaded"},
	} {
		got := generateWith(t, gpu.url, "The sea", step.options)
		awaitOffload(t, gpu, step.kind)
		if want := generateWith(t, gpu.engineURL(), "The sea", step.options); got != want || got == "" {
			t.Errorf("%s offload: got %q, want Ollama's own %q", step.kind, got, want)
		}

		eventually(t, "the node knows that it has a GPU", func() bool { return len(nodeOf(t, gpu, "gpu").Accelerators) > 0 })
		out, _ := run(t, "doctor", "--api", gpu.url)
		if !strings.Contains(out, step.finding) {
			t.Errorf("got\n%s\nwant %q", out, step.finding)
		}
		if strings.Contains(out, "B of VRAM") || strings.Contains(out, "is GPU memory") {
			t.Errorf("got\n%s\nwant no size for the GPU, because nothing reports it", out)
		}
	}
}

func TestFieldVulkanPassesSelftest(t *testing.T) {
	testenv.Tier(t, "e2e")
	gpu := memberOn(t, "gpu", "")
	cpu := memberOn(t, "cpu", "")
	gpu.env = append(gpu.env, "OLLAMA_CONTEXT_LENGTH=512")
	cpu.env = append(cpu.env, "OLLAMA_CONTEXT_LENGTH=512")

	// The response moves to the node with the later name. Lavapipe may compile a shader for longer than a move may take.
	cpu.name = "plain"
	form(t, gpu, cpu).share(t, smallNoise(t))

	out, code := run(t, "selftest", "--api", gpu.url)
	t.Log(out)
	for _, row := range []string{
		"gpu gpu passed 100% on the GPU", "plain gpu skipped", "gpu long-prompt passed", "gpu kv-cache passed",
		"gpu began a response, and plain finished it",
	} {
		if code != 0 || !strings.Contains(strings.Join(strings.Fields(out), " "), row) {
			t.Errorf("got exit status %d and the rows above, want 0 and %q", code, row)
		}
	}
}

func TestFieldVulkanKVCacheMoves(t *testing.T) {
	testenv.Tier(t, "e2e")
	const standby = "prompt_cache: {standby: true}\n"
	members := map[string]*member{"gpu": memberOn(t, "gpu", standby), "cpu": memberOn(t, "cpu", standby)}
	entry := members["cpu"]
	form(t, entry, members["gpu"]).share(t, smallNoise(t))

	for i, way := range bothWays {
		// The second chat is longer, so that awaitSaved does not take the first one's file for it.
		chat := newLongChat(t, uint64(i), 2400+400*i)
		first := chat.turn(entry, way[0])
		awaitSaved(t, entry, members[way[1]], first.tokens)

		// After so long a prompt, the two devices generate different texts even without a cache.
		got := chat.ask(entry, way[1])
		t.Logf("from %s to %s: %d of %d tokens", way[0], way[1], got.cached, got.tokens)
		if !got.wasRestored() || got.text == "" {
			t.Errorf("got %+v, want a response from a restored cache", got)
		}
	}
	awaitOffload(t, members["gpu"], "full")
	awaitOffload(t, members["cpu"], "none")
}

func TestFieldVulkanFailsOver(t *testing.T) {
	testenv.Tier(t, "e2e")
	for _, way := range bothWays {
		t.Run(way[0]+" to "+way[1], func(t *testing.T) {
			// With a weight of 0, the survivor gets a request only when the other node is gone.
			victim := memberOn(t, way[0], "")
			survivor := memberOn(t, way[1], fmt.Sprintf("schedule: {policy: weighted, weights: {%s: 0}}\n", way[1]))
			form(t, survivor, victim).share(t, filepath.Join(engineDir(t), "sentence.gguf"))
			loadEverywhere(t, survivor, "m", survivor, victim)

			const tale = `{"model":"m","prompt":"Tell a tale:","options":{"temperature":0}}`
			want, _, _ := readSplit(t, survivor, tale, nil)
			got, problem, _ := readSplit(t, survivor, tale, func() { victim.crash(t) })
			if got != want || problem != "" {
				t.Errorf("got %q %s, want %q", got, problem, want)
			}
			if by, n := resumes(t, survivor); n != 1 {
				t.Errorf("got the resumes %v, want one", by)
			}
		})
	}
}

func TestFieldVulkanRunsAPartOfASplitModel(t *testing.T) {
	testenv.Tier(t, "e2e")
	for _, tc := range []struct {
		head, worker string
		lends        cluster.Size
		logs         string // shows that layers are on Vulkan
	}{
		{"gpu", "cpu", sevenLayers, "Vulkan0 model buffer size"},
		{"cpu", "gpu", 2e9, "devices=Vulkan0"}, // lavapipe's compiler takes more memory than the layers
	} {
		t.Run(tc.head+" is the head", func(t *testing.T) {
			settings := fmt.Sprintf("engine: {memory: %v, lend: %v}\nmodels: {%s}\n", threeLayers, tc.lends, quietModels)
			head := memberOn(t, tc.head, settings)
			worker := memberOn(t, tc.worker, settings)
			head.env = append(head.env, "OLLAMA_FLASH_ATTENTION=1", "LLAMA_ARG_FLASH_ATTN=on") // as a split model has it
			head.env = append(head.env, "OLLAMA_CONTEXT_LENGTH=4096")
			c := &splitCluster{testCluster: form(t, head, worker)}
			createWith(t, head.engineURL(), "big", toyFile(t, tinymodel.Spec{Name: "noise", Layers: 8, Width: 512}), smallBatches)

			const request = `"model":"big","prompt":"The sea","options":{"num_predict":16,"temperature":0}`
			_, whole := ask(t, "POST", head.engineURL()+"/api/generate", `{"stream":false,"keep_alive":0,`+request+`}`)
			eventually(t, "the head knows the model and the worker", func() bool {
				n := nodeOf(t, head, head.name)
				lends := nodeOf(t, head, worker.name).Lends
				isIdle := len(n.Models) == 1 && n.Models[0].Footprint != nil && len(n.Loaded) == 0
				return isIdle && lends != nil && lends.Free > 0
			})

			logged := len(head.output.String())
			head.expect(t, 0, "tokens/s across", "place", "big", "--split", "--force")
			got, problem, _ := readSplit(t, head, "{"+request+"}", nil)
			if want := gjson.Get(whole, "response").Str; got != want || problem != "" {
				t.Errorf("got %q %s, want the whole model's %q", got, problem, want)
			}

			if got := names(c.parts(t)); got != tc.worker {
				t.Errorf("got the workers %q, want %q", got, tc.worker)
			}
			if !strings.Contains(head.output.String()[logged:]+worker.output.String(), tc.logs) {
				t.Errorf("got the logs below, want %q after the split", tc.logs)
			}
		})
	}
}

func TestFieldVulkanReportsWhatTheSimulatedGPUDoes(t *testing.T) {
	testenv.Tier(t, "e2e")
	withVulkan := ollamaOn(t, "gpu")
	backend := buildSimulatedGPU(t)
	folder := t.TempDir()
	if err := os.WriteFile(filepath.Join(folder, "total"), []byte("16384"), 0o600); err != nil {
		t.Fatal(err)
	}
	outputOf(t, "python3", "field/gpu/model.py", folder, "m", "small")

	for _, setting := range []string{"OLLAMA_FLASH_ATTENTION=1", "OLLAMA_FLASH_ATTENTION=0"} {
		t.Run(setting, func(t *testing.T) {
			env := []string{setting, "OLLAMA_MODELS=" + folder}
			vulkan := startOllamaOf(t, withVulkan, env)
			env = append(env, "GPU_FOLDER="+folder, "GGML_BACKEND_PATH="+backend, "LD_PRELOAD="+backend)
			simulated := startOllamaOf(t, ollamaOn(t, "cpu"), env)

			for _, load := range []struct{ options, kind string }{
				{`"num_ctx":2048`, "full"},
				{`"num_ctx":8192`, "full"},
				{`"num_ctx":8192,"num_gpu":4`, "partial"},
				{`"num_ctx":8192,"num_gpu":0`, "partial"}, // the GPU keeps a compute buffer
			} {
				// Without flash attention, Ollama would choose a smaller batch for CUDA, which the simulated GPU claims to be.
				options := load.options + `,"num_batch":512`
				generateWith(t, vulkan, "", options)
				generateWith(t, simulated, "", options)
				want := offloadAt(t, vulkan)
				got := offloadAt(t, simulated)

				t.Logf("%s: simulated %+v, Vulkan %+v", load.options, got, want)
				if got.kind() != load.kind || want.kind() != load.kind {
					t.Errorf("got the offloads %s and %s, want %s", got.kind(), want.kind(), load.kind)
				}
				if !isWithinTwoPercent(got.size, want.size) || !isWithinTwoPercent(got.vram, want.vram) {
					t.Errorf("got %+v from the simulation, want Vulkan's %+v", got, want)
				}
			}
		})
	}
}

func isWithinTwoPercent(got, want int64) bool {
	return math.Abs(float64(got-want)) <= 0.02*float64(want)
}
