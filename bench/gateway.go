//go:build linux

package main

import (
	"bytes"
	"context"
	"embed"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"text/template"
	"time"
)

const (
	direct    = "no gateway"
	alone     = "fastest machine alone"
	herd      = "ollama-herd"
	ollamamax = "OllamaMax"
	second    = "OllamaMax, two nodes" // the entry node lacks the model, and forwards each request to another node
	takenPort = "OllamaMax, port 11434"
)

var gateways = []string{direct, ollamamax, takenPort, second, alone, herd, "nginx", "HAProxy", "Caddy"}

// All configurations use one worker or thread where possible, buffer and log nothing, keep enough connections open, and choose the engine
// with the fewest connections.
//
//go:embed configs
var configs embed.FS

// proxies has the configuration file and the arguments of each proxy.
var proxies = map[string][]string{
	"nginx":   {"nginx.conf", "-p", ".", "-c", "nginx.conf", "-e", "stderr"},
	"HAProxy": {"haproxy.cfg", "-db", "-f", "haproxy.cfg"},
	"Caddy":   {"Caddyfile", "run", "--config", "Caddyfile", "--adapter", "caddyfile"},
}

// gateway is a running gateway.
type gateway struct {
	name, addr string
	processes  []int
	first      usage // right after its start
}

// stage has the running processes of one workload.
type stage struct {
	dir     string
	running []*exec.Cmd
}

func newStage() (*stage, error) {
	dir, err := os.MkdirTemp("", "ollamamax-bench-")
	return &stage{dir: dir}, err
}

func (s *stage) close() {
	for _, cmd := range s.running {
		_ = cmd.Process.Kill() // fails if the process has ended
		_ = cmd.Wait()
	}
	_ = os.RemoveAll(s.dir) // what remains is in the temporary folder
}

// run starts a program in its own folder with its configuration, and waits until it listens at addr.
func (s *stage) run(addr, program, config string, data any, args ...string) (int, error) {
	dir := filepath.Join(s.dir, strings.ReplaceAll(addr, ":", "-"))
	if err := os.Mkdir(dir, 0o700); err != nil {
		return 0, err
	}
	if config != "" {
		var text bytes.Buffer
		if err := template.Must(template.ParseFS(configs, "configs/"+config)).Execute(&text, data); err != nil {
			return 0, err
		}
		if err := os.WriteFile(filepath.Join(dir, config), text.Bytes(), 0o600); err != nil {
			return 0, err
		}
	}
	cmd := s.command(program, args...)
	cmd.Dir = dir
	cmd.Stderr = os.Stderr
	if err := cmd.Start(); err != nil {
		return 0, err
	}
	s.running = append(s.running, cmd)
	for range 300 {
		if conn, err := net.Dial("tcp", addr); err == nil {
			return cmd.Process.Pid, conn.Close()
		}
		time.Sleep(50 * time.Millisecond)
	}
	return 0, fmt.Errorf("%s does not listen at %s", program, addr)
}

// command returns a command for a program in .cache/bench/bin.
func (s *stage) command(program string, args ...string) *exec.Cmd {
	cmd := exec.Command(absolute(filepath.Join(".cache/bench/bin", program)), args...)
	cmd.Env = []string{"HOME=" + s.dir, "PATH=" + os.Getenv("PATH")}
	// Linux shares the CPU among sessions. In a single one, a busy gateway would delay the engines of the others.
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true, Pdeathsig: syscall.SIGKILL}
	return cmd
}

// freeAddr returns an address that was free a moment ago.
func freeAddr() string {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		panic(err) // only if no port is free
	}
	defer l.Close()
	return l.Addr().String()
}

// start starts engines and a gateway in front of them, and waits until the gateway answers.
func (s *stage) start(ctx context.Context, name string, w workload) (*gateway, error) {
	var engines []string
	if name == second {
		w.engines = append([][]string{{"-model", "other"}}, w.engines...)
	}
	if name == alone {
		w.engines = [][]string{w.engines[w.fastest]}
	}
	size := "15000000000"
	if name == herd {
		size = "1000000000" // it refuses a model that exceeds the host's free memory
	}
	for i, args := range w.engines {
		addr := freeAddr()
		args = append([]string{"-listen", addr}, args...)
		for _, model := range w.models {
			if name != second || i > 0 {
				args = append(args, "-model", model+",size="+size)
			}
		}
		if _, err := s.run(addr, "fakeengine", "", nil, args...); err != nil {
			return nil, err
		}
		engines = append(engines, addr)
	}
	g := &gateway{name: name, addr: engines[0]}
	var err error
	switch name {
	case direct, alone:
	case herd:
		err = s.herd(ctx, g, engines, w)
	case takenPort:
		err = s.behindProxy(ctx, g, engines)
	case ollamamax, second:
		err = s.cluster(g, engines, w.name == slowStreams)
	default:
		g.addr = freeAddr()
		var id int
		values := map[string]any{"Listen": g.addr, "Engines": engines}
		id, err = s.run(g.addr, strings.ToLower(name), proxies[name][0], values, proxies[name][1:]...)
		g.processes = []int{id}
	}
	if err != nil {
		return nil, err
	}
	for _, model := range w.models {
		if err := g.waitUntilReady(ctx, model); err != nil {
			return nil, err
		}
	}
	g.first = g.usage()
	return g, nil
}

// cluster starts a node for each engine. The nodes have default settings. With unlimited they are configured with many slots, because more
// clients arrive at once than the default queue holds.
func (s *stage) cluster(g *gateway, engines []string, unlimited bool) error {
	for i, engine := range engines {
		addr := freeAddr()
		args := []string{
			"serve", "--config", "config.yaml", "--listen", addr, "--engine-url", "http://" + engine,
			"--p2p-listen", "/ip4/127.0.0.1/tcp/0", "--data-dir", "data", "--name", fmt.Sprint("node-", i), "--log-level", "error",
		}
		if g.name == takenPort {
			args = append(args, "--service")
		}
		if i == 0 {
			g.addr = addr
		} else {
			var token []byte
			for range 100 { // the first node listens before it has a cluster
				var err error
				if token, err = s.command("ollamamax", "token", "create", "--api", "http://"+g.addr).Output(); err == nil {
					break
				}
				time.Sleep(50 * time.Millisecond)
			}
			if len(token) == 0 {
				return errors.New("the first node does not create a token")
			}
			args = append(args, "--join", strings.TrimSpace(string(token)))
		}
		values := map[string]any{"Unlimited": unlimited}
		id, err := s.run(addr, "ollamamax", "config.yaml", values, args...)
		if err != nil {
			return err
		}
		g.processes = append(g.processes, id)
	}
	return nil
}

// waitUntilReady waits until the gateway answers a prompt.
func (g *gateway) waitUntilReady(ctx context.Context, model string) error {
	for range 300 {
		resp, err := http.Post("http://"+g.addr+"/api/generate", "application/json",
			strings.NewReader(`{"model":"`+model+`","options":{"num_predict":1}}`))
		if err == nil {
			_, err = io.Copy(io.Discard, resp.Body) // a gateway may count a disconnect as a failure
			resp.Body.Close()
			if err == nil && resp.StatusCode == http.StatusOK {
				return nil
			}
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(50 * time.Millisecond):
		}
	}
	return fmt.Errorf("the gateway does not serve model %s", model)
}

// usage is the CPU time in seconds and the memory in bytes that a gateway's processes have used.
type usage struct{ cpu, memory float64 }

func (g *gateway) usage() (u usage) {
	const ticks = 100 // per second, the unit of /proc/PID/stat
	for _, id := range g.processes {
		stat, _ := os.ReadFile(fmt.Sprintf("/proc/%d/stat", id)) // empty if the process has ended; then its clients report errors
		if fields := strings.Fields(string(stat[bytes.LastIndexByte(stat, ')')+1:])); len(fields) > 12 {
			user, _ := strconv.ParseFloat(fields[11], 64)
			system, _ := strconv.ParseFloat(fields[12], 64)
			u.cpu += (user + system) / ticks
		}
		memory, _ := os.ReadFile(fmt.Sprintf("/proc/%d/smaps_rollup", id))
		if _, rest, ok := strings.Cut(string(memory), "\nPss:"); ok {
			kb, _ := strconv.ParseFloat(strings.Fields(rest)[0], 64)
			u.memory += kb * 1024
		}
	}
	return u
}
