package e2e

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"flag"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/lib/testenv"
)

var (
	binary       string // the ollamamax under test
	fakeBinary   string // the fake engine
	modelsBinary string // writes tiny models
)

// quiet is true for `make figures`: nothing else runs on the machine, so tests may check how fast things are.
var quiet = os.Getenv("OLLAMAMAX_FIGURES") != ""

// besideOthers lets a test run at the same time as others, except for `make figures`.
func besideOthers(t *testing.T) {
	t.Helper()
	if !quiet {
		t.Parallel()
	}
}

// fromTheStart is t.Parallel for a long test that needs little CPU time. Parallel tests get their turns in no fixed order, and
// this one must not be the last to begin.
func fromTheStart(t *testing.T, test func(t *testing.T)) {
	t.Helper()
	if quiet {
		test(t)
		return
	}
	var running sync.WaitGroup
	running.Go(func() { t.Run("from the start", test) })
	t.Parallel()
	running.Wait()
}

// atOnce runs subtests at the same time. Subtests with t.Parallel would wait until other tests have ended.
func atOnce(t *testing.T, tests map[string]func(t *testing.T)) {
	t.Helper()
	var running sync.WaitGroup
	for name, test := range tests {
		running.Go(func() { t.Run(name, test) })
	}
	running.Wait()
}

func TestMain(m *testing.M) {
	flag.Parse()
	if !testenv.IsChosen() && flag.Lookup("test.list").Value.String() == "" {
		fmt.Println("`make test` and `make test-all` run these tests, and -run chooses some")
		return
	}

	if err := readStallLength(); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(2)
	}

	testenv.ClearSettings()
	os.Exit(func() int {
		dir, err := os.MkdirTemp("", "ollamamax-e2e-")
		if err != nil {
			fmt.Fprintln(os.Stderr, err)
			return 1
		}
		defer os.RemoveAll(dir)
		binary, fakeBinary = filepath.Join(dir, "ollamamax"), filepath.Join(dir, "fakeengine")
		modelsBinary = filepath.Join(dir, "testmodels")
		for out, pkg := range map[string]string{
			binary:       "../cmd/ollamamax",
			fakeBinary:   "../internal/engine/enginetest/fakeengine",
			modelsBinary: "../internal/lib/tinymodel/testmodels",
		} {
			// The flags are those of `make package`, so that its compiled packages are reused.
			build := exec.Command("go", "build", "-trimpath", "-ldflags", "-s -w -X main.engineSearch=off", "-o", out, pkg)
			if text, err := build.CombinedOutput(); err != nil {
				fmt.Fprintf(os.Stderr, "build %s: %v\n%s", pkg, err, text)
				return 1
			}
		}
		binary = cmp.Or(os.Getenv("OLLAMAMAX_BINARY"), binary) // another build, to compare with
		if err := leaveDevelopersHome(dir); err != nil {
			fmt.Fprintln(os.Stderr, err)
			return 1
		}
		// Commands print their whole path in advice, unless the PATH has them.
		if err := os.Setenv("PATH", dir+":"+os.Getenv("PATH")); err != nil {
			fmt.Fprintln(os.Stderr, err)
			return 1
		}
		// The threads of a llama-server wait for each other in busy loops. Two of these servers on two cores take thirty times as long as one.
		if err := os.Setenv("LLAMA_ARG_THREADS", "1"); err != nil {
			fmt.Fprintln(os.Stderr, err)
			return 1
		}
		return m.Run()
	}())
}

// engineDir returns the folder that `make engine` fills, or skips the test.
func engineDir(t *testing.T) string {
	t.Helper()
	dir := os.Getenv("OLLAMAMAX_ENGINE")
	if _, err := os.Stat(filepath.Join(dir, "bin", "ollama")); err != nil {
		testenv.Missing(t, "Ollama 0.40 or later", "install it from https://ollama.com/download, and run `make test`")
	}
	return dir
}

// newest is the Ollama that tests run on.
func newest(t *testing.T) string {
	t.Helper()
	return filepath.Join(engineDir(t), "bin", "ollama")
}

// copyProgram puts a program at a second place. No process may start meanwhile: it would have the file open for writing for a moment, and
// Linux refuses to run such a file.
func copyProgram(from, to string) error {
	from, err := filepath.EvalSymlinks(from)
	if err != nil || os.Link(from, to) == nil {
		return err
	}
	data, err := os.ReadFile(from)
	if err != nil {
		return err
	}
	syscall.ForkLock.RLock()
	defer syscall.ForkLock.RUnlock()
	return os.WriteFile(to, data, 0o755)
}

// program is a process that a test started, with its output.
type program struct {
	*exec.Cmd
	output *lockedBuffer
	exited chan struct{}
	err    error // valid once exited is closed
	stalls stalls
}

// start runs a program in a process group of its own and ends the group with the test.
func start(t *testing.T, env []string, name string, args ...string) *program {
	t.Helper()
	p := &program{Cmd: exec.Command(name, args...), output: &lockedBuffer{}, exited: make(chan struct{})}
	// A program gets an empty home directory unless the test names one.
	p.Env = slices.Concat(os.Environ(), []string{"HOME=" + t.TempDir()}, env)
	p.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	reader, writer, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	p.Stdout, p.Stderr = writer, writer
	if err := p.Start(); err != nil {
		t.Fatal(err)
	}
	writer.Close()
	go func() { _, _ = io.Copy(p.output, reader) }()
	go func() { p.err = p.Wait(); close(p.exited) }()
	if stallLength > 0 {
		go p.stallAtRandom(stallLength)
	}
	t.Cleanup(func() {
		p.stop(t)
		_ = syscall.Kill(-p.Process.Pid, syscall.SIGKILL)
		reader.Close()
		if t.Failed() {
			t.Logf("%s %s wrote:\n%s", filepath.Base(name), strings.Join(args, " "), p.output)
		}
	})
	return p
}

// stop asks the program to end and waits for it.
func (p *program) stop(t *testing.T) {
	t.Helper()
	select {
	case <-p.exited:
		return
	default:
	}
	began := time.Now()
	_ = p.Process.Signal(syscall.SIGTERM)
	select {
	case <-p.exited:
		checkFigure(t, "the stop of "+p.Path, time.Since(began), 45*time.Second)
	case <-time.After(patience):
		t.Errorf("%s did not end within %v after SIGTERM", p.Path, patience)
		_ = p.Process.Signal(syscall.SIGQUIT) // a Go program prints where it hangs
		kill := time.AfterFunc(5*time.Second, func() { _ = p.Process.Kill() })
		<-p.exited
		kill.Stop()
	}
}

// kill ends the program as a crash would: it exits at once, and its children keep running.
func (p *program) kill() {
	_ = p.Process.Kill()
	<-p.exited
}

// freeze stops the program, and waits until all its threads have stopped. On a busy machine, it could otherwise still
// serve a request after the signal was sent.
func (p *program) freeze(t *testing.T) {
	t.Helper()
	if err := p.signal(syscall.SIGSTOP); err != nil {
		t.Fatal(err)
	}
	eventually(t, "the program stands still", func() bool {
		threads, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/status", p.Process.Pid))
		for _, thread := range threads {
			if status, err := os.ReadFile(thread); err == nil && !bytes.Contains(status, []byte("State:\tT")) {
				return false
			}
		}
		return true
	})
}

type lockedBuffer struct {
	mu  sync.Mutex
	buf bytes.Buffer
}

func (b *lockedBuffer) Write(p []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.buf.Write(p)
}

func (b *lockedBuffer) String() string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.buf.String()
}

// client has no timeout of its own.
var client = &http.Client{Transport: &http.Transport{DisableCompression: true, MaxIdleConnsPerHost: 256}}

// ask sends a request and returns the status and the body.
func ask(t *testing.T, method, url, body string, header ...string) (int, string) {
	t.Helper()
	status, _, text := askHeader(t, method, url, body, header...)
	return status, text
}

func askHeader(t *testing.T, method, url, body string, header ...string) (int, http.Header, string) {
	t.Helper()
	r, err := http.NewRequestWithContext(t.Context(), method, url, strings.NewReader(body))
	if err != nil {
		t.Fatal(err)
	}
	if body != "" {
		r.Header.Set("Content-Type", "application/json")
	}
	if secret, err := os.ReadFile(filepath.Join(secretsDir(t), r.URL.Host)); err == nil && strings.HasPrefix(r.URL.Path, "/api/v1/") {
		r.Header.Set("Authorization", "Bearer "+strings.TrimSpace(string(secret)))
	}
	for i := 0; i < len(header); i += 2 {
		r.Header.Set(header[i], header[i+1])
		if header[i] == "Host" {
			r.Host = header[i+1]
		}
	}
	resp, err := client.Do(r)
	if err != nil {
		t.Fatalf("%s %s: %v", method, url, err)
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	if err != nil {
		t.Fatalf("%s %s: %v", method, url, err)
	}
	return resp.StatusCode, resp.Header, string(text)
}

// responds reports whether a GET of the URL returns status 200.
func responds(url string) bool {
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	r, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return false
	}
	resp, err := client.Do(r)
	if err != nil {
		return false
	}
	resp.Body.Close()
	return resp.StatusCode == http.StatusOK
}

// startOllama runs a real Ollama with a HOME of its own and the given models, and returns its URL.
func startOllama(t *testing.T, models ...string) string {
	t.Helper()
	return startOllamaWith(t, nil, models...)
}

// startOllamaWith is startOllama with settings in its environment.
func startOllamaWith(t *testing.T, env []string, models ...string) string {
	t.Helper()
	return startOllamaOf(t, newest(t), env, models...)
}

// startOllamaOf is startOllamaWith with another program.
func startOllamaOf(t *testing.T, ollama string, env []string, models ...string) string {
	t.Helper()
	home, addr := t.TempDir(), freeAddr(t)
	start(t, append([]string{"HOME=" + home, "OLLAMA_MODELS=" + filepath.Join(home, "models"), "OLLAMA_HOST=" + addr, "OLLAMA_NO_CLOUD=1"}, env...), ollama, "serve")
	url := "http://" + addr
	eventually(t, "Ollama answers", func() bool { return responds(url + "/api/version") })
	for _, m := range models {
		create(t, url, m, filepath.Join(engineDir(t), m+".gguf"))
	}
	return url
}

// create makes a model of a GGUF file through Ollama's own routes.
func create(t *testing.T, url, model, file string) {
	t.Helper()
	createWith(t, url, model, file, nil)
}

// createWith is create with parameters of the model.
func createWith(t *testing.T, url, model, file string, parameters map[string]any) {
	t.Helper()
	files := map[string]string{"model.gguf": uploadBlob(t, url, file)}
	postCreate(t, url, map[string]any{"model": model, "files": files, "parameters": parameters})
}

// uploadBlob sends a file to an Ollama or a node, and returns its digest.
func uploadBlob(t *testing.T, url, file string) (digest string) {
	t.Helper()
	data, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	sum := sha256.Sum256(data)
	digest = "sha256:" + hex.EncodeToString(sum[:])
	if status, text := ask(t, "POST", url+"/api/blobs/"+digest, string(data)); status != http.StatusCreated && status != http.StatusOK {
		t.Fatalf("send the blob %s: %d %s", file, status, text)
	}
	return digest
}

// postCreate sends a request to /api/create, and requires that it succeeds.
func postCreate(t *testing.T, url string, request map[string]any) {
	t.Helper()
	request["stream"] = false
	body, err := json.Marshal(request)
	if err != nil {
		t.Fatal(err)
	}
	if status, text := ask(t, "POST", url+"/api/create", string(body)); status != http.StatusOK || !strings.Contains(text, "success") {
		t.Fatalf("create %s: %d %s", request["model"], status, text)
	}
}

// anyTCP and anyQUIC are the default transports, at ports that the system chooses.
var anyTCP, anyQUIC = testenv.PeerAddrs("127.0.0.1:0")

// startNode runs `ollamamax serve` and returns its process and URL once it answers.
func startNode(t *testing.T, args ...string) (*program, string) {
	t.Helper()
	addr := freeAddr(t)
	args = append([]string{
		"serve", "--config", quietConfig(t), "--listen", addr, "--p2p-listen", anyTCP, "--p2p-listen", anyQUIC,
		"--data-dir", filepath.Join(t.TempDir(), "data"), "--name", "node", "--log-level", "debug",
	}, args...)
	p := start(t, []string{"OLLAMA_NO_CLOUD=1", "HOME=" + homeDir(t)}, binary, args...)
	url := "http://" + addr
	eventually(t, "the node answers", func() bool {
		select {
		case <-p.exited:
			t.Fatalf("the node ended: %v\n%s", p.err, p.output)
		default:
		}
		return responds(url + "/healthz")
	})
	return p, url
}

// startReadyNode is startNode, and waits until prompts sent there can be answered.
func startReadyNode(t *testing.T, args ...string) (*program, string) {
	t.Helper()
	p, url := startNode(t, args...)
	eventually(t, "the node is ready", func() bool { return responds(url + "/readyz") })
	return p, url
}

// startFake runs a fake Ollama that holds the model m and returns its URL.
func startFake(t *testing.T, args ...string) string {
	t.Helper()
	addr := freeAddr(t)
	start(t, nil, fakeBinary, append([]string{"-listen", addr, "-model", "m"}, args...)...)
	url := "http://" + addr
	eventually(t, "the fake engine answers", func() bool { return responds(url + "/api/version") })
	return url
}

// readFirst makes a proxy read the whole body of a request first. net/http closes the body when an HTTP/1 response begins. If an
// httputil.ReverseProxy has not read the end of the body by then, it aborts the response.
func readFirst(proxy http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, err := io.ReadAll(r.Body)
		if err != nil {
			return // the client has left
		}
		if len(body) > 0 {
			r.Body = io.NopCloser(bytes.NewReader(body))
		}
		proxy.ServeHTTP(w, r)
	})
}

// quietModels are the default settings for models in tests: models stay on their node, and nobody asks a registry.
const quietModels = `replicas: 1, repair_after: 1s, mirror: "http://127.0.0.1:9"`

// restartingModels is quietModels for a node that is killed repeatedly. Two absences beyond repair_after would cost it its vote.
const restartingModels = `replicas: 1, mirror: "http://127.0.0.1:9"`

// quietConfig writes a configuration file for a node that looks for no others on the network. models replaces quietModels.
func quietConfig(t *testing.T, models ...string) string {
	t.Helper()
	file := filepath.Join(t.TempDir(), "config.yaml")
	text := "p2p: {mdns: false}\nmodels: {" + cmp.Or(strings.Join(models, ""), quietModels) + "}\n"
	if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return file
}
