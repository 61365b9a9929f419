package parity

import (
	"bytes"
	"context"
	"crypto/ed25519"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/libp2p/go-libp2p/core/crypto"
	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/lib/testenv"
)

// process is a program with a folder of its own, which can be started again.
type process struct {
	t           *testing.T
	folder, url string
	running     *exec.Cmd
}

var addresses atomic.Int32

// newProcess gives each program an address of its own on loopback, so no port is ever taken.
func newProcess(t *testing.T) *process {
	n := addresses.Add(1)
	p := &process{t: t, folder: t.TempDir(), url: fmt.Sprintf("http://127.%d.%d.%d:11501", 20+os.Getpid()%200, n/250, 1+n%250)}
	t.Cleanup(func() {
		p.stop(syscall.SIGKILL)
		switch log := p.log(); {
		case *verbose:
			t.Logf("%s wrote:\n%s", p.url, log)
		case t.Failed():
			t.Logf("%s wrote last:\n%s", p.url, log[max(len(log)-2000, 0):])
		}
	})
	return p
}

func (p *process) log() string {
	text, _ := os.ReadFile(filepath.Join(p.folder, "log")) // it is missing before the first start
	return string(text)
}

func (p *process) address() string { return strings.TrimPrefix(p.url, "http://") }

// start runs a command in the folder, and returns when it responds on a route.
func (p *process) start(route string, env []string, command ...string) {
	log, err := os.OpenFile(filepath.Join(p.folder, "log"), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		p.t.Fatal(err)
	}
	defer log.Close()
	c := exec.Command(command[0], command[1:]...)
	c.Dir, c.Stdout, c.Stderr = p.folder, log, log
	c.Env = append([]string{"PATH=" + os.Getenv("PATH"), "HOME=" + p.folder, "OLLAMA_NO_CLOUD=1"}, env...)
	c.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	if err := c.Start(); err != nil {
		p.t.Fatal(err)
	}
	p.running = c
	if !within(time.Minute, func() bool { return call(http.MethodGet, p.url+route, "").status == http.StatusOK }) {
		p.t.Fatalf("%s does not start", command[0])
	}
}

// stop ends the program and its children.
func (p *process) stop(signal syscall.Signal) {
	if p.running != nil {
		_ = syscall.Kill(-p.running.Process.Pid, signal)
		_ = p.running.Wait()
		p.running = nil
	}
}

// within reports whether a condition comes true in time.
func within(limit time.Duration, holds func() bool) bool {
	for deadline := time.Now().Add(limit); !holds(); time.Sleep(25 * time.Millisecond) {
		if time.Now().After(deadline) {
			return false
		}
	}
	return true
}

// response has the status 0 and the error as its text if none came.
type response struct {
	status int
	header http.Header
	text   string
	ended  time.Time
}

var web = &http.Client{Timeout: 2 * time.Minute, Transport: &http.Transport{DisableKeepAlives: true}}

func call(method, url, body string, header ...string) response {
	return callUntil(context.Background(), method, url, body, header...)
}

func callUntil(ctx context.Context, method, url, body string, header ...string) response {
	r, err := http.NewRequestWithContext(ctx, method, url, strings.NewReader(body))
	if err != nil {
		return response{text: err.Error()}
	}
	r.Header.Set("Content-Type", "application/json")
	for pair := range slices.Chunk(header, 2) {
		r.Header.Set(pair[0], pair[1])
	}
	resp, err := web.Do(r)
	if err != nil {
		return response{text: err.Error()}
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	if err != nil {
		return response{text: err.Error()}
	}
	maps.Copy(resp.Header, resp.Trailer)
	return response{resp.StatusCode, resp.Header, string(text), time.Now()}
}

// list returns the models on /api/tags or /api/ps.
func (p *process) list(route string) []gjson.Result {
	return gjson.Get(call(http.MethodGet, p.url+route, "").text, "models").Array()
}

// ollama is a real Ollama with the scripted runner.
type ollama struct {
	*process
	setup    setup
	records  *os.File
	halfLine []byte   // of a record that the runner is writing
	loads    []record // all that newRecords has returned
}

func newOllamaOf(t *testing.T, s setup) *ollama {
	o := &ollama{process: newProcess(t), setup: s}
	writeModels(t, filepath.Join(o.folder, "models"), s.shapes)
	var err error
	if o.records, err = os.Create(filepath.Join(o.folder, "records")); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { o.records.Close() })
	return o
}

func (o *ollama) serve(s settings) {
	models := filepath.Join(o.folder, "models")
	if o.setup.container { // Ollama then names its files by paths at which the node finds nothing
		models = "/proc/self/cwd/models"
	}
	env := []string{"OLLAMA_HOST=" + o.address(), "OLLAMA_MODELS=" + models, "SCRIPTED_LOG=" + o.records.Name()}
	env = append(env, "GOGC=400") // the two Ollamas and their runners take most of the test's CPU time
	env = append(env, "SCRIPTED_HOLD="+o.holdFile(), "SCRIPTED_GATE="+o.gateFile(), fmt.Sprint("SCRIPTED_ROOM=", o.setup.room))
	o.start("/api/version", slices.Concat(env, s, o.gpuSettings()), filepath.Join(programs, "bin", "ollama"), "serve")
}

// holdFile stops the runner in the middle of a response that counts, for as long as it exists.
func (o *ollama) holdFile() string { return filepath.Join(o.folder, "hold") }

// gateFile holds the first request of an overlap, for as long as it exists. See scripted/gate.go.
func (o *ollama) gateFile() string { return filepath.Join(o.folder, "gate") }

// record is a line of the scripted runner's log.
type record struct {
	Event, Weights, Text string
	GPULayers            string
	At                   time.Time
	Window, Tokens       int
	IsFitted             bool
	Sampling             object
}

// newRecords returns what has reached the runner since the last call.
func (o *ollama) newRecords() (records []record) {
	text, err := io.ReadAll(o.records)
	if err != nil {
		o.t.Fatal(err)
	}
	text = append(o.halfLine, text...)
	whole := bytes.LastIndexByte(text, '\n') + 1
	o.halfLine = text[whole:]

	for line := range bytes.Lines(text[:whole]) {
		var r record
		if err := json.Unmarshal(line, &r); err != nil {
			o.t.Fatal(err)
		}
		records = append(records, r)
		if r.Event == "load" {
			o.loads = append(o.loads, r)
		}
	}
	return records
}

// node is an OllamaMax.
type node struct {
	*process
	env, command []string
}

// newNode returns a node that looks for no others, and asks no registry. Its engine may be nil.
func newNode(t *testing.T, s setup, engine *ollama) *node {
	n := &node{process: newProcess(t)}
	writeFile(t, filepath.Join(n.folder, "config.yaml"), `
p2p: {mdns: false}
models: {replicas: 1, check_rate: 0, mirror: "http://127.0.0.1:9"}`)
	host, _, _ := strings.Cut(n.address(), ":")
	tcp, quic := testenv.PeerAddrs(host + ":11502")
	n.command = []string{
		nodeProgram(), "serve", "--config", "config.yaml", "--data-dir", "data", "--log-level", "debug",
		"--listen", n.address(), "--p2p-listen", tcp, "--p2p-listen", quic,
	}
	if engine == nil {
		writeIdentity(t, filepath.Join(n.folder, "data"), s.seed, "entry")
		n.command = append(n.command, "--name", "entry", "--engine", "none")
		return n
	}
	writeIdentity(t, filepath.Join(n.folder, "data"), s.seed, "pc")
	n.command = append(n.command, "--name", "pc", "--engine-url", engine.url)
	if s.vram > 0 {
		n.showGPUOf(engine)
	}
	return n
}

// writeIdentity gives a node the same key, and so the same id, in each play of a seed.
func writeIdentity(t *testing.T, dataDir string, seed int, name string) {
	secret := sha256.Sum256(fmt.Appendf(nil, "%d %s", seed, name))
	key, err := crypto.UnmarshalEd25519PrivateKey(ed25519.NewKeyFromSeed(secret[:]))
	if err != nil {
		t.Fatal(err)
	}

	encoded, err := crypto.MarshalPrivateKey(key)
	if err != nil {
		t.Fatal(err)
	}
	writeFile(t, filepath.Join(dataDir, "identity.key"), string(encoded))
}

func (n *node) serve(args ...string) { n.start("/readyz", n.env, slices.Concat(n.command, args)...) }

func (n *node) joinToken() string {
	return gjson.Get(n.callAsAdmin(http.MethodPost, "/api/v1/tokens", "{}").text, "token").Str
}

func (n *node) callAsAdmin(method, route, body string) response {
	secret, err := os.ReadFile(filepath.Join(n.folder, ".ollamamax", "run", n.address()))
	if err != nil {
		n.t.Fatal(err)
	}
	return call(method, n.url+route, body, "Authorization", "Bearer "+strings.TrimSpace(string(secret)))
}
