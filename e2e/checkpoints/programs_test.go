package checkpoints

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/fstest"
	"time"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/lib/testenv"
	"github.com/ollamamax/ollamamax/internal/lib/tinymodel"
)

const (
	patience = 2 * time.Minute
	// contextLength holds every prompt, so Ollama alone truncates none.
	contextLength = 16384
	modelName     = "m"

	// logLag is how long a program may take to log what it has responded to.
	logLag = 200 * time.Millisecond

	agentsContextLength = 65536
	defaultCacheRAM     = 8192
)

// scratch is the folder for everything that the tests write.
var scratch string

func TestMain(m *testing.M) {
	testenv.ClearSettings()
	var err error
	scratch, err = os.MkdirTemp("", "ollamamax-checkpoints-")
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
	defer os.RemoveAll(scratch)

	defer stopIdleOllamas()
	m.Run()
}

func ollamaProgram() string { return filepath.Join(os.Getenv("OLLAMAMAX_ENGINE"), "bin", "ollama") }

// nodeProgram is the build under test. OLLAMAMAX_BINARY names another one, such as a release.
func nodeProgram() string {
	return cmp.Or(os.Getenv("OLLAMAMAX_BINARY"), filepath.Join(scratch, "ollamamax"))
}

var buildNode = sync.OnceValues(func() ([]byte, error) {
	if os.Getenv("OLLAMAMAX_BINARY") != "" {
		return nil, nil
	}
	const flags = "-s -w -X main.engineSearch=off"
	return exec.Command("go", "build", "-trimpath", "-ldflags", flags, "-o", nodeProgram(), "../../cmd/ollamamax").CombinedOutput()
})

func needPrograms(t testing.TB) {
	t.Helper()
	if _, err := os.Stat(ollamaProgram()); err != nil {
		testenv.Missing(t, "a real Ollama", "run `make test-all` on Linux for amd64, with a C compiler")
	}
	if output, err := buildNode(); err != nil {
		t.Fatalf("build the node: %v\n%s", err, output)
	}
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func eventually(t testing.TB, what string, holds func() bool) {
	t.Helper()
	if !within(holds) {
		t.Fatalf("waited %v until %s", patience, what)
	}
}

// within reports whether a condition comes true before the patience ends.
func within(holds func() bool) bool {
	pause := time.Millisecond
	for deadline := time.Now().Add(patience); !holds(); time.Sleep(pause) {
		if time.Now().After(deadline) {
			return false
		}
		pause = min(2*pause, 50*time.Millisecond)
	}
	return true
}

var web = &http.Client{Timeout: patience, Transport: &http.Transport{DisableKeepAlives: true}}

func open(method, url, key, body string) (*http.Response, error) {
	r, err := http.NewRequest(method, url, strings.NewReader(body))
	if err != nil {
		return nil, err
	}
	r.Header.Set("Content-Type", "application/json")
	if key != "" {
		r.Header.Set("Authorization", "Bearer "+key)
	}
	return web.Do(r)
}

// try returns a response's body, and an error unless it reports success.
func try(method, url, key, body string) (string, error) {
	resp, err := open(method, url, key, body)
	if err != nil {
		return "", err
	}
	defer resp.Body.Close()

	text, err := io.ReadAll(resp.Body)
	if resp.StatusCode/100 != 2 {
		err = fmt.Errorf("%s %s: %s: %s", method, url, resp.Status, text)
	}
	return string(text), err
}

func call(t testing.TB, method, url, key, body string) string {
	t.Helper()
	text, err := try(method, url, key, body)
	must(t, err)
	return text
}

// process is a program with a folder of its own, which can be started again.
type process struct {
	folder, host string
	running      *exec.Cmd
}

var addresses atomic.Int32

// newProcess gives each program an address of its own on loopback, so no port is ever taken.
func newProcess(t testing.TB) *process {
	folder, err := os.MkdirTemp(scratch, "")
	must(t, err)
	n := addresses.Add(1)
	return &process{folder: folder, host: fmt.Sprintf("127.%d.%d.%d", 20+os.Getpid()%200, n/250, 1+n%250)}
}

func (p *process) address() string { return p.host + ":11511" }
func (p *process) url() string     { return "http://" + p.address() }
func (p *process) logFile() string { return filepath.Join(p.folder, "log") }

// start runs a command in the folder, and returns when it responds on a route.
func (p *process) start(t testing.TB, route string, env []string, command ...string) {
	log, err := os.OpenFile(p.logFile(), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	must(t, err)
	defer log.Close()

	c := exec.Command(command[0], command[1:]...)
	c.Dir, c.Stdout, c.Stderr = p.folder, log, log
	c.Env = append([]string{"PATH=" + os.Getenv("PATH"), "HOME=" + p.folder, "OLLAMA_NO_CLOUD=1", "GOGC=400"}, env...)
	c.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	must(t, c.Start())
	p.running = c

	eventually(t, command[0]+" has started", func() bool {
		_, err := try(http.MethodGet, p.url()+route, "", "")
		return err == nil
	})
}

// stop ends the program and its children.
func (p *process) stop(signal syscall.Signal) {
	if p.running != nil {
		_ = syscall.Kill(-p.running.Process.Pid, signal)
		_ = p.running.Wait()
		p.running = nil
	}
}

// showLog prints the end of the log if the test has failed, and with -logs all of it.
func (p *process) showLog(t testing.TB) {
	log, _ := os.ReadFile(p.logFile()) // it is missing if the program has not started
	switch {
	case *verbose:
		t.Logf("%s wrote:\n%s", p.url(), log)
	case t.Failed():
		t.Logf("%s wrote last:\n%s", p.url(), log[max(len(log)-2000, 0):])
	}
}

// ollama is a real Ollama with at most one model.
type ollama struct {
	*process
	settings
	counted int64 // the bytes of the log that work has seen
}

// settings are those of an Ollama's environment that differ between tests.
type settings struct {
	slots
	contextLength int
	cacheRAM      int // in MiB
}

// slots are those of a model's runner.
type slots struct {
	count      int
	shareCache bool
}

var (
	oneSlot = slots{count: 1}
	// gpuSlots are what Ollama gives a model on a GPU.
	gpuSlots = slots{count: 4, shareCache: true}
)

func (s slots) String() string {
	if s.shareCache {
		return fmt.Sprint(s.count, "-shared")
	}
	return fmt.Sprint(s.count)
}

// sharingOllama returns a copy of Ollama whose runners get --kv-unified, as they do on a GPU. LLAMA_ARG_KV_UNIFIED would have the same
// effect on llama.cpp, but a node reads only the command line.
var sharingOllama = sync.OnceValues(func() (string, error) {
	program, err := os.ReadFile(ollamaProgram())
	if err != nil {
		return "", err
	}

	const server = "lib/ollama/llama-server"
	script := fmt.Sprintf("#!/bin/sh\nexec %q \"$@\" --kv-unified\n", filepath.Join(os.Getenv("OLLAMAMAX_ENGINE"), server))
	root := filepath.Join(scratch, "sharing")
	files := fstest.MapFS{"bin/ollama": {Data: program, Mode: 0o755}, server: {Data: []byte(script), Mode: 0o755}}

	// A process that another test starts meanwhile would keep the files open for writing, and so from being run.
	syscall.ForkLock.RLock()
	defer syscall.ForkLock.RUnlock()
	return filepath.Join(root, "bin", "ollama"), os.CopyFS(root, files)
})

// idle has the Ollamas that no test is using.
var idle = struct {
	sync.Mutex
	ollamas map[settings][]*ollama
}{ollamas: map[settings][]*ollama{}}

// borrowOllama returns an Ollama that has the model and has not loaded it. Later tests use it again, which saves its start.
func borrowOllama(t testing.TB, m model, s slots) *ollama {
	wanted := settings{slots: s, contextLength: contextLength, cacheRAM: defaultCacheRAM}
	if m.weights.Scaled {
		wanted.contextLength = agentsContextLength
		wanted.cacheRAM = tinymodel.ScaledCacheRAM[m.weights.Family]
	}

	o := takeIdleOllama(wanted)
	if o == nil {
		o = &ollama{process: newProcess(t), settings: wanted}
	}
	t.Cleanup(func() { o.giveBack(t) })

	if o.running == nil {
		env := []string{
			"OLLAMA_HOST=" + o.address(), "OLLAMA_KEEP_ALIVE=1h", fmt.Sprint("LLAMA_ARG_CACHE_RAM=", o.cacheRAM),
			fmt.Sprint("OLLAMA_CONTEXT_LENGTH=", o.contextLength), fmt.Sprint("OLLAMA_NUM_PARALLEL=", s.count),
		}
		o.start(t, "/api/tags", env, o.program(t), "serve")
	} else {
		o.unload(t)
	}

	o.create(t, m)
	must(t, os.Truncate(o.logFile(), 0))
	o.counted = 0
	return o
}

func (o *ollama) program(t testing.TB) string {
	if !o.shareCache {
		return ollamaProgram()
	}
	path, err := sharingOllama()
	must(t, err)
	return path
}

func takeIdleOllama(wanted settings) *ollama {
	idle.Lock()
	defer idle.Unlock()
	waiting := idle.ollamas[wanted]
	if len(waiting) == 0 {
		return nil
	}
	idle.ollamas[wanted] = waiting[1:]
	return waiting[0]
}

func (o *ollama) giveBack(t testing.TB) {
	o.showLog(t)
	if t.Failed() || o.running == nil {
		o.stop(syscall.SIGKILL)
		return
	}

	idle.Lock()
	defer idle.Unlock()
	idle.ollamas[o.settings] = append(idle.ollamas[o.settings], o)
}

func stopIdleOllamas() {
	for _, ollamas := range idle.ollamas {
		for _, o := range ollamas {
			o.stop(syscall.SIGTERM)
		}
	}
}

// model is a tiny model with its Modelfile.
type model struct {
	weights          tinymodel.ChatSpec
	renderer, parser string
	batch            int // with 0, Ollama names none on a CPU, and llama.cpp takes 512
}

// qwen38 is the renderer that moves later system messages into the first one.
const qwen38 = "qwen3.8"

// Two layers are enough for llama.cpp to treat a model like a large one of its family.
var (
	hybrid  = model{weights: tinymodel.ChatSpec{Family: tinymodel.Qwen35, Layers: 2}, renderer: "qwen3.5", parser: "qwen3.5"}
	sliding = model{weights: tinymodel.ChatSpec{Family: tinymodel.Gemma4, Layers: 2}, renderer: "gemma4-large", parser: "gemma4"}
)

func (o *ollama) create(t testing.TB, m model) {
	file := filepath.Join(o.folder, "model.gguf")
	must(t, tinymodel.WriteChat(file, m.weights))
	weights, err := os.ReadFile(file)
	must(t, err)
	digest := fmt.Sprintf("sha256:%x", sha256.Sum256(weights))

	// Ollama closes the connection without reading a blob that it already has.
	blob := o.url() + "/api/blobs/" + digest
	if _, missing := try(http.MethodHead, blob, "", ""); missing != nil {
		call(t, http.MethodPost, blob, "", string(weights))
	}

	call(t, http.MethodPost, o.url()+"/api/create", "", encode(object{
		"model": modelName, "files": object{"model.gguf": digest}, "renderer": m.renderer, "parser": m.parser, "stream": false,
		"parameters": given(object{"num_thread": 1, "num_batch": when(m.batch > 0, m.batch)}),
	}))
}

// unload empties the KV cache, as the end of a keep-alive does.
func (o *ollama) unload(t testing.TB) { o.unloadThrough(t, o.url()) }

func (o *ollama) unloadThrough(t testing.TB, url string) {
	call(t, http.MethodPost, url+generateRoute, "", encode(object{"model": modelName, "keep_alive": 0}))
	eventually(t, "the model is unloaded", func() bool {
		return gjson.Get(call(t, http.MethodGet, o.url()+"/api/ps", "", ""), "models.#").Int() == 0
	})
}

// work is what llama.cpp has done.
type work struct {
	Prompts []int // the tokens that it has processed of each prompt
	Loads   int
}

func (w work) tokens() (sum int) {
	for _, tokens := range w.Prompts {
		sum += tokens
	}
	return sum
}

var (
	promptBegins = regexp.MustCompile(`new prompt, .*n_tokens = (\d+)`)
	promptTiming = regexp.MustCompile(`prompt eval time = +[0-9.]+ ms / +(\d+) tokens`)
)

// work returns what llama.cpp has done since the last call. Its log lags behind its responses, so work waits until the log has the
// timings of every prompt, up to one with this many tokens. With 0, there need be none.
func (o *ollama) work(t testing.TB, lastPrompt int) (w work) {
	file, err := os.Open(o.logFile())
	must(t, err)
	defer file.Close()
	_, err = file.Seek(o.counted, io.SeekStart)
	must(t, err)

	var log string
	var timings [][]string
	eventually(t, fmt.Sprintf("llama.cpp has logged a prompt of %d tokens", lastPrompt), func() bool {
		more, err := io.ReadAll(file)
		must(t, err)
		log += string(more)

		begun := promptBegins.FindAllStringSubmatch(log, -1)
		timings = promptTiming.FindAllStringSubmatch(log, -1)
		hasLast := lastPrompt == 0 || (len(begun) > 0 && begun[len(begun)-1][1] == strconv.Itoa(lastPrompt))
		return hasLast && len(timings) == len(begun)
	})
	o.counted += int64(len(log))

	for _, timing := range timings {
		tokens, err := strconv.Atoi(timing[1])
		must(t, err)
		w.Prompts = append(w.Prompts, tokens)
	}
	w.Loads = strings.Count(log, `msg="starting llama-server"`)
	return w
}

// node is an OllamaMax with its default settings, except that it looks for no other nodes and asks no registry.
type node struct {
	*process
	command []string
}

func startNode(t testing.TB, name, engineURL string, args ...string) *node {
	n := &node{process: newProcess(t)}
	t.Cleanup(func() {
		n.stop(syscall.SIGKILL)
		n.showLog(t)
		os.RemoveAll(n.folder)
	})

	const config = "p2p: {mdns: false}\nmodels: {replicas: 1, check_rate: 0, mirror: \"http://127.0.0.1:9\"}\n"
	must(t, os.WriteFile(filepath.Join(n.folder, "config.yaml"), []byte(config), 0o600))
	tcp, quic := testenv.PeerAddrs(n.host + ":11512")
	n.command = append([]string{
		nodeProgram(), "serve", "--config", "config.yaml", "--data-dir", "data", "--log-level", "debug", "--name", name,
		"--listen", n.address(), "--p2p-listen", tcp, "--p2p-listen", quic, "--engine-url", engineURL,
	}, args...)
	n.serve(t)
	return n
}

func (n *node) serve(t testing.TB) {
	n.start(t, "/readyz", nil, n.command...)
	eventually(t, "the node lists the model", func() bool {
		return gjson.Get(n.callAsAdmin(t, http.MethodGet, "/api/tags", ""), "models.#").Int() > 0
	})
}

// pause waits as long as a person reads a response, which is until the node has done all that it does meanwhile. It returns that work.
func (n *node) pause(t testing.TB, o *ollama) work {
	time.Sleep(logLag)
	eventually(t, "the node has used the pause", func() bool {
		log, err := os.ReadFile(n.logFile())
		must(t, err)
		events := pauseEvents.FindAll(log, -1)
		return events == nil || !bytes.Equal(events[len(events)-1], []byte(awaitsPause))
	})
	time.Sleep(logLag)
	return o.work(t, 0)
}

const awaitsPause = "waiting for a pause"

var pauseEvents = regexp.MustCompile(awaitsPause + `|the pause has ended|starting`)

func (n *node) restart(t testing.TB) {
	n.stop(syscall.SIGTERM)
	n.serve(t)
}

func (n *node) callAsAdmin(t testing.TB, method, route, body string) string {
	secret, err := os.ReadFile(filepath.Join(n.folder, ".ollamamax", "run", n.address()))
	must(t, err)
	return call(t, method, n.url()+route, strings.TrimSpace(string(secret)), body)
}
