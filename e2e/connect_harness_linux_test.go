package e2e

import (
	"context"
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/tidwall/gjson"
)

// The URLs of `ollamamax connect` on the laptop. Only exposedCluster.laptop may dial them.
const (
	connectURL       = "http://127.0.0.1:11434"
	secondConnectURL = "http://127.0.0.1:11435"
)

// exposedCluster is a cluster whose nodes require keys, and a laptop that is no member. Each has a network namespace, on one switch.
type exposedCluster struct {
	*home
	nodes  []*member
	laptop *http.Client // sends requests from the laptop
}

// newExposedCluster prepares the machines. The caller gives each node an engine, and then calls form.
func newExposedCluster(t *testing.T, names ...string) *exposedCluster {
	t.Helper()
	c := &exposedCluster{home: newHome(t, slices.Concat(names, []string{"laptop"})...)}
	for i, name := range names {
		c.nodes = append(c.nodes, &member{
			name: name, dataDir: filepath.Join(t.TempDir(), name), machine: c.machines[name].pid,
			api: c.addrOn(name), p2p: fmt.Sprintf("10.11.43.%d:4001", i+1),
		})
	}
	dial := func(ctx context.Context, network, addr string) (net.Conn, error) {
		return dialIn(ctx, c.machines["laptop"].pid, network, addr)
	}
	c.laptop = &http.Client{Timeout: patience, Transport: &http.Transport{DialContext: dial, MaxIdleConnsPerHost: 64}}
	t.Cleanup(c.laptop.CloseIdleConnections)
	return c
}

// addrOn returns a free address on a machine's loopback, which the test's client can reach.
func (c *exposedCluster) addrOn(machine string) string {
	addr := freeAddr(c.t)
	machines.Store(addr, c.machines[machine].pid)
	c.t.Cleanup(func() { machines.Delete(addr) })
	return addr
}

// launcher returns the words that precede a command to run it in a machine's network.
func (c *exposedCluster) launcher(machine string) []string {
	return []string{"nsenter", "-t", c.machines[machine].pid, "-n"}
}

// envArguments returns arguments for env that run a command on a machine, in an empty environment. Variables may precede the command.
func (c *exposedCluster) envArguments(machine string, command ...string) []string {
	empty := []string{"env", "-i", "HOME=" + c.machines[machine].home, "OLLAMA_NO_CLOUD=1"}
	return slices.Concat(c.launcher(machine), empty, command)
}

func (c *exposedCluster) startOn(machine string, command ...string) *program {
	return start(c.t, nil, "env", c.envArguments(machine, command...)...)
}

// serveOn serves HTTP on a machine until the test ends.
func (c *exposedCluster) serveOn(machine, addr string, handler http.Handler) {
	server, listener := &http.Server{Handler: handler}, listenIn(c.t, c.machines[machine].pid, addr)
	go func() { _ = server.Serve(listener) }()
	c.t.Cleanup(func() { server.Close() })
}

// startScriptedOllamas gives each node a real Ollama with the model m, whose tokens come from the runner.
func (c *exposedCluster) startScriptedOllamas(slots, window int, runner func(node string) http.HandlerFunc) {
	ollama := scriptedOllama(c.t, newest(c.t))
	for _, m := range c.nodes {
		tokens, addr := c.addrOn(m.name), c.addrOn(m.name)
		c.serveOn(m.name, tokens, runner(m.name))
		c.startOn(m.name, "OLLAMA_HOST="+addr, "SCRIPTED_TOKENS=http://"+tokens,
			fmt.Sprint("OLLAMA_NUM_PARALLEL=", slots), fmt.Sprint("OLLAMA_CONTEXT_LENGTH=", window), ollama, "serve")
		m.engine = "http://" + addr
	}
	for _, m := range c.nodes {
		eventually(c.t, "Ollama answers", func() bool { return responds(m.engine + "/api/version") })
		createAgentModel(c.t, m.engine)
	}
}

// form starts the nodes with these settings, and waits until they are a cluster.
func (c *exposedCluster) form(settings string) {
	config := configured(c.t, "models: {"+restartingModels+"}\n"+settings)
	for _, m := range c.nodes {
		_, port, _ := net.SplitHostPort(m.api)
		m.args = []string{"--engine-url", m.engine, "--config", config, "--listen", "0.0.0.0:" + port, "--log-level", "info"}
	}
	c.nodes[0].start(c.t)
	c.nodes[0].up(c.t)
	token := newToken(c.t, c.nodes[0])
	for _, m := range c.nodes[1:] {
		m.start(c.t, "--join", token)
	}
	c.waitForNodes()
}

// waitForNodes waits until every node sees all nodes alive with their engines ready, and the voters have settled.
func (c *exposedCluster) waitForNodes() {
	voters := len(c.nodes) - 1 + len(c.nodes)%2
	for _, m := range c.nodes {
		m.up(c.t)
		eventually(c.t, m.name+" sees the whole cluster", func() bool {
			_, text := ask(c.t, "GET", m.url+"/api/v1/cluster/status", "")
			ready := gjson.Get(text, `nodes.#(condition=="alive")#|#(engine.condition=="ready")#`).Array()
			return len(ready) == len(c.nodes) && gjson.Get(text, "voters").Int() == int64(voters)
		})
	}
}

// exposedURL returns the URL at which other machines reach a node.
func exposedURL(m *member) string {
	host, _, _ := net.SplitHostPort(m.p2p)
	_, port, _ := net.SplitHostPort(m.api)
	return "http://" + net.JoinHostPort(host, port)
}

func (c *exposedCluster) newKey(role string) string {
	m := c.nodes[0]
	key, err := c.runOn(m.name, "HOME="+homeDir(c.t), binary, "key", "create", "laptop-"+role, "--role", role, "--api", m.url)
	if err != nil {
		c.t.Fatal(err)
	}
	return strings.TrimSpace(key)
}

// runOn runs a command on a machine, and returns its standard output. An error includes its standard error.
func (c *exposedCluster) runOn(machine string, command ...string) (string, error) {
	ctx, cancel := context.WithTimeout(c.t.Context(), patience)
	defer cancel()
	cmd := exec.CommandContext(ctx, "env", c.envArguments(machine, command...)...)
	var problems strings.Builder
	cmd.Stderr = &problems
	output, err := cmd.Output()
	if err != nil {
		err = fmt.Errorf("run %v: %w: %q", command, err, &problems)
	}
	return string(output), err
}

// startConnect runs `ollamamax connect` on the laptop with only the first node's address. It must come up at the given URL.
func (c *exposedCluster) startConnect(key, url string) *program {
	p := c.startOn("laptop", binary, "connect", exposedURL(c.nodes[0]), "--token", key, "--data-dir", c.t.TempDir())
	c.waitForConnect(url)
	return p
}

func (c *exposedCluster) waitForConnect(url string) {
	eventually(c.t, "connect reaches all nodes", func() bool {
		entry, reachable := c.entryNode(url)
		return entry != nil && reachable == len(c.nodes)
	})
}

// entryNode asks connect for its entry node, which is nil if it has none, and for the number of nodes that it reaches.
func (c *exposedCluster) entryNode(url string) (entry *member, reachable int) {
	resp, err := c.laptop.Get(url + "/readyz")
	if err != nil {
		return nil, 0
	}
	defer resp.Body.Close()
	var ready struct {
		Entry string
		Nodes int
	}
	if json.NewDecoder(resp.Body).Decode(&ready) != nil {
		return nil, 0
	}
	for _, m := range c.nodes {
		if m.name == ready.Entry {
			entry = m
		}
	}
	return entry, ready.Nodes
}
