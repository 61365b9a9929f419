package e2e

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/shirou/gopsutil/v4/process"

	"github.com/ollamamax/ollamamax/internal/lib/testenv"
)

// run runs ollamamax to its end. It returns the output and the exit status.
func run(t *testing.T, args ...string) (string, int) {
	t.Helper()
	cmd := exec.Command(binary, args...)
	cmd.Env = append(os.Environ(), "HOME="+homeDir(t))
	text, err := cmd.CombinedOutput()
	if err != nil && cmd.ProcessState == nil {
		t.Fatal(err)
	}
	return string(text), cmd.ProcessState.ExitCode()
}

// enginePID returns the process of a node's own engine, as the node recorded it.
func enginePID(t *testing.T, dataDir string) int {
	t.Helper()
	var record struct{ PID int }
	eventually(t, "the engine's process is recorded", func() bool {
		data, err := os.ReadFile(filepath.Join(dataDir, "engine.json"))
		return err == nil && json.Unmarshal(data, &record) == nil && record.PID > 0
	})
	return record.PID
}

// group returns the processes of a process group.
func group(t *testing.T, id int) (members []int) {
	t.Helper()
	pids, err := process.Pids()
	if err != nil {
		t.Fatal(err)
	}
	for _, pid := range pids {
		if g, err := syscall.Getpgid(int(pid)); err == nil && g == id {
			if p, err := process.NewProcess(pid); err == nil {
				if status, err := p.Status(); err == nil && len(status) > 0 && status[0] != process.Zombie {
					members = append(members, int(pid))
				}
			}
		}
	}
	return members
}

// supervised is a node that runs a fake engine. The engine has a child process, like Ollama's runner.
func supervised(t *testing.T, dataDir string, extra ...string) (*servedNode, int) {
	t.Helper()
	addr := freeAddr(t)
	args := append([]string{"serve", "--config", quietConfig(t), "--p2p-listen", anyTCP, "--p2p-listen", anyQUIC, "--name", "node", "--data-dir", dataDir, "--listen", addr, "--engine-command", fakeBinary, "--log-level", "debug"}, extra...)
	p := start(t, []string{"HOME=" + homeDir(t), "FAKEENGINE_CHILD=1", "FAKEENGINE_MODELS=m", "FAKEENGINE_ARGS=-token-gap 50ms -length 60"}, binary, args...)
	url := "http://" + addr
	eventually(t, "the node is ready", func() bool { return responds(url + "/readyz") })
	pid := enginePID(t, dataDir)
	t.Cleanup(func() { _ = syscall.Kill(-pid, syscall.SIGKILL) })
	return &servedNode{p, url}, pid
}

type servedNode struct {
	*program
	url string
}

func TestAnEngineThatDiesIsStartedAgain(t *testing.T) {
	testenv.Tier(t, "e2e")
	t.Parallel()
	dataDir := filepath.Join(t.TempDir(), "data")
	node, pid := supervised(t, dataDir)
	if err := syscall.Kill(pid, syscall.SIGKILL); err != nil {
		t.Fatal(err)
	}
	eventually(t, "the dead engine's runner has ended too", func() bool { return len(group(t, pid)) == 0 })
	eventually(t, "another engine answers", func() bool {
		status, _ := ask(t, "POST", node.url+"/api/generate", `{"model":"m","prompt":"x","stream":false,"options":{"num_predict":1}}`)
		return status == http.StatusOK && enginePID(t, dataDir) != pid
	})
}

func TestANodeThatWasKilledEndsTheEngineItLeftBehind(t *testing.T) {
	testenv.Tier(t, "e2e")
	t.Parallel()
	dataDir := filepath.Join(t.TempDir(), "data")
	node, pid := supervised(t, dataDir)
	node.kill()
	if len(group(t, pid)) < 2 {
		t.Fatal("the control failed: a killed node's engine and its runner should still be there")
	}
	_, next := supervised(t, dataDir)
	if next == pid || len(group(t, pid)) != 0 {
		t.Errorf("the predecessor's engine %d still has the processes %v", pid, group(t, pid))
	}
}

func TestANodeThatWasKilledEndsTheRunnerOfADeadEngine(t *testing.T) {
	testenv.Tier(t, "e2e")
	t.Parallel()
	dataDir := filepath.Join(t.TempDir(), "data")
	node, pid := supervised(t, dataDir)
	node.kill()
	if err := syscall.Kill(pid, syscall.SIGKILL); err != nil { // only the engine: its runner lives on
		t.Fatal(err)
	}
	eventually(t, "the runner is alone", func() bool { return len(group(t, pid)) == 1 })
	supervised(t, dataDir)
	if members := group(t, pid); len(members) != 0 {
		t.Errorf("the runner lives on: %v", members)
	}
}

func TestAnUnrelatedProcessWithTheSamePIDIsNotKilled(t *testing.T) {
	testenv.Tier(t, "e2e")
	t.Parallel()
	dataDir := filepath.Join(t.TempDir(), "data")
	stranger := start(t, nil, "sleep", "60")
	if err := os.MkdirAll(dataDir, 0o700); err != nil {
		t.Fatal(err)
	}
	record := `{"pid":` + strconv.Itoa(stranger.Process.Pid) + `,"started_ms":1}`
	if err := os.WriteFile(filepath.Join(dataDir, "engine.json"), []byte(record), 0o600); err != nil {
		t.Fatal(err)
	}
	supervised(t, dataDir)
	select {
	case <-stranger.exited:
		t.Error("a process that only has the recorded number was ended")
	default:
	}
}

func TestStoppingANodeLetsStreamsEndAndLeavesNoProcess(t *testing.T) {
	testenv.Tier(t, "e2e")
	t.Parallel()
	dataDir := filepath.Join(t.TempDir(), "data")
	node, pid := supervised(t, dataDir)
	resp, err := client.Post(node.url+"/api/generate", "application/json", strings.NewReader(`{"model":"m","prompt":"x"}`))
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	lines := bufio.NewScanner(resp.Body)
	if !lines.Scan() {
		t.Fatal("no first record")
	}
	if err := node.Process.Signal(syscall.SIGTERM); err != nil {
		t.Fatal(err)
	}
	eventually(t, "readiness falls", func() bool { return !responds(node.url + "/readyz") })
	last := ""
	n := 1
	for lines.Scan() {
		last = lines.Text()
		n++
	}
	if !strings.Contains(last, `"done":true`) {
		t.Errorf("the stream ended after %d records with %q", n, last)
	}
	<-node.exited
	if node.err != nil {
		t.Errorf("the node ended with %v", node.err)
	}
	if members := group(t, pid); len(members) != 0 {
		t.Errorf("the engine's processes live on: %v", members)
	}
}

func TestAStreamThatOutlivesTheStopGraceIsAborted(t *testing.T) {
	testenv.Tier(t, "e2e", "figures")
	t.Parallel()
	atOnce(t, map[string]func(t *testing.T){
		"after the grace":    func(t *testing.T) { cutByStop(t, false) },
		"by a second signal": func(t *testing.T) { cutByStop(t, true) },
	})
}

// cutByStop stops a node during an endless response, with one signal or two.
func cutByStop(t *testing.T, twice bool) {
	grace := 30 * time.Second
	if twice {
		grace = time.Hour // so that only the second signal can end the response
	}
	dataDir := filepath.Join(t.TempDir(), "data")
	node, _ := supervised(t, dataDir, "--config", configured(t, fmt.Sprintf("node: {stop_grace: %v}\nmodels: {%s}\n", grace, quietModels)))
	limited := &http.Client{Transport: client.Transport, Timeout: patience}
	resp, err := limited.Post(node.url+"/api/generate", "application/json", strings.NewReader(`{"model":"m","prompt":"x","options":{"num_predict":100000}}`))
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	lines := bufio.NewScanner(resp.Body)
	if !lines.Scan() {
		t.Fatal("no first record")
	}
	began := time.Now()
	if err := node.Process.Signal(syscall.SIGTERM); err != nil {
		t.Fatal(err)
	}
	if twice {
		eventually(t, "the node says that a second Ctrl-C helps", func() bool { return strings.Contains(node.output.String(), "a second Ctrl-C aborts them") })
		if err := node.Process.Signal(os.Interrupt); err != nil {
			t.Fatal(err)
		}
	}
	for lines.Scan() {
	}
	if errors.Is(lines.Err(), context.DeadlineExceeded) {
		t.Fatal("the stream goes on, want it to be cut")
	}
	<-node.exited
	took := time.Since(began)
	if !twice && took < grace-time.Second {
		t.Errorf("the stream was cut after %v, want a grace of %v", took, grace)
	}
	if !strings.Contains(node.output.String(), "grace="+grace.String()) {
		t.Errorf("the node does not log a grace of %v", grace)
	}
	checkFigure(t, "the stop", took, 50*time.Second)
	if node.err != nil {
		t.Errorf("the node ended with %v", node.err)
	}
	if lines.Err() == nil {
		t.Error("a stream that was cut looks whole")
	}
}

func TestTheEnginesLogLinesArePassedOn(t *testing.T) {
	testenv.Tier(t, "e2e")
	t.Parallel()
	node, _ := supervised(t, filepath.Join(t.TempDir(), "data"))
	if !strings.Contains(node.output.String(), `msg="engine output"`) || !strings.Contains(node.output.String(), "listening on 127.0.0.1:") {
		t.Errorf("%s", node.output)
	}
}

func TestAnOperatorsMistakeIsOneLineThatSaysWhatToDo(t *testing.T) {
	testenv.Tier(t, "e2e")
	t.Parallel()
	taken, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer taken.Close()
	dir := t.TempDir()
	file := filepath.Join(dir, "file")
	badYAML := filepath.Join(dir, "bad.yaml")
	unset := filepath.Join(dir, "unset.yaml")
	for name, text := range map[string]string{file: "", badYAML: "api:\n  lissten: 127.0.0.1:1\n", unset: "node:\n  name: ${OLLAMAMAX_NO_SUCH}\n"} {
		if err := os.WriteFile(name, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	free := freeAddr(t)
	tcp := "/ip4/127.0.0.1/tcp/0"
	_, takenPort, err := net.SplitHostPort(taken.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	for _, tc := range []struct {
		name   string
		args   []string
		status int
		want   string
	}{
		{"port in use", []string{"serve", "--p2p-listen", tcp, "--listen", taken.Addr().String(), "--data-dir", dir}, 1, "the port is in use"},
		{"peers' port in use", []string{"serve", "--listen", free, "--p2p-listen", "/ip4/127.0.0.1/tcp/" + takenPort, "--data-dir", dir}, 1, "in use"},
		{"half a token", []string{"serve", "--listen", free, "--p2p-listen", tcp, "--data-dir", dir, "--join", "omx1-abc"}, 1, "ollamamax: join: parse join token"},
		{"name with a space", []string{"serve", "--name", "my box", "--data-dir", dir}, 1, "such as my-box"},
		{"data directory is a file", []string{"serve", "--p2p-listen", tcp, "--listen", free, "--data-dir", file}, 1, "choose another with --data-dir"},
		{"data directory in a folder that cannot be", []string{"serve", "--p2p-listen", tcp, "--listen", free, "--data-dir", "/proc/no/such"}, 1, "choose another with --data-dir"},
		{"itself as its engine", []string{"serve", "--p2p-listen", tcp, "--listen", free, "--engine-url", "http://" + free, "--data-dir", dir}, 1, "which is this node itself"},
		{"engine twice", []string{"serve", "--engine-url", "http://127.0.0.1:1", "--engine-command", "x"}, 2, "engine-command"},
		{"unknown engine", []string{"serve", "--engine", "abacus", "--data-dir", dir}, 1, "use ollama"},
		{"engine URL without a host", []string{"serve", "--engine-url", "localhost", "--data-dir", dir}, 1, "write it like"},
		{"unknown flag", []string{"serve", "--colour"}, 2, "serve --help"},
		{"unknown command", []string{"xylophone"}, 2, "ollamamax --help"},
		{"unknown key", []string{"config", "check", badYAML}, 1, `bad.yaml:2:3: unknown setting api.lissten: use cors, listen`},
		{"variable not set", []string{"config", "check", unset}, 1, "OLLAMAMAX_NO_SUCH is not set"},
		{"no file", []string{"config", "check", filepath.Join(dir, "none.yaml")}, 1, "no such file"},
		{"nobody there", []string{"status", "--api", "http://" + free}, 1, "is OllamaMax running? `ollamamax doctor`"},
		{"bad level", []string{"serve", "--log-level", "loud", "--data-dir", dir}, 1, "use debug, info, warn or error"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			text, status := run(t, tc.args...)
			if status != tc.status || !strings.Contains(text, tc.want) || !strings.HasPrefix(text, "ollamamax: ") {
				t.Errorf("status %d, want %d with %q:\n%s", status, tc.status, tc.want, text)
			}
		})
	}
}

func TestTheNodeReportsItsOwnStatus(t *testing.T) {
	testenv.Tier(t, "e2e")
	t.Parallel()
	_, node := startReadyNode(t, "--engine-url", startFake(t))
	if text, status := run(t, "status", "--api", node, "--json"); status != 0 || !strings.Contains(text, `"cluster_id":"`) || !strings.HasSuffix(text, "}\n") {
		t.Errorf("status --json: %d %s", status, text)
	}
	if text, status := run(t, "models", "--api", node); status != 0 || !strings.Contains(text, "m:latest") {
		t.Errorf("models: %d %s", status, text)
	}
	for _, version := range []string{"version", "--version"} {
		if text, status := run(t, version); status != 0 || !strings.HasPrefix(text, "ollamamax ") {
			t.Errorf("%s: %d %s", version, status, text)
		}
	}
	ask(t, "POST", node+"/api/generate", `{"model":"m","prompt":"x","stream":false}`)
	if _, text := ask(t, "GET", node+"/metrics", ""); !strings.Contains(text, `ollamamax_requests_total{code="200",route="/api/generate"} 1`) {
		t.Errorf("metrics:\n%s", text)
	}
}
