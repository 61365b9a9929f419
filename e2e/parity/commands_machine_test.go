package parity

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/lib/testenv"
)

// noInternet makes sure that no program reaches a real registry. Loopback is exempt from proxies.
var noInternet = []string{"HTTPS_PROXY=http://127.0.0.1:9", "HTTP_PROXY=http://127.0.0.1:9"}

// machine is a node and its Ollama. When the machine is off, its Ollama goes on running, so that the test can still list its models.
type machine struct {
	name     string
	node     *node
	engine   *process // nil if it has none
	disk     string   // has Ollama's models and the node's data directory
	diskView string   // the same folder, as the test sees it

	isOff, isAway bool
	replicas      map[string]*replica    // by name
	originals     map[string]original    // by name
	views         map[string]view        // by name
	deferred      map[string]change      // that wait for a quorum, by name
	runners       map[string]*usedRunner // by the digest of their weights
	portUses      []portUse              // what the clients of its port 11434 have used
}

func (m *machine) String() string { return m.name }

func (m *machine) host() string {
	host, _, _ := strings.Cut(m.node.address(), ":")
	return host
}

func needMountNamespaces(t *testing.T) {
	if exec.Command("unshare", "-m", "mount", "-t", "tmpfs", "disk", t.TempDir()).Run() != nil {
		testenv.Missing(t, "mount namespaces", "run the tests as root on Linux")
	}
}

// serveOllama starts an Ollama whose models are in disk/models. wrapper is a command that starts it.
func serveOllama(p *process, disk string, wrapper ...string) {
	records := filepath.Join(p.folder, "records")
	writeFile(p.t, records, "")

	env := []string{"OLLAMA_HOST=" + p.address(), "OLLAMA_MODELS=" + filepath.Join(disk, "models"), "SCRIPTED_LOG=" + records}
	p.start("/api/version", slices.Concat(env, noInternet), append(wrapper, filepath.Join(programs, "bin", "ollama"), "serve")...)
}

// newMachine starts a machine's Ollama, and prepares its node.
func (h *home) newMachine(name string) *machine {
	m := &machine{
		name: name, disk: h.t.TempDir(), replicas: map[string]*replica{}, originals: map[string]original{},
		views: map[string]view{}, deferred: map[string]change{}, runners: map[string]*usedRunner{},
	}
	m.diskView = m.disk
	writeIdentity(h.t, filepath.Join(m.disk, "data"), h.setup.seed, name)
	if name != h.setup.noEngine {
		h.startEngine(m)
	}

	// Without a PATH, the node finds no program that talks to the real GPUs or the real power management.
	m.node = &node{process: newProcess(h.t), env: append([]string{"PATH="}, noInternet...)}

	// The links can be cut, delayed and slowed only over TCP, so these nodes have no QUIC, which would bypass them.
	h.links.forward(h.t, m.host(), "11503", "11502")
	config := filepath.Join(m.node.folder, "config.yaml")
	writeFile(h.t, config, fmt.Sprintf(`
node: {always_on: %t}
p2p: {mdns: false, relay: "off", listen: [/ip4/%[2]s/tcp/11502], announce: [/ip4/%[2]s/tcp/11503]}
models: {check_rate: 0, disk_reserve_bytes: 500000, mirror: "http://%s"}`, name == nas, m.host(), h.registry.host))

	// The node finds Ollama's models in the default folder of its user.
	if err := os.Symlink(m.disk, filepath.Join(m.node.folder, ".ollama")); err != nil {
		h.t.Fatal(err)
	}

	command := []string{
		nodeProgram(), "serve", "--config", config, "--data-dir", filepath.Join(m.disk, "data"),
		"--name", name, "--listen", m.node.address(),
	}
	if *verbose {
		command = append(command, "--log-level", "debug")
	}
	if m.engine == nil {
		m.node.command = append(command, "--engine", "none")
		return m
	}

	m.node.command = append(command, "--engine-url", m.engine.url)
	if h.setup.takeover {
		m.takePort()
	}
	if h.setup.smallDisks {
		m.node.command = append([]string{"nsenter", "-m", "-t", strconv.Itoa(m.engine.running.Process.Pid)}, m.node.command...)
	}
	return m
}

func (h *home) startEngine(m *machine) {
	m.engine = newProcess(h.t)
	for _, e := range h.setup.earlier {
		if e.machine == m.name {
			e.writeTo(h.t, filepath.Join(m.disk, "models"), h.fullName(e.name))
			m.put(e.name, e.digest())
		}
	}

	if !h.setup.smallDisks {
		serveOllama(m.engine, m.disk)
		return
	}

	// The shell's folder stays the one below the new disk, so it can copy the models from there.
	const script = `cd "$0"; mount -t tmpfs -o size=80m disk "$0"; cp -a . "$0"; cd /; exec "$@"`
	serveOllama(m.engine, m.disk, "unshare", "-m", "sh", "-ec", script, m.disk)
	m.diskView = fmt.Sprintf("/proc/%d/root%s", m.engine.running.Process.Pid, m.disk)
}

// fillDisk leaves 2 MB free on a small disk, until the returned function is called.
func (m *machine) fillDisk() (free func()) {
	t := m.node.t
	var disk syscall.Statfs_t
	if err := syscall.Statfs(m.diskView, &disk); err != nil {
		t.Fatal(err)
	}

	filler := filepath.Join(m.diskView, "filler")
	run(t, "fallocate", "-l", fmt.Sprint(int64(disk.Bavail)*int64(disk.Bsize)-2e6), filler)
	return func() { os.Remove(filler) }
}

// hasWeights reports whether the machine's Ollama has a complete blob.
func (m *machine) hasWeights(weights blob) bool {
	_, err := os.Stat(filepath.Join(m.diskView, "models", "blobs", weights.file()))
	return err == nil && weights.Size > 0
}

// filesOf returns the machine's files with any part of a blob, in Ollama's folder and in the node's.
func (m *machine) filesOf(b blob) (files []string) {
	_ = filepath.WalkDir(m.diskView, func(path string, entry fs.DirEntry, err error) error { // files come and go meanwhile
		if err == nil && !entry.IsDir() && strings.Contains(path, strings.TrimPrefix(b.Digest, "sha256:")) {
			files = append(files, strings.TrimPrefix(path, m.diskView))
		}
		return nil
	})
	return files
}

// tags returns the digests of the models that an Ollama or a node lists, by their names without the tag.
func tags(p *process) map[string]string {
	// Ollama can fail to list its models while it deletes one.
	var listed response
	if !eventually(func() bool {
		listed = call(http.MethodGet, p.url+"/api/tags", "")
		return listed.status == http.StatusOK
	}) {
		p.t.Fatalf("%s lists no models: %d %s", p.url, listed.status, listed.text)
	}

	digests := map[string]string{}
	for _, model := range gjson.Get(listed.text, "models").Array() {
		digests[strings.TrimSuffix(model.Get("name").Str, ":latest")] = model.Get("digest").Str
	}
	return digests
}

// ending is how a command has ended.
type ending struct {
	status int
	output string
	took   time.Duration
}

func (e ending) succeeded() bool { return e.status == 0 }

func (e ending) String() string {
	lines := slices.Compact(strings.FieldsFunc(e.output, func(r rune) bool { return r == '\n' }))
	return fmt.Sprintf("status %d after %.1f s: %q", e.status, e.took.Seconds(), lines[max(len(lines)-3, 0):])
}

// terminalCodes matches what draws Ollama's progress bars and spinners.
var terminalCodes = regexp.MustCompile(`(\x1b\[[0-9;?]*[a-zA-Z]|[\x{2800}-\x{28ff}] ?)+`)

// typeOllama runs the real `ollama` command against an Ollama or a node.
func typeOllama(ctx context.Context, p *process, args ...string) ending {
	return typeCommand(ctx, p, filepath.Join(programs, "bin", "ollama"), args...)
}

// typeCommand runs a program in the folder of a process. It gets Ctrl-C when the context ends, or after a minute.
func typeCommand(ctx context.Context, p *process, program string, args ...string) ending {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()

	c := exec.CommandContext(ctx, program, args...)
	c.Dir = p.folder
	c.Env = append([]string{"HOME=" + p.folder, "OLLAMA_HOST=" + p.url, "OLLAMA_NO_CLOUD=1"}, noInternet...)
	c.Cancel = func() error { return c.Process.Signal(os.Interrupt) }
	c.WaitDelay = 5 * time.Second

	began := time.Now()
	output, err := c.CombinedOutput()
	if c.ProcessState == nil && !errors.Is(err, context.Canceled) {
		p.t.Fatal(err)
	}
	return ending{c.ProcessState.ExitCode(), terminalCodes.ReplaceAllString(string(output), "\n"), time.Since(began)}
}
