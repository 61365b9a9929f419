package demo

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/datadir"
	"github.com/ollamamax/ollamamax/internal/lib/periodic"
	"github.com/ollamamax/ollamamax/internal/lib/sharedfile"
	"github.com/ollamamax/ollamamax/internal/member"
)

const (
	portStep = 10     // distance between the API ports that are tried
	maxPort  = 60_000 // the search for free ports ends here

	healthPollInterval = 100 * time.Millisecond
	maxHealthBytes     = 1 << 20
)

// demoNode is one node of the demo.
type demoNode struct {
	name         string
	dir          string
	port         int // of the API; peers connect to port+1
	id           cluster.NodeID
	process      atomic.Pointer[os.Process]
	killedByDemo atomic.Bool // the demo has killed the node on purpose, so its exit needs no message
}

func (n *demoNode) addr() string { return fmt.Sprintf("127.0.0.1:%d", n.port) }

func (n *demoNode) url() string { return "http://" + n.addr() }

func (n *demoNode) dataDir() string { return filepath.Join(n.dir, "data") }

func (n *demoNode) home() string { return filepath.Join(n.dir, "home") }

func (n *demoNode) pidFile() string { return filepath.Join(n.dir, "pid") }

func (n *demoNode) config() string { return filepath.Join(n.dir, "config.yaml") }

// entryIndex is the node through which the user tries a failover. Only this one lacks the label role=worker.
const entryIndex = 1

// makeNodes gives each node a folder, an identity and two free ports.
func (d *demo) makeNodes() error {
	port := firstPort
	for i := range d.nodes {
		n := &demoNode{name: fmt.Sprintf("node-%d", i+1)}
		n.dir = filepath.Join(d.dir, n.name)

		for !isPortFree(port) || !isPortFree(port+1) {
			port += portStep
			if port > maxPort {
				return errors.New("find free ports: all ports from 11435 upwards are in use")
			}
		}
		n.port = port
		port += portStep

		if err := n.makeDirs(); err != nil {
			return err
		}
		isWorker := i != entryIndex
		if err := n.writeConfig(isWorker); err != nil {
			return err
		}

		id, err := member.Identity(n.dataDir())
		if err != nil {
			return err
		}
		n.id = id
		d.members = append(d.members, n)
	}
	return nil
}

// makeDirs creates the node's data directory and its home directory.
func (n *demoNode) makeDirs() error {
	for _, dir := range []string{n.dataDir(), n.home()} {
		if err := os.MkdirAll(dir, 0o700); err != nil {
			return fmt.Errorf("make folder of %s: %w", n.name, err)
		}
	}

	// Commands look for the nodes' secrets in the user's home, but each node has its own home. So link the two. Errors are
	// ignored: without the link, the node refuses commands that change the cluster, and says why.
	if run := datadir.SecretDir(); run != "" {
		_ = os.MkdirAll(filepath.Join(n.home(), ".ollamamax"), 0o700)
		_ = os.Symlink(run, filepath.Join(n.home(), ".ollamamax", "run"))
	}
	return nil
}

// writeConfig writes the node's configuration file.
func (n *demoNode) writeConfig(isWorker bool) error {
	// Windows finds the home directory through other variables, and few users may create links there. So on Windows only the engine
	// gets its own home directory.
	settings := fmt.Sprintf("p2p: {mdns: false}\nengine: {env: {USERPROFILE: %q, LOCALAPPDATA: %[1]q}}\n", n.home())
	settings += "node:\n  stop_grace: 30s\n"
	if isWorker {
		settings += "  labels: {role: worker}\n"
	}

	if err := os.WriteFile(n.config(), []byte(settings), 0o600); err != nil {
		return fmt.Errorf("write configuration of %s: %w", n.name, err)
	}
	return nil
}

// makeSecretDir makes the folder in the user's home where nodes leave the secrets for commands. The returned function removes
// the folders that it has made, unless another node uses them by then.
func makeSecretDir() (remove func()) {
	var made []string
	if run := datadir.SecretDir(); run != "" {
		for _, dir := range []string{filepath.Dir(run), run} {
			if os.Mkdir(dir, 0o700) == nil {
				made = append(made, dir)
			}
		}
	}

	return func() {
		for _, dir := range slices.Backward(made) {
			// Remove fails for a folder that is not empty, which then has to stay.
			_ = sharedfile.Remove(dir)
		}
	}
}

// isPortFree reports whether no program listens on a port. It also tries to connect, because some systems let a second program listen on
// 127.0.0.1 while the first listens on all addresses.
func isPortFree(port int) bool {
	addr := fmt.Sprintf("127.0.0.1:%d", port)
	if conn, err := net.DialTimeout("tcp", addr, time.Second); err == nil {
		conn.Close()
		return false
	}

	l, err := net.Listen("tcp", addr)
	if err != nil {
		return false
	}
	return l.Close() == nil
}

// start starts a node with its own HOME, model folder and data directory.
func (d *demo) start(n *demoNode, token string) (*exec.Cmd, error) {
	cmd := exec.Command(d.program, "serve",
		"--config", n.config(),
		"--name", n.name,
		"--data-dir", n.dataDir(),
		"--listen", n.addr(),
		"--engine-command", d.engine,
		"--log-level", "error",
		"--p2p-listen", fmt.Sprintf("/ip4/127.0.0.1/tcp/%d", n.port+1),
	)
	if token != "" {
		cmd.Args = append(cmd.Args, "--join", token)
	}

	cmd.Env = append(environWithoutOllama(), "HOME="+n.home(), "OLLAMA_NO_CLOUD=1")
	if d.ownModels {
		// One thread generates faster than people read. Several wait for each other in busy loops, and are much slower on a busy machine.
		cmd.Env = append(cmd.Env, "LLAMA_ARG_THREADS=1")
	}

	detach(cmd)
	cmd.Stderr = &prefixWriter{printf: d.printf, name: n.name}
	if err := cmd.Start(); err != nil {
		return nil, fmt.Errorf("start %s: %w", n.name, err)
	}

	n.process.Store(cmd.Process)
	if err := os.WriteFile(n.pidFile(), fmt.Appendln(nil, cmd.Process.Pid), 0o600); err != nil {
		err = fmt.Errorf("write process id of %s: %w", n.name, err)
		return nil, errors.Join(err, cmd.Process.Kill(), cmd.Wait())
	}
	return cmd, nil
}

// environWithoutOllama returns the environment without the settings of the user's own Ollama and OllamaMax.
func environWithoutOllama() []string {
	return slices.DeleteFunc(os.Environ(), func(variable string) bool {
		// Windows ignores the case of a variable's name.
		name := strings.ToUpper(variable)
		return strings.HasPrefix(name, "OLLAMA_") || strings.HasPrefix(name, "OLLAMAMAX_")
	})
}

// prefixWriter prints each line of a node's output after the node's name.
type prefixWriter struct {
	printf func(format string, args ...any)
	name   string
	rest   []byte // the beginning of a line whose end has not come yet
}

func (p *prefixWriter) Write(text []byte) (int, error) {
	p.rest = append(p.rest, text...)
	for {
		line, rest, whole := bytes.Cut(p.rest, []byte("\n"))
		if !whole {
			return len(text), nil
		}
		p.printf("%s: %s\n", p.name, line)
		p.rest = rest
	}
}

// runUntil waits for a process to end. When ctx ends, it interrupts the process, and kills it after stopGrace.
func runUntil(ctx context.Context, cmd *exec.Cmd) error {
	exited := make(chan error, 1)
	go func() { exited <- cmd.Wait() }()

	select {
	case err := <-exited:
		return err
	case <-ctx.Done():
		// Windows has no such signal, so the process is killed there. Kill fails only if the process has ended.
		if err := cmd.Process.Signal(os.Interrupt); err != nil {
			_ = cmd.Process.Kill()
		}
	}

	select {
	case err := <-exited:
		return err
	case <-time.After(stopGrace):
		return errors.Join(cmd.Process.Kill(), <-exited)
	}
}

// waitForEngine waits until the node's own engine answers. /readyz is no help here: a node is also ready while only a peer's
// engine answers, and would then create models on the peer.
func (n *demoNode) waitForEngine(ctx context.Context) error {
	return n.wait(ctx, func(h api.Health) bool { return h.Services["engine"] == api.OK })
}

// wait waits until ok accepts the node's health. It compares the node's id, because another node may have taken the port.
func (n *demoNode) wait(ctx context.Context, ok func(api.Health) bool) error {
	ctx, cancel := context.WithTimeout(ctx, stepTimeout)
	defer cancel()
	for {
		r, err := http.NewRequestWithContext(ctx, http.MethodGet, n.url()+"/api/v1/health", nil)
		if err != nil {
			return err
		}
		if resp, err := http.DefaultClient.Do(r); err == nil {
			var h api.Health
			err := json.NewDecoder(io.LimitReader(resp.Body, maxHealthBytes)).Decode(&h)
			resp.Body.Close()
			if err == nil && h.NodeID == n.id && ok(h) {
				return nil
			}
		}

		if !periodic.Sleep(ctx, healthPollInterval) {
			return fmt.Errorf("wait for %s at %s: %w", n.name, n.url(), context.Cause(ctx))
		}
	}
}
