package e2e

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/testenv"
)

// llama.cpp copies the experts that are in RAM to the GPU once for each batch. A simulated GPU has no real speed, so this compares their sizes.
func TestFieldGPUWithExpertsInRAM(t *testing.T) {
	testenv.Tier(t, "e2e")
	const promptTokens = 12000
	fieldDir(t)
	g := startOllamaOnGPU(t, buildSimulatedGPU(t), hollowModel(t, "moe"), gpuSetup{total: 8 << 10, taken: 512, env: []string{"OLLAMA_CONTEXT_LENGTH=16384"}})
	g.startNode()

	var command string
	eventually(t, "doctor suggests a larger batch", func() bool {
		command = g.commandForLargerBatch()
		return command != ""
	})
	t.Log(command)
	usual := g.prefill("m", promptTokens)

	path := "PATH=" + filepath.Dir(newest(t)) + ":" + os.Getenv("PATH")
	outputWith(t, []string{path, "HOME=" + t.TempDir()}, "sh", "-ec", "cd; "+command)
	eventually(t, "the suggestion ends once the tag exists", func() bool { return g.commandForLargerBatch() == "" })
	larger := g.prefill("m:b2048", promptTokens)

	if usual.batch != 1024 || larger.batch != 2048 {
		t.Errorf("got batches of %d tokens with the new tag and of %d without it, want 2048 and 1024", larger.batch, usual.batch)
	}
	if larger.entry.ContextLength != usual.entry.ContextLength {
		t.Errorf("got a window of %d with the new tag, want %d as without it", larger.entry.ContextLength, usual.entry.ContextLength)
	}

	grown := int(larger.entry.Size-usual.entry.Size) >> 20
	if want := larger.computeMiB - usual.computeMiB; grown < want/2 || grown > want+mostWrongMiB {
		t.Errorf("got %d MiB more in the node's size with the new tag, want about the %d by which the compute buffer has grown", grown, want)
	}
}

// mostWrongMiB is how far the node's figures may be from llama.cpp's.
const mostWrongMiB = 256

var (
	commandWithBatch = regexp.MustCompile("`([^`]*num_batch[^`]*)`")
	computeBuffer    = regexp.MustCompile(`CUDA0 compute buffer size = +(\d+)`)
)

// commandForLargerBatch returns the command that doctor prints, or "".
func (g *gpuNode) commandForLargerBatch() string {
	out, _ := run(g.t, "doctor", "--api", g.url)
	if !strings.Contains(out, "is healthy") {
		g.t.Fatalf("got %q from doctor, want a healthy Ollama", out)
	}
	found := commandWithBatch.FindStringSubmatch(out)
	if found == nil {
		return ""
	}
	return found[1]
}

type prefillOnGPU struct {
	batch, computeMiB int            // from llama.cpp's log
	entry             cluster.Loaded // the node's
}

// prefill sends a long prompt through the node to a model that does not fit into VRAM, and checks the node's verdict on its load.
func (g *gpuNode) prefill(model string, tokens int) (p prefillOnGPU) {
	g.t.Helper()

	body := fmt.Sprintf(`{"model":%q,"stream":false,"messages":[{"role":"user","content":%q}]}`, model, strings.Repeat(" the", tokens))
	code, text := ask(g.t, "POST", g.url+"/api/chat", body)
	if code != 200 || gjson.Get(text, "prompt_eval_count").Int() < int64(tokens) {
		g.t.Fatalf("%s: got %d %s, want a response to all %d tokens", model, code, text, tokens)
	}

	eventually(g.t, "the node lists "+model+" as loaded", func() bool {
		loaded := nodeOf(g.t, g.member, g.name).Loaded
		return len(loaded) == 1 && cluster.CanonicalModel(loaded[0].Name) == cluster.CanonicalModel(model)
	})
	p.entry = g.awaitVerdict()

	log := g.lastLoadsLog()
	batch, buffer := batchArgument.FindStringSubmatch(log), computeBuffer.FindStringSubmatch(log)
	if batch == nil || buffer == nil {
		g.t.Fatalf("got the batch size %q and the compute buffer %q from the log, want both", batch, buffer)
	}
	p.batch, _ = strconv.Atoi(batch[1])
	p.computeMiB, _ = strconv.Atoi(buffer[1]) // they are digits

	onGPU := int64(g.runnerMiB() - driverMiB)
	g.t.Logf("%s: batches of %d in a window of %d; %d MiB on the GPU, with a compute buffer of %d | node: %s, %d of %d MiB",
		model, p.batch, p.entry.ContextLength, onGPU, p.computeMiB, p.entry.Fit, p.entry.VRAM>>20, p.entry.Size>>20)

	wrongBy := p.entry.VRAM>>20 - onGPU
	if p.entry.Fit != cluster.Spilled || max(wrongBy, -wrongBy) > mostWrongMiB {
		g.t.Errorf("%s: got %q with %d MiB in VRAM, want a spill with about %d", model, p.entry.Fit, p.entry.VRAM>>20, onGPU)
	}
	return p
}
