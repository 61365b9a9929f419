package e2e

import (
	"context"
	"encoding/json"
	"net"
	"net/http/httptrace"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/shirou/gopsutil/v4/process"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/testenv"
)

// stuckWithin is longer than a node needs to report a stuck Ollama.
const stuckWithin = 100 * time.Second

// TestARealOllamaThatWaitsForItsRunnerIsNotStuck mostly waits, for two minutes.
func TestARealOllamaThatWaitsForItsRunnerIsNotStuck(t *testing.T) {
	testenv.Tier(t, "e2e")
	fromTheStart(t, func(t *testing.T) {
		atOnce(t, map[string]func(t *testing.T){
			"a load takes long":              aLongLoadIsNoFault,
			"a runner computes a long batch": aLongBatchIsNoFault,
		})
	})
}

func aLongLoadIsNoFault(t *testing.T) {
	o := startWatchedOllama(t)
	if err := o.slow(); err != nil {
		t.Fatal(err)
	}
	response := inBackground(func() error { return short(o.node, "sentence") })
	var loading int
	eventually(t, "the load has begun", func() bool {
		loading = o.runnerWith(t, "/bin/sh")
		return loading != 0
	})
	reservePortOf(t, loading)
	o.holdWithoutFault(t, loading, response)
}

// reservePortOf binds the port that a runner has yet to listen on. Otherwise another test's runner can get it, and respond in its place.
// The load may therefore fail in the end.
func reservePortOf(t *testing.T, runner int) {
	t.Helper()
	args, err := (&process.Process{Pid: int32(runner)}).CmdlineSlice()
	if err != nil {
		t.Fatal(err)
	}
	port, err := strconv.Atoi(args[slices.Index(args, "--port")+1])
	if err != nil {
		t.Fatal(err)
	}

	socket, err := syscall.Socket(syscall.AF_INET, syscall.SOCK_STREAM|syscall.SOCK_CLOEXEC, 0)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { syscall.Close(socket) })
	if err := syscall.Bind(socket, &syscall.SockaddrInet4{Port: port, Addr: [4]byte{127, 0, 0, 1}}); err != nil {
		t.Logf("port %d is in use already: %v", port, err)
	}
}

func aLongBatchIsNoFault(t *testing.T) {
	o := startWatchedOllama(t)
	runner := o.runnerWith(t, "--port")
	var response <-chan error
	err := streamDirectlyUntil(o.url, func() {
		response = inBackground(func() error { return short(o.node, "noise") })
		o.holdWithoutFault(t, runner, response)
	})
	if err != nil {
		t.Fatal(err)
	}
	awaitResponse(t, response)
}

// watchedOllama is a real Ollama that has loaded the model noise, with a node that is attached to it.
type watchedOllama struct {
	slowDisk
	ollama *program
	node   string
}

func startWatchedOllama(t *testing.T) *watchedOllama {
	t.Helper()
	command, marker := slowOllama(t)
	dir := t.TempDir()
	addr := freeAddr(t)
	env := []string{"HOME=" + dir, "OLLAMA_MODELS=" + filepath.Join(dir, "models"), "OLLAMA_HOST=" + addr, "OLLAMA_NO_CLOUD=1"}
	o := &watchedOllama{url: "http://" + addr, marker: marker, ollama: start(t, env, command, "serve")}
	eventually(t, "Ollama answers", func() bool { return responds(o.url + "/api/version") })
	for _, model := range []string{"noise", "sentence"} {
		create(t, o.url, model, filepath.Join(engineDir(t), model+".gguf"))
	}

	_, o.node = startReadyNode(t, "--engine-url", o.url)
	if err := short(o.node, "noise"); err != nil {
		t.Fatal(err)
	}
	return o
}

// runnerWith returns the id of a child process of the Ollama whose command line has a text, or 0.
func (o *watchedOllama) runnerWith(t *testing.T, text string) int {
	t.Helper()
	children, err := (&process.Process{Pid: int32(o.ollama.Process.Pid)}).Children()
	if err != nil {
		t.Fatal(err)
	}
	for _, child := range children {
		line, _ := child.Cmdline() // it may have ended
		if strings.Contains(line, text) && strings.Contains(line, "--model") {
			return int(child.Pid)
		}
	}
	return 0
}

// holdWithoutFault suspends a runner, which then uses no CPU time, like one that waits for a disk or a GPU.
func (o *watchedOllama) holdWithoutFault(t *testing.T, runner int, response <-chan error) {
	t.Helper()
	if runner == 0 {
		t.Fatal("Ollama has no runner")
	}
	if err := syscall.Kill(runner, syscall.SIGSTOP); err != nil {
		t.Fatal(err)
	}
	time.Sleep(stuckWithin)
	if got := o.openFaults(t); len(got) > 0 {
		t.Errorf("got %+v, want no fault", got)
	}
	if len(response) > 0 {
		t.Fatalf("the request has ended with %v, want it to wait for the runner", <-response)
	}
	if err := syscall.Kill(runner, syscall.SIGCONT); err != nil {
		t.Fatal(err)
	}
}

// openFaults returns the open faults of the class engine_stuck.
func (o *watchedOllama) openFaults(t *testing.T) (open []cluster.Incident) {
	t.Helper()
	var list api.Faults
	_, text := ask(t, "GET", o.node+"/api/v1/faults", "")
	if err := json.Unmarshal([]byte(text), &list); err != nil {
		t.Fatal(err)
	}
	for _, fault := range list.Faults {
		if fault.Class == cluster.EngineStuck && fault.Ended == nil {
			open = append(open, fault)
		}
	}
	return open
}

// streamDirectlyUntil is like streamDirectlyAndLeave, but leaves when a function has returned that is called at the first word.
func streamDirectlyUntil(url string, meanwhile func()) error {
	var conn net.Conn
	trace := &httptrace.ClientTrace{GotConn: func(got httptrace.GotConnInfo) { conn = got.Conn }}
	return streamAndLeave(httptrace.WithClientTrace(context.Background(), trace), url, 0, func() {
		meanwhile()
		_, _ = conn.Write([]byte("\r\n")) // a broken connection has ended the response anyway
		time.Sleep(500 * time.Millisecond)
	})
}

func inBackground(request func() error) <-chan error {
	result := make(chan error, 1)
	go func() { result <- request() }()
	return result
}

func awaitResponse(t *testing.T, response <-chan error) {
	t.Helper()
	select {
	case err := <-response:
		if err != nil {
			t.Error(err)
		}
	case <-time.After(patience):
		t.Fatal("the request still waits, want its response")
	}
}
