package clustertest

import (
	"cmp"
	"fmt"
	"net/http"
	"path/filepath"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/config"
	"github.com/ollamamax/ollamamax/internal/engine/enginetest"
	"github.com/ollamamax/ollamamax/internal/machine"
	"github.com/ollamamax/ollamamax/internal/machine/machinetest"
)

// engineAddr is where each node's fake engine listens, on the node's own host.
const engineAddr = "127.0.0.1:11434"

// Setup describes a new node. Options change it.
type Setup struct {
	// Index is the node's position in Cluster.Nodes, and Dir is a directory for its machine's files. Options only read them.
	Index int
	Dir   string

	// Config has the default settings, with the name "a", "b", and so on, and a data directory in Dir.
	Config config.Config
	// Engine describes the fake engine. By default it has two slots and the model "m", and reaches registries from the node's host.
	Engine enginetest.Config
	// WrapEngine puts a handler in front of the fake engine.
	WrapEngine func(http.Handler) http.Handler
	// Machine is the hardware. By default it runs Linux with 64 GiB, 500 GiB of free disk space and no accelerator.
	Machine machine.System
	// Version is the version that the node reports.
	Version string
	// Alone makes the node create a cluster of its own. Otherwise it joins the running nodes, unless Config has a token or a secret.
	Alone bool

	engine *enginetest.Server // made after the Options have run
}

// Option changes the Setup of a new node.
type Option func(*Setup)

// New adds a host with a running engine. Its node waits for Start.
func (c *Cluster) New(options ...Option) *Node {
	c.t.Helper()
	s := c.defaultSetup(len(c.Nodes()))
	for _, option := range options {
		option(&s)
	}
	s.describeEngine()

	n := &Node{Name: s.Config.Node.Name, Config: s.Config, Machine: s.Machine, Version: s.Version, c: c, joins: !s.Alone}
	n.Host = c.Net.AddHost(n.Name)

	if s.Engine.Transport == nil {
		s.Engine.Transport = c.HTTPFrom(n.Host).Transport
	}
	n.Engine = enginetest.New(s.Engine)
	s.engine = n.Engine
	if gpu := s.Engine.GPU; gpu != nil && gpu.Timed {
		n.commands = n.Engine.Commands
	}
	n.engineHandler = n.Engine
	if s.WrapEngine != nil {
		n.engineHandler = s.WrapEngine(n.Engine)
	}
	n.StartEngine()

	c.mu.Lock()
	defer c.mu.Unlock()
	c.nodes = append(c.nodes, n)
	return n
}

func (c *Cluster) defaultSetup(index int) Setup {
	// The names run from a to z, then from a1 to z1, and so on.
	const letters = 26
	name := string(rune('a' + index%letters))
	if index >= letters {
		name += fmt.Sprint(index / letters)
	}
	dir := filepath.Join(c.dir, name)

	cfg := config.Default()
	cfg.Node.Name = name
	cfg.Node.DataDir = filepath.Join(dir, "data")
	// A RunDir keeps the node's local secret out of the user's home directory.
	cfg.Node.RunDir = filepath.Join(dir, "run")
	cfg.Engine.URL = "http://" + engineAddr
	cfg.P2P.MDNS = false

	return Setup{
		Index:   index,
		Dir:     dir,
		Config:  cfg,
		Version: "test",
		Machine: machinetest.New(name, "linux", "amd64", 64).Disk(500).System(),
		Engine:  enginetest.Config{Models: []enginetest.Model{{Name: "m"}}, Slots: 2},
	}
}

// describeEngine makes the node's settings fit its fake engine, where no Option has changed them.
func (s *Setup) describeEngine() {
	settings := &s.Config.Engine
	if settings.Kind != "" && settings.Kind != cluster.Ollama {
		return
	}

	switch s.Engine.Kind {
	case enginetest.KindLlamaServer:
		settings.Kind = cluster.LlamaServer
	case enginetest.KindOpenAI, enginetest.KindHosted:
		settings.Kind = cluster.OpenAI
	default:
		// Without this setting, the node would look into the folder of the user's real Ollama.
		settings.ModelsDir = cmp.Or(settings.ModelsDir, s.Engine.Folder, filepath.Join(s.Dir, "no-models"))
	}
}

// StartEngine starts the node's fake engine, unless it runs.
func (n *Node) StartEngine() {
	n.c.t.Helper()
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.stopEngine == nil {
		n.stopEngine = n.c.Serve(n.Host, engineAddr, n.engineHandler)
	}
}

// StopEngine kills the node's fake engine. It keeps its models and its statistics.
func (n *Node) StopEngine() {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.stopEngine != nil {
		n.c.Logf("stop the engine of %s", n.Name)
		n.stopEngine()
		n.stopEngine = nil
	}
}
