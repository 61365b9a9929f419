package days_test

import (
	"bytes"
	"context"
	"encoding/hex"
	"fmt"
	"io"
	"math"
	"net/http"
	"net/http/httputil"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/clustertest"
	"github.com/ollamamax/ollamamax/internal/engine/enginetest"
)

// A real PC is a machine of the benchmarks: a real Ollama on the simulated GPU of e2e/field/gpu. The real llama-server loads each model,
// and e2e/parity/scripted generates the responses at the household's speeds.

const repository = "../../.."

// pacedRunner starts the scripted runner with the speeds of its model. They are in a file that has the name of the weights.
const pacedRunner = `#!/bin/sh
for argument; do
	case $argument in */blobs/*) export SCRIPTED_PACE="$(cat "$GPU_FOLDER/${argument##*/}")" ;; esac
done
exec "$INSTALLED/scripted/llama-server" "$@"
`

// installReal returns a folder with the programs that all PCs share. An Ollama looks for its runner beside its own file, so it is copied.
func installReal(t *testing.T) (folder string) {
	folder = t.TempDir()
	engine := os.Getenv("OLLAMAMAX_ENGINE")
	run(t, "install", "-D", engine+"/bin/ollama", folder+"/bin/ollama")
	run(t, "ln", "-s", engine+"/lib/ollama/llama-server", folder+"/llama-server")
	run(t, "install", "-D", "e2e/field/gpu/nvidia-smi", folder+"/tools/nvidia-smi")
	run(t, "install", "bench/configs/machine.sh", folder)
	run(t, "cc", "-shared", "-fPIC", "-O1", "-Wl,-z,lazy", "-o", folder+"/gpu.so", "e2e/field/gpu/gpu.c")
	run(t, "go", "build", "-o", folder+"/scripted/llama-server", "./e2e/parity/scripted")
	run(t, "go", "build", "-o", folder+"/ollamamax", "./cmd/ollamamax")

	run(t, "mkdir", "-p", folder+"/lib/ollama")
	writeFile(t, folder+"/lib/ollama/llama-server", pacedRunner)
	return folder
}

func run(t *testing.T, command ...string) {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), command[0], command[1:]...)
	cmd.Dir = repository
	if output, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("run %q: %v\n%s", command, err, output)
	}
}

func writeFile(t *testing.T, path, text string) {
	t.Helper()
	if err := os.WriteFile(path, []byte(text), 0o700); err != nil {
		t.Fatal(err)
	}
}

// realPC is a side, and also its only Ollama.
type realPC struct {
	http.Handler // passes requests to Ollama
	t            *testing.T
	folder       string
	clientsURL   string // of the node, or of Ollama if it is alone
}

// starting lets one PC start at a time, because Ollama gives up on a GPU that it cannot discover in time.
var starting sync.Mutex

// startRealPC starts Ollama with its default settings, alone or with a node. Each PC needs its own number.
func startRealPC(t *testing.T, installed string, number int, h *household, hasNode bool) *realPC {
	starting.Lock()
	defer starting.Unlock()

	host := fmt.Sprintf("127.1.%d.%d", number/250, number%250+1)
	engine := &url.URL{Scheme: "http", Host: host + ":11434"}
	proxy := &httputil.ReverseProxy{Rewrite: func(r *httputil.ProxyRequest) { r.SetURL(engine) }}
	pc := &realPC{Handler: proxy, t: t, folder: t.TempDir(), clientsURL: engine.String()}
	for _, m := range h.modelsOf(h.sessions()) {
		pc.addModel(m)
	}

	nodeArguments := pc.boot(installed, h.vramGiB, []string{"OLLAMA_HOST=" + engine.Host})
	pc.await("/api/tags")
	if !bytes.Contains(pc.read("pc-ollama.log"), []byte("Simulated GPU")) {
		t.Fatalf("Ollama has not found the simulated GPU:\n%s", pc.read("pc-ollama.log"))
	}

	if hasNode {
		fmt.Fprintf(nodeArguments, "--name pc --engine-url %s --listen %s:11435 --p2p-listen /ip4/%[2]s/tcp/11436\n", engine, host)
		pc.clientsURL = "http://" + host + ":11435"
		pc.await("/readyz")
	}
	return pc
}

func (pc *realPC) addModel(m enginetest.Model) {
	// The scripted runner takes the load time of a model with so many bytes, and embeds so many times faster than it is told.
	const referenceBytes = 4.63e9
	const embeddingSpeedup = 5

	kind := "chat"
	if m.Embedding {
		kind = "embedding"
		m.Pace.Prefill /= embeddingSpeedup
	}
	run(pc.t, "python3", "e2e/field/gpu/sized.py", pc.folder+"/models", m.Name, kind, fmt.Sprint(m.Size), fmt.Sprint(m.PerToken))

	pace := fmt.Sprintln(m.Pace.Load.Seconds()*referenceBytes/float64(m.Size), m.Pace.Prefill, 1/m.Pace.TokenGap.Seconds())
	writeFile(pc.t, filepath.Join(pc.folder, weightsOf(m.Name)), pace)
}

// weightsOf returns the name that sized.py gives to the file of a model's weights.
func weightsOf(model string) string {
	digits := hex.EncodeToString([]byte(model))
	return "sha256-" + digits + strings.Repeat("0", 64-len(digits))
}

// boot starts the machine with Ollama's settings. A line that is written to the result starts a node with those arguments.
func (pc *realPC) boot(installed string, vramGiB int64, settings []string) io.Writer {
	arguments := []string{"--map-root-user", "--pid", "--fork", "--mount-proc", installed + "/machine.sh"}
	machine := exec.Command("unshare", append(arguments, settings...)...)
	machine.Dir = pc.folder
	machine.Stderr = os.Stderr
	machine.Env = []string{
		"HOME=" + pc.folder, "PATH=" + os.Getenv("PATH"), "INSTALLED=" + installed, "NODE=" + installed + "/ollamamax",
		"LOGS=" + pc.folder + "/pc", fmt.Sprint("VRAM_MIB=", vramGiB<<10),
	}

	input, err := machine.StdinPipe()
	if err == nil {
		err = machine.Start()
	}
	if err != nil {
		pc.t.Fatal(err)
	}
	pc.t.Cleanup(func() {
		input.Close()
		if err := machine.Wait(); err != nil {
			pc.t.Error(err)
		}
		writeFile(pc.t, filepath.Join(*replayTraces, filepath.Base(pc.t.Name())+"-ollama.log"), string(pc.read("pc-ollama.log")))
	})
	return input
}

func (pc *realPC) await(path string) {
	ctx, cancel := context.WithTimeout(pc.t.Context(), 2*time.Minute)
	defer cancel()

	for pc.ask(ctx, http.MethodGet, path, "").Status != http.StatusOK {
		if ctx.Err() != nil {
			pc.t.Fatalf("got no answer from %s%s", pc.clientsURL, path)
		}
		time.Sleep(100 * time.Millisecond)
	}
}

func (pc *realPC) ask(ctx context.Context, method, path, body string) clustertest.Response {
	req, err := http.NewRequestWithContext(ctx, method, pc.clientsURL+path, strings.NewReader(body))
	if err != nil {
		return clustertest.Response{Err: err}
	}
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return clustertest.Response{Err: err}
	}
	defer resp.Body.Close()

	text, err := io.ReadAll(resp.Body)
	return clustertest.Response{Status: resp.StatusCode, Header: resp.Header, Trailer: resp.Trailer, Body: string(text), Err: err}
}

func (pc *realPC) read(name string) []byte {
	text, err := os.ReadFile(filepath.Join(pc.folder, name))
	if err != nil {
		pc.t.Error(err)
	}
	return text
}

func (pc *realPC) engines() []ollama { return []ollama{pc} }

var responseLength = regexp.MustCompile(`WORDS=\d+`)

// post also tells the scripted runner that the response has no tool call.
func (pc *realPC) post(ctx context.Context, c call) clustertest.Response {
	return pc.ask(ctx, http.MethodPost, c.path, responseLength.ReplaceAllString(c.body, "$0 CALL=0"))
}

func (pc *realPC) passNight() { pc.t.Fatal("a real PC plays only one day") }

// Stats has only the number of loads.
func (pc *realPC) Stats() enginetest.Stats { return enginetest.Stats{Loads: int64(len(pc.Loads()))} }

// Loads returns the starts of the scripted runner.
func (pc *realPC) Loads() (all []enginetest.Load) {
	models := map[string]string{}
	for _, model := range []string{mainModel, secondModel, taskModel, embedder} {
		models[weightsOf(model)] = model
	}

	entries := gjson.GetBytes(pc.read("pc-runner.jsonl"), `..#(Event=="load")#`).Array()
	logs := strings.Split(string(pc.read("pc-ollama.log")), `msg="starting llama-server"`)[1:]
	for i, entry := range entries[:min(len(entries), len(logs))] {
		all = append(all, enginetest.Load{
			At:      entry.Get("At").Time(),
			Model:   models[filepath.Base(entry.Get("Weights").Str)],
			Context: int(entry.Get("Window").Int()),
			OnCPU:   layersOnCPU(logs[i]),
		})
	}
	return all
}

// layersOnCPU returns the share of a model's layers that has spilled, or NaN if the log of its load does not say that yet.
func layersOnCPU(log string) float64 {
	_, counts, _ := strings.Cut(log, "offloaded ")
	var onGPU, layers float64
	if _, err := fmt.Sscanf(counts, "%g/%g layers", &onGPU, &layers); err != nil {
		return math.NaN()
	}
	return 1 - onGPU/layers
}

func (pc *realPC) FreeVRAM() int64 {
	query := exec.Command(repository + "/e2e/field/gpu/nvidia-smi")
	query.Env = []string{"GPU_FOLDER=" + pc.folder, "PATH=" + os.Getenv("PATH")}
	output, err := query.Output()

	var totalMiB, freeMiB int64
	if err == nil {
		_, err = fmt.Sscanf(string(output), "GPU-1, Simulated GPU, %d, %d", &totalMiB, &freeMiB)
	}
	if err != nil {
		pc.t.Fatal(err)
	}
	return max(freeMiB, 0) << 20
}

func (pc *realPC) TakeVRAM(bytes int64) { writeFile(pc.t, pc.folder+"/other", fmt.Sprint(bytes>>20)) }
