package conformance

import (
	"bytes"
	"fmt"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"testing"

	"github.com/ollamamax/ollamamax/internal/lib/testenv"
)

const gpuSources = "../field/gpu"

// template shows the tools, without which Ollama refuses a request that has some.
const template = `{{ range .Tools }}{{ .Function }}{{ end }}{{ range .Messages }}{{ .Content }}{{ end }}`

// installation is a real Ollama with its models and the driver of the simulated GPU.
type installation struct {
	program, folder, version string
}

func install(t *testing.T) *installation {
	if runtime.GOOS != "linux" {
		t.Skip("the simulated GPU needs Linux")
	}
	engine := os.Getenv("OLLAMAMAX_ENGINE")
	if _, err := os.Stat(filepath.Join(engine, "lib", "llama.cpp")); err != nil {
		testenv.Missing(t, "an Ollama with Debian's llama.cpp", "run `make engine BUILD_OLLAMA=1` on Debian")
	}

	in := &installation{program: filepath.Join(engine, "bin", "ollama"), folder: t.TempDir()}
	run(t, testenv.Program(t, "cc"), "-shared", "-fPIC", "-O1", "-Wl,-z,lazy", "-o", in.folder+"/gpu.so", gpuSources+"/gpu.c")
	t.Run("setup", in.writeModels)
	if t.Failed() {
		t.FailNow()
	}
	return in
}

// writeModels writes the models that fakeModels describes.
func (in *installation) writeModels(t *testing.T) {
	for name, shape := range map[string]string{large: "8b", medium: "1.5b", tiny: "small"} {
		run(t, testenv.Program(t, "python3"), gpuSources+"/model.py", in.folder+"/models", name, shape, template)
	}

	o := in.start(t, machine{})
	in.version = o.get("/api/version").Get("version").Str
	o.create(large, large, object{})
	o.create(medium, medium, object{})
	o.create(tiny, tiny, object{})
	o.create(limited, tiny, object{"num_ctx": limitedContext})
	o.create(warm, tiny, object{"temperature": 1})
}

// create derives a model with more parameters. All logits of these models are equal, so without the
// penalty they would repeat one token until Ollama aborts the response.
func (o *ollama) create(name, from string, parameters object) {
	defaults := object{"temperature": 0, "repeat_penalty": 1.1}
	o.succeed("/api/create", object{"model": name, "from": from, "parameters": defaults.with(parameters), "stream": false})
}

func run(t *testing.T, name string, args ...string) {
	t.Helper()
	if output, err := exec.Command(name, args...).CombinedOutput(); err != nil {
		t.Fatalf("%s %s: %v\n%s", name, strings.Join(args, " "), err, output)
	}
}

// realEngine is a running Ollama.
type realEngine struct {
	t       *testing.T
	folder  string // has its log, and the state of its GPU
	process *os.Process
}

func (in *installation) start(t *testing.T, m machine) *ollama {
	e := &realEngine{t: t, folder: t.TempDir()}
	address := freeAddress(t)
	e.write("total", m.vramMiB)
	e.TakeVRAM(0)
	e.serve(in.program, append(in.environment(m, e.folder), "OLLAMA_HOST="+address))

	o := &ollama{t: t, url: "http://" + address, engine: e}
	o.await("Ollama to start", func() bool { return o.call(t.Context(), http.MethodGet, "/api/version", nil).status == http.StatusOK })
	if m.vramMiB > 0 && !bytes.Contains(e.log(), []byte("Simulated GPU")) {
		t.Fatal("Ollama has not found the simulated GPU")
	}
	return o
}

func (in *installation) environment(m machine, folder string) []string {
	env := []string{
		"PATH=" + os.Getenv("PATH"), "HOME=" + folder, "OLLAMA_NO_CLOUD=1", "OLLAMA_MODELS=" + in.folder + "/models",
		"OLLAMA_NOPRUNE=1", "OLLAMA_FLASH_ATTENTION=1", "LLAMA_ARG_CACHE_RAM=0", "LLAMA_ARG_THREADS=1",
	}
	if m.vramMiB > 0 {
		driver := in.folder + "/gpu.so"
		env = append(env, "GPU_FOLDER="+folder, "GGML_BACKEND_PATH="+driver, "LD_PRELOAD="+driver)
	}
	if m.contextLength > 0 {
		env = append(env, fmt.Sprint("OLLAMA_CONTEXT_LENGTH=", m.contextLength))
	}
	if m.numParallel > 0 {
		env = append(env, fmt.Sprint("OLLAMA_NUM_PARALLEL=", m.numParallel))
	}
	return env
}

func freeAddress(t *testing.T) string {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()
	return listener.Addr().String()
}

// serve runs Ollama until the test ends.
func (e *realEngine) serve(program string, env []string) {
	log, err := os.Create(filepath.Join(e.folder, "log"))
	if err != nil {
		e.t.Fatal(err)
	}
	defer log.Close()

	command := exec.Command(program, "serve")
	command.Env = env
	command.Stdout, command.Stderr = log, log
	if err := command.Start(); err != nil {
		e.t.Fatal(err)
	}
	e.process = command.Process

	e.t.Cleanup(func() {
		// Ollama ends its runners on this signal. How it exits does not matter.
		_ = e.process.Signal(os.Interrupt)
		_ = command.Wait()
		if text := e.log(); e.t.Failed() {
			e.t.Logf("Ollama wrote last:\n%s", text[max(len(text)-2000, 0):])
		}
	})
}

func (e *realEngine) log() []byte {
	text, err := os.ReadFile(filepath.Join(e.folder, "log"))
	if err != nil {
		e.t.Error(err)
	}
	return text
}

func (e *realEngine) write(name string, mib int64) {
	if err := os.WriteFile(filepath.Join(e.folder, name), fmt.Append(nil, mib), 0o600); err != nil {
		e.t.Fatal(err)
	}
}

func (e *realEngine) TakeVRAM(bytes int64) { e.write("other", bytes>>20) }

// loads counts the loads that have succeeded. Ollama may have started llama-server twice for one.
func (e *realEngine) loads() int { return bytes.Count(e.log(), []byte(`msg="loaded runners"`)) }

// killRunners kills the child processes of this Ollama.
func (e *realEngine) killRunners() {
	lists, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/children", e.process.Pid)) // the pattern is valid
	for _, list := range lists {
		ids, _ := os.ReadFile(list) // the thread may have ended
		for id := range strings.FieldsSeq(string(ids)) {
			pid, _ := strconv.Atoi(id) // the kernel writes numbers
			if runner, err := os.FindProcess(pid); err == nil {
				_ = runner.Kill() // it may have ended by itself
			}
		}
	}
}
