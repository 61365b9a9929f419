package e2e

import (
	"cmp"
	"fmt"
	"math"
	"math/rand/v2"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/testenv"
	"github.com/ollamamax/ollamamax/internal/models/gguf"
	"github.com/ollamamax/ollamamax/internal/models/manifest"
)

// These are MiB. The first two are those of field/gpu/gpu.c.
const (
	driverMiB  = 256
	windowsMiB = 790
	reserveMiB = 1024 // what llama.cpp leaves free
)

// gpuShape is a shape of field/gpu/shapes.py. Its rough sizes only steer the draws, and no result is compared with them.
type gpuShape struct {
	name              string
	baseMiB, tokenKiB int
}

var gpuShapes = []gpuShape{
	{"8b", 4450, 130},
	{"14b", 8300, 162},
	{"moe", 18600, 98},
	{"gemma3-12b", 7950, 66},
	{"gemma4-e4b", 3050, 18},
	{"gemma4-12b", 7500, 18},
	{"gemma4-31b", 19000, 82},
	{"gpt-oss-20b", 11050, 26},
	{"qwen35-27b-mtp", 15900, 72},
	{"qwen3-vl-8b", 6300, 146},
}

func TestFieldGPUEstimates(t *testing.T) {
	testenv.Tier(t, "e2e")
	fieldDir(t)
	backend := buildSimulatedGPU(t)

	for _, shape := range gpuShapes {
		t.Run(shape.name, func(t *testing.T) {
			t.Parallel()
			model := hollowModel(t, shape.name)
			footprint := footprintOfHollow(t, model)

			for _, cacheType := range []string{"f16", "q8_0"} {
				g := startOllamaOnGPU(t, backend, model, gpuSetup{total: 80 << 10, env: []string{"OLLAMA_KV_CACHE_TYPE=" + cacheType}})
				for _, window := range []int{4096, 32768, 131072} {
					g.compareEstimate(footprint, cluster.LoadOptions{Tokens: window, Slots: 1, KVCacheType: cacheType})
				}
				g.ollama.stop(t)
			}
		})
	}
}

func TestFieldGPUCorrectsAWrongEstimate(t *testing.T) {
	testenv.Tier(t, "e2e")
	const perToken = 128 << 10
	fieldDir(t)
	backend := buildSimulatedGPU(t)

	for _, shape := range []string{"estimate-x20", "estimate-x0.05"} {
		t.Run(shape, func(t *testing.T) {
			g := startOnGPU(t, backend, gpuSetup{shape: shape, total: 12288, taken: 1024})
			footprint := func() cluster.Footprint { return nodeOf(t, g.member, g.name).Models[0].Shape() }
			estimate := footprint().PerToken
			if max(estimate/perToken, perToken/estimate) != 20 {
				t.Fatalf("got an estimate of %d bytes a token, want one that is 20 times off %d", estimate, perToken)
			}

			// The sizes of two windows show what a token costs. A short prompt would share the loaded one.
			g.awaitVerdict()
			ask(t, "POST", g.url+"/api/generate", `{"model":"m","keep_alive":0}`)
			g.loadAt(g.url, 8192)
			eventually(t, "the node reports a measured cost", func() bool { return footprint().Measured })
			measured := footprint().PerToken
			t.Logf("estimated %d bytes a token and measured %d", estimate, measured)
			if math.Abs(float64(measured)/perToken-1) > 0.1 {
				t.Errorf("got %d bytes a token, want %d within 10 %%", measured, perToken)
			}
		})
	}
}

var batchArgument = regexp.MustCompile(` -ub (\d+)`)

// compareEstimate has Ollama load the model. Ollama chooses the batch size by the window and the free VRAM, so the estimate is given
// that of the runner. The log also shows how far off it is without that.
func (g *gpuNode) compareEstimate(footprint cluster.Footprint, options cluster.LoadOptions) {
	g.t.Helper()
	g.loadAt(g.engine, options.Tokens)
	buffers := int64(g.runnerMiB() - driverMiB)
	deviation := func(mib int64) float64 { return 100 * float64(mib-buffers) / float64(buffers) }
	withoutBatch := footprint.Estimate(options).GPU() >> 20

	batch := batchArgument.FindStringSubmatch(g.lastLoadsLog())
	if batch == nil {
		g.t.Fatal("got no -ub in the runner's command line, want its batch size")
	}
	options.Batch, _ = strconv.Atoi(batch[1]) // they are digits
	estimate := footprint.Estimate(options).GPU() >> 20

	row := fmt.Sprintf("%-4s window %6d, batch %4d: buffers %5d MiB, estimate %5d MiB, %+5.1f %% (%+5.1f %% without the batch size)",
		options.KVCacheType, options.Tokens, options.Batch, buffers, estimate, deviation(estimate), deviation(withoutBatch))
	if options.KVCacheType == "f16" && math.Abs(deviation(estimate)) > 5 {
		g.t.Errorf("%s, want at most 5 %%", row)
		return
	}
	g.t.Log(row)
}

func footprintOfHollow(t *testing.T, folder string) cluster.Footprint {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(folder, "manifests/registry.ollama.ai/library/m/latest"))
	if err != nil {
		t.Fatal(err)
	}
	m, err := manifest.Parse(text)
	if err != nil {
		t.Fatal(err)
	}

	footprint, err := gguf.OfModel(m, func(digest string) string { return filepath.Join(folder, "blobs", "sha256-"+digest) })
	if err != nil {
		t.Fatal(err)
	}
	return footprint
}

// Each draw has its own Ollama and node, so that a node learns nothing from earlier draws, and a seed can be replayed alone.
func TestFieldGPUVerdicts(t *testing.T) {
	testenv.Tier(t, "e2e")
	const draws, atOnce, mostWrong, mostUnknown = 60, 4, 2, 6
	fieldDir(t)
	first, err := strconv.Atoi(cmp.Or(os.Getenv("FIRST"), "1"))
	if err != nil {
		t.Fatal("FIRST must be a seed: ", err)
	}
	backend := buildSimulatedGPU(t)
	models := map[string]string{}
	for _, shape := range gpuShapes {
		models[shape.name] = hollowModel(t, shape.name)
	}

	// A draw waits for much of its time, so more run at once than t.Parallel would allow.
	loads := make([]*judgedLoad, draws)
	places := make(chan struct{}, atOnce)
	var running sync.WaitGroup
	for i := range loads {
		places <- struct{}{}
		running.Go(func() {
			defer func() { <-places }()
			d := drawLoad(first + i)
			t.Run(fmt.Sprintf("seed %03d", d.seed), func(t *testing.T) { loads[i] = d.play(t, backend, models[d.shape]) })
		})
	}
	running.Wait()

	loads = slices.DeleteFunc(loads, func(l *judgedLoad) bool { return l == nil }) // -run has left it out, or it has failed
	grades, truths := map[string]int{}, map[cluster.GPUFit]int{}
	for _, l := range loads {
		t.Log(l)
		grades[l.grade()]++
		truths[l.truth()]++
	}
	t.Logf("%d loads: %v; their verdicts: %v", len(loads), truths, grades)
	if grades[gradeWrong] > mostWrong || grades[gradeUnknown] > mostUnknown {
		t.Errorf("got %d wrong and %d unknown verdicts, want at most %d and %d", grades[gradeWrong], grades[gradeUnknown], mostWrong, mostUnknown)
	}
}

// These are the ways in which a model gets loaded.
const (
	byNumCtx    = "num_ctx"
	byOllama    = "fitted"
	pastTheNode = "directly"
)

type drawnLoad struct {
	gpuSetup
	seed, window int
	way          string
}

// drawLoad aims at a fit for half of the seeds, and at a spill for the others. Both are within 4 GiB of the limit, because a
// verdict is easy beyond that.
func drawLoad(seed int) drawnLoad {
	r := rand.New(rand.NewPCG(uint64(seed), 0))
	d := drawnLoad{
		seed: seed, way: []string{byNumCtx, byOllama, pastTheNode}[seed%3],
		pages: seed%2 == 0,
	}
	shouldFit := seed%4 < 2
	shape := gpuShapes[r.IntN(len(gpuShapes))]
	d.shape = shape.name

	const mostTokens = 131072
	for {
		d.total = []int{6, 8, 12, 16, 20, 24, 32}[r.IntN(7)] << 10
		d.taken = 256 + r.IntN(min(d.total/2, 6144))
		d.window = 8192 + r.IntN(mostTokens/1024-7)*1024

		need := driverMiB + shape.baseMiB + shape.tokenKiB*d.window>>10
		spare := d.total - d.taken - reserveMiB - need
		if d.pages {
			spare = d.total - max(d.taken, windowsMiB+reserveMiB) - need
		}
		if (spare > 0) == shouldFit && max(spare, -spare) < 4096 {
			return d
		}
	}
}

func (d drawnLoad) play(t *testing.T, backend, model string) *judgedLoad {
	g := startOllamaOnGPU(t, backend, model, d.gpuSetup)
	g.startNode()

	switch d.way {
	case byNumCtx:
		g.loadAt(g.url, d.window)
	case byOllama: // the drawn window has only steered the memory
		g.converse(100)
	case pastTheNode:
		g.loadAt(g.engine, d.window)
	}

	l := &judgedLoad{drawnLoad: d, entry: g.awaitVerdict(), loads: loadsIn(g.ollama), demand: d.taken + g.runnerMiB()}
	l.readLog(t, g.lastLoadsLog())
	return l
}

// awaitVerdict returns the node's entry for the loaded model. The node gets a few seconds to ask the driver, and more while it
// cannot tell.
func (g *gpuNode) awaitVerdict() (entry cluster.Loaded) {
	g.t.Helper()
	const leastWait, mostWait = 3 * time.Second, 20 * time.Second
	isListed := func() bool {
		loaded := nodeOf(g.t, g.member, g.name).Loaded
		if len(loaded) == 0 {
			return false
		}
		entry = loaded[0]
		return entry.ContextLength == g.window()
	}
	eventually(g.t, "the node lists the model with Ollama's window", isListed)

	began := time.Now()
	time.Sleep(leastWait)
	eventually(g.t, "the node still lists the model", func() bool {
		return isListed() && (entry.Fit != cluster.FitUnknown || time.Since(began) > mostWait)
	})
	return entry
}

// judgedLoad is the last load of a draw. Memory is in MiB.
type judgedLoad struct {
	drawnLoad
	entry  cluster.Loaded // the node's
	loads  int
	demand int    // of the runner and the other programs
	layers string // on the GPU, of all
	spare  int    // how far the load is below the limit; negative if it has spilled
}

var (
	offloadedLayers = regexp.MustCompile(`offloaded (\d+)/(\d+) layers`)
	fitResult       = regexp.MustCompile(`will leave (\d+) >= (\d+) MiB|need to reduce device memory by (\d+) MiB`)
)

// readLog takes the truth from llama.cpp's log of the last load. The count of layers is not enough, because a mixture of experts
// keeps all its layers on the GPU, and moves experts to the CPU.
func (l *judgedLoad) readLog(t *testing.T, log string) {
	t.Helper()
	layers, fit := offloadedLayers.FindStringSubmatch(log), fitResult.FindStringSubmatch(log) // a draft's layers come second
	if layers == nil || fit == nil {
		t.Fatalf("got the layers %q and the fit %q from llama.cpp's log, want both", layers, fit)
	}

	mib := func(group int) int { n, _ := strconv.Atoi(fit[group]); return n } // 0 for a group that has not matched
	l.layers = layers[1] + "/" + layers[2]
	l.spare = mib(1) - mib(2) - mib(3)
	if l.spare >= 0 && layers[1] != layers[2] {
		t.Fatalf("got %s layers on the GPU after %q, want all", l.layers, fit[0])
	}
	if l.pages {
		l.spare = min(l.spare, l.total-l.demand)
	}
}

func (l *judgedLoad) truth() cluster.GPUFit {
	if l.spare < 0 {
		return cluster.Spilled
	}
	return cluster.Fitted
}

const (
	gradeRight   = "right"
	gradeWrong   = "WRONG"
	gradeUnknown = "UNKNOWN"
	gradeExcused = "wrong near the limit"
)

func (l *judgedLoad) grade() string {
	const nearMiB = 256
	switch {
	case l.entry.Fit == l.truth():
		return gradeRight
	case l.entry.Fit == cluster.FitUnknown:
		return gradeUnknown
	case max(l.spare, -l.spare) <= nearMiB:
		return gradeExcused
	default:
		return gradeWrong
	}
}

func (l *judgedLoad) String() string {
	system := "Linux"
	if l.pages {
		system = "paging"
	}
	return fmt.Sprintf("seed %3d %-6s %-14s %-11s window %6d, load %d, VRAM %5d, others %4d, demand %5d, layers %s, spare %+5d: %-7s | "+
		"node: size %5d, vram %5d, %-7s | %s",
		l.seed, system, l.shape, l.way, l.entry.ContextLength, l.loads, l.total, l.taken, l.demand, l.layers, l.spare, l.truth(),
		l.entry.Size>>20, l.entry.VRAM>>20, l.entry.Fit, l.grade())
}

// loadAt asks the node or Ollama for a response with a num_ctx.
func (g *gpuNode) loadAt(url string, window int) {
	g.t.Helper()
	body := fmt.Sprintf(`{"model":"m","prompt":" the","stream":false,"options":{"num_ctx":%d,"num_predict":1}}`, window)
	if code, text := ask(g.t, "POST", url+"/api/generate", body); code != 200 {
		g.t.Fatalf("a window of %d: got %d %s, want a response", window, code, text)
	}
}

func (g *gpuNode) lastLoadsLog() string {
	log := g.ollama.output.String()
	return log[max(strings.LastIndex(log, "starting llama-server"), 0):]
}

// runnerMiB returns what the simulated driver has given to the runner, including what it has paged.
func (g *gpuNode) runnerMiB() (most int) {
	files, _ := filepath.Glob(filepath.Join(g.folder, "used.*")) // the pattern is valid
	for _, name := range files {
		file, err := os.Open(name)
		if err != nil {
			g.t.Fatal(err)
		}

		// Ollama also starts small processes that only look for GPUs.
		var mib int
		isRunning := syscall.Flock(int(file.Fd()), syscall.LOCK_SH|syscall.LOCK_NB) != nil
		if _, err := fmt.Fscan(file, &mib); err == nil && isRunning {
			most = max(most, mib)
		}
		file.Close()
	}
	return most
}
