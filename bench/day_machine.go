//go:build linux

package main

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"sync/atomic"
	"syscall"
	"time"
)

type hardware struct {
	name   string
	hasGPU bool
	pace   string // the seconds for a load, and the tokens per second of prefill and generation
}

var (
	pc  = hardware{name: "pc", hasGPU: true, pace: "5 1500 33"}
	nas = hardware{name: "nas", pace: "15 30 3.3"}
)

const chatTemplate = `{{ range .Tools }}<tool>{{ .Function }}{{ end }}{{ range .Messages }}<{{ .Role }}>{{ .Content }}` +
	`{{ if .ToolCalls }}<tool_call>{{ range .ToolCalls }}{"name":"{{ .Function.Name }}","arguments":{{ .Function.Arguments }}}{{ end }}` +
	`</tool_call>{{ end }}{{ end }}<assistant>`

// installDay fills a folder with what all machines share. An Ollama looks for its runner beside its own file, so it is copied.
func installDay(ctx context.Context, folder string) error {
	llamaServer := absolute(".cache/engine/lib/ollama/llama-server")
	commands := [][]string{
		{"install", "-D", ".cache/engine/bin/ollama", folder + "/bin/ollama"},
		{"install", "-D", ".cache/bench/bin/scripted", folder + "/lib/ollama/llama-server"},
		{"install", "-D", "e2e/field/gpu/nvidia-smi", folder + "/tools/nvidia-smi"},
		{"ln", "-s", llamaServer, folder + "/llama-server"},
		{"cc", "-shared", "-fPIC", "-O1", "-Wl,-z,lazy", "-o", folder + "/gpu.so", "e2e/field/gpu/gpu.c"},
		{"sh", "-c", `GPU_FOLDER="$1" GGML_BACKEND_PATH="$1/gpu.so" "$0" --list-devices | grep "Simulated GPU"`, llamaServer, folder},
	}
	for name, shape := range dayModels {
		commands = append(commands, []string{"python3", "e2e/field/gpu/model.py", folder + "/models", name, shape, chatTemplate})
	}

	for _, command := range commands {
		if output, err := exec.CommandContext(ctx, command[0], command[1:]...).CombinedOutput(); err != nil {
			return fmt.Errorf("run %q: %w\n%s", command, err, output)
		}
	}
	return nil
}

func absolute(path string) string {
	whole, err := filepath.Abs(path)
	if err != nil {
		panic(err) // only if the working folder is gone
	}
	return whole
}

// household is a setup that runs for one workload.
type household struct {
	workload                dayWorkload
	setup                   *setup
	installed, folder, logs string
	number                  int32 // gives its machines their addresses on loopback
	machines                []*machine
}

// machine is a running configs/machine.sh.
type machine struct {
	name, host string
	addr       string // of its node, or of its Ollama if it has none
	logs       string // the prefix of its logs' paths
	shell      *exec.Cmd
	input      io.WriteCloser
}

var notInFileNames = regexp.MustCompile(`[^a-z0-9/]+`)

var householdCount atomic.Int32

func newHousehold(installed string, w dayWorkload, s *setup) *household {
	name := notInFileNames.ReplaceAllString(strings.ToLower(w.name+"/"+s.name), "-")
	return &household{
		workload: w, setup: s, installed: installed, folder: filepath.Join(installed, name),
		logs: absolute(filepath.Join(cmp.Or(*dayLogs, installed), name)), number: householdCount.Add(1),
	}
}

// start switches the machines on.
func (h *household) start(ctx context.Context) error {
	for _, hw := range h.setup.machines {
		m, err := h.startMachine(ctx, hw)
		if err == nil && h.setup.hasNodes {
			err = m.startNode(ctx, h.machines[0])
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// stop ends each machine's first process, and so all its others. It may be called again.
func (h *household) stop() {
	for _, m := range h.machines {
		_ = m.input.Close()
		_ = m.shell.Wait()
	}
}

func nodeProgram() string { return absolute(cmp.Or(*dayBinary, ".cache/bench/bin/ollamamax")) }

// logOf returns the path of one of the household's logs.
func (h *household) logOf(name string) string {
	return filepath.Join(h.logs, name)
}

// startMachine adds a machine, and waits for its Ollama.
func (h *household) startMachine(ctx context.Context, hw hardware) (m *machine, err error) {
	place := len(h.machines) + 1
	m = &machine{name: fmt.Sprint(hw.name, place), host: fmt.Sprintf("127.%d.%d.%d", place, h.number/250, h.number%250+1)}
	m.addr = m.host + ":11434"
	m.logs = h.logOf(m.name)
	folder := filepath.Join(h.folder, m.name)
	if err := errors.Join(os.MkdirAll(folder, 0o700), os.MkdirAll(h.logs, 0o700)); err != nil {
		return nil, err
	}

	settings := []string{"OLLAMA_HOST=" + m.addr, "SCRIPTED_PACE=" + hw.pace}
	vramMiB := 0
	if hw.hasGPU {
		vramMiB = h.workload.vramGiB << 10
	}

	args := []string{"--map-root-user", "--pid", "--fork", "--mount-proc", "sh", absolute("bench/configs/machine.sh")}
	m.shell = exec.Command("unshare", append(args, settings...)...)
	m.shell.Dir = folder
	m.shell.Stderr = os.Stderr
	m.shell.SysProcAttr = &syscall.SysProcAttr{Setsid: true} // Linux shares the CPU among sessions
	m.shell.Env = []string{
		"HOME=" + folder, "PATH=" + os.Getenv("PATH"),
		"INSTALLED=" + h.installed, "NODE=" + nodeProgram(), "LOGS=" + m.logs, fmt.Sprint("VRAM_MIB=", vramMiB),
	}
	if m.input, err = m.shell.StdinPipe(); err != nil {
		return nil, err
	}
	if err := m.shell.Start(); err != nil {
		return nil, err
	}
	h.machines = append(h.machines, m)
	return m, m.await(ctx, "/api/version")
}

// startNode founds a cluster on the first machine, and joins it from another.
func (m *machine) startNode(ctx context.Context, first *machine) error {
	engine := m.addr
	m.addr = m.host + ":11435"
	args := fmt.Sprintf("--name %s --engine-url http://%s --listen %s --p2p-listen /ip4/%s/tcp/11436", m.name, engine, m.addr, m.host)

	if m != first {
		create := exec.CommandContext(ctx, nodeProgram(), "token", "create", "--api", "http://"+first.addr)
		create.Env = first.shell.Env
		token, err := create.Output()
		if err != nil {
			return fmt.Errorf("create a join token: %w", err)
		}
		args += " --join " + string(bytes.TrimSpace(token))
	}

	if _, err := fmt.Fprintln(m.input, args); err != nil {
		return err
	}
	return m.await(ctx, "/readyz")
}

// await waits until a route succeeds.
func (m *machine) await(ctx context.Context, route string) error {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()

	r, _ := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+m.addr+route, nil) // the URL is valid
	for ; ctx.Err() == nil; sleep(ctx, 100*time.Millisecond) {
		response, err := http.DefaultClient.Do(r)
		if err != nil {
			continue
		}
		response.Body.Close()
		if response.StatusCode == http.StatusOK {
			return nil
		}
	}
	return fmt.Errorf("wait for %s on %s: %w; -logs keeps its logs", route, m.name, ctx.Err())
}
