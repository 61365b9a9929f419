// Package config has the configuration of a node: its defaults, and how to load and check it.
//
// Each package owns and documents its own Config; this package only joins them into one YAML tree. An unknown setting is an error with
// line and column. ${VAR} is replaced by the environment variable. Flags win over the file. No error has a secret in it.
//
// Start reading at Parse, then Validate and Check.
package config

import (
	_ "embed" // for Example
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"time"

	"github.com/ollamamax/ollamamax/internal/access"
	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/dialect"
	"github.com/ollamamax/ollamamax/internal/engine"
	"github.com/ollamamax/ollamamax/internal/gateway"
	"github.com/ollamamax/ollamamax/internal/history"
	"github.com/ollamamax/ollamamax/internal/ledger"
	"github.com/ollamamax/ollamamax/internal/lib/telemetry"
	"github.com/ollamamax/ollamamax/internal/mesh"
	"github.com/ollamamax/ollamamax/internal/models"
	"github.com/ollamamax/ollamamax/internal/promptcache"
	"github.com/ollamamax/ollamamax/internal/schedule"
	"github.com/ollamamax/ollamamax/internal/schedule/availability"
	"github.com/ollamamax/ollamamax/internal/wake"
)

// Config is the configuration of one node.
type Config struct {
	Node    Node          `yaml:"node"`
	API     API           `yaml:"api"`
	P2P     P2P           `yaml:"p2p"`
	Cluster Cluster       `yaml:"cluster"`
	Engine  engine.Config `yaml:"engine"`
	// Engines are this node's added engines, on this machine or another one: [{name: vllm, url: "http://127.0.0.1:8000"}].
	// An entry may also have api_key, kind and slots, or command, models_dir and env, as in the engine section. The kind
	// is detected if it is omitted. The cluster sends requests to added engines, but never changes their models.
	// `fallback: true` makes an entry a fallback provider, which may have daily_tokens, max_wait and timeout.
	// `ollamamax engine add` adds one without editing this file.
	Engines     []engine.Other     `yaml:"engines" reload:"live"`
	Gateway     Gateway            `yaml:"gateway"`
	Schedule    Schedule           `yaml:"schedule" reload:"live"`
	PromptCache promptcache.Config `yaml:"prompt_cache"`
	Sleep       wake.Config        `yaml:"sleep" reload:"live"`
	Models      models.Config      `yaml:"models"`
	Access      Access             `yaml:"access"`
	Fault       Fault              `yaml:"fault" reload:"live"`
	History     history.Config     `yaml:"history"`
	Telemetry   telemetry.Config   `yaml:"telemetry"`

	// Sources says where each setting comes from.
	Sources Sources `yaml:"-"`
	// Ignored says why a value of the cluster is not in effect, by the setting's name.
	Ignored map[string]string `yaml:"-"`
	// Warnings are about parts of the file that have no effect, or not the one that they seem to have. They never keep a node from
	// starting.
	Warnings []string `yaml:"-"`
}

// Node has the node's name and folders.
type Node struct {
	// Name is the node's display name. Default: the machine's host name.
	Name string `yaml:"name"`
	// DataDir is the folder for all data that must survive a restart. Default: ~/.ollamamax.
	DataDir string `yaml:"data_dir"`
	// Labels describe the node, such as {zone: cellar}, and can be used to place models. Default none.
	Labels map[string]string `yaml:"labels" reload:"live"`
	// AlwaysOn is true for a machine that stays on, and false for one that comes and goes, such as a PC that is off at night.
	// Default auto: a battery, sleep.wake or repeated absences mean false. If another node has true, a new node also counts as
	// false until it has run for two weeks.
	AlwaysOn string `yaml:"always_on" reload:"live"`
	// StopDelay is how long a node that is told to stop goes on serving while /readyz fails, so that a load balancer can take it out.
	// At most 5m. Default 0s.
	StopDelay time.Duration `yaml:"stop_delay" reload:"live"`
	// StopGrace is how long a stopping node then waits for running responses, from 1s to 1h. Default 2m.
	StopGrace time.Duration `yaml:"stop_grace" reload:"live"`
	// RunDir is the folder where a service leaves its address and a secret for the user who installed it. It is "" if a user runs the node.
	RunDir string `yaml:"-"`
	// PerUser says that the service is installed for one user of Windows.
	PerUser bool `yaml:"-"`
}

// DefaultStopGrace is the default of Node.StopGrace.
const DefaultStopGrace = 2 * time.Minute

// StopTime returns the longest that the node takes to stop. After its responses, it needs up to 30 s to save the KV cache,
// hand over its vote and stop its engine.
func (n Node) StopTime() time.Duration { return n.StopDelay + n.StopGrace + 30*time.Second }

// API is the listener for clients and operators.
type API struct {
	// Listen is the address of the API and the web UI, as HOST:PORT. ":11435" exposes the node on the network.
	// Default 127.0.0.1:11435.
	Listen string `yaml:"listen"`
	// TakePort makes the node also serve port 11434, without API keys, in place of an Ollama that you have moved to port 11433.
	// true serves only this machine, and an address such as 0.0.0.0 exposes the port on the network. Default false.
	// If Ollama is a systemd service, use `ollamamax install --take-port` instead, which also moves it.
	TakePort string `yaml:"take_port"`
	// SharedAddress says that clients reach this node through an address that it shares with other nodes, such as a load balancer's.
	// Their `ollama pull`, `create`, `cp` and `rm` at api.listen then change the cluster's models, and not this machine's. Replicas may also
	// take more than a quarter of this node's disk. Default false.
	SharedAddress bool `yaml:"shared_address"`
	// TLS turns on HTTPS. Default: plain HTTP.
	TLS access.TLS `yaml:"tls"`
	// CORS controls which web origins may call the API from a browser.
	CORS access.Config `yaml:"cors" reload:"live"`
	// MaxConnections is the maximum number of open client connections. Default 16384.
	MaxConnections int `yaml:"max_connections"`
	// OllamaListen is the address that a service has taken over from Ollama, or "".
	OllamaListen string `yaml:"-"`
	// OllamaSocket is the Unix socket on which a proxy passes on the requests to that address. With "", the node listens there itself.
	OllamaSocket string `yaml:"-"`
	// OllamaOrigins are the web origins that Ollama allows at that address.
	OllamaOrigins []string `yaml:"-"`
}

// P2P is the listener for other nodes.
type P2P struct {
	mesh.Config    `yaml:",inline"`
	mesh.Discovery `yaml:",inline"`
}

// Cluster says which cluster the node belongs to.
type Cluster struct {
	// Join is the join token of the cluster to join. The node must not belong to another cluster.
	Join string `yaml:"join"`
	// Secret lets nodes form a cluster without join tokens, for example as Kubernetes pods. A node that has no cluster yet
	// contacts the nodes in p2p.dns, and joins those with the same secret. It replaces a member with the same name that
	// has been unreachable for 30 s, so give each node a unique name. Use at least 32 random characters, preferably as
	// "${NAME}". Anyone who knows the secret can join the cluster. Default none.
	Secret string `yaml:"secret"`
	// Founders are the names of the nodes that bootstrap a cluster with a secret. The first one creates the cluster once
	// all the others have confirmed that they have none. Until then, all nodes wait. Default none: the node only joins.
	Founders []string `yaml:"founders"`
	// Voters is the maximum number of nodes that vote on configuration changes. An even number is rounded down to an odd
	// one. Default 5.
	Voters int `yaml:"voters"`
}

// Gateway has the settings for clients' requests.
type Gateway struct {
	gateway.Config `yaml:",inline"`
	// Queue limits the requests that are waiting for a free slot.
	Queue schedule.Queue `yaml:"queue" reload:"live"`
}

// Schedule says which node serves a request.
type Schedule struct {
	schedule.Config `yaml:",inline"`
	// Think has a default for thinking for each alias: false, true, low, medium or high. A client's own value wins, and a model
	// that cannot think gets none.
	Think map[string]dialect.Think `yaml:"think"`
	// Availability controls when the cluster may use this node's engine.
	Availability availability.Config `yaml:"availability"`
}

// The values of access.mode.
const (
	AccessAuto     = "auto"
	AccessRequired = "required"
	AccessOpen     = "open"
	AccessTrusted  = "trusted"
)

// Access says who needs a key.
type Access struct {
	// Mode controls who needs an API key.
	// auto (the default): everyone. But if the API listens only on loopback, programs on this machine need a key only for
	// admin actions.
	// required: everyone, always.
	// open: anyone can use, pull and delete models without a key.
	// trusted: like auto, but any program that can reach the API is an operator without a key, and an admin if it connects
	// from this machine, even through a proxy. Web pages get no extra rights.
	Mode string `yaml:"mode"`
	// Limits are rate limits and quotas that apply to everyone. For the limits of one API key, see
	// `ollamamax key create --help`.
	Limits ledger.Config `yaml:"limits" reload:"live"`
}

// The values of fault.healing.
const (
	HealingAct     = "act"
	HealingPropose = "propose"
	HealingOff     = "off"
)

// Fault says what happens when something is wrong with a machine or an engine.
type Fault struct {
	// Healing controls self-healing while this node is the leader: act (the default), propose (each repair must be
	// approved with `ollamamax plans approve`), or off. With off, the other nodes also make no repairs on this node.
	// Failover always stays on.
	Healing string `yaml:"healing"`
	// Webhook is a URL that receives a JSON POST when a fault begins and when it ends. Default none.
	Webhook string `yaml:"webhook"`
}

// Default returns the defaults. They contain the machine's host name and the user's home directory.
func Default() Config {
	c := Config{
		Sources:     Sources{},
		API:         API{Listen: "127.0.0.1:11435", MaxConnections: 16384},
		P2P:         P2P{Config: mesh.DefaultConfig(), Discovery: mesh.Discovery{Rendezvous: true}},
		Cluster:     Cluster{Voters: 5},
		Gateway:     Gateway{Config: gateway.Default(), Queue: schedule.DefaultQueue()},
		Schedule:    Schedule{Config: schedule.Default()},
		PromptCache: promptcache.Default(),
		History:     history.Default(),
		Sleep:       wake.Default(),
		Models:      models.Default(),
		Access:      Access{Mode: AccessAuto},
		Node:        Node{AlwaysOn: "auto", StopGrace: DefaultStopGrace},
		Fault:       Fault{Healing: HealingAct},
		Telemetry:   telemetry.Default(),
	}

	if name, err := os.Hostname(); err == nil {
		c.Node.Name = cluster.CleanName(name)
	}
	if home, err := os.UserHomeDir(); err == nil {
		c.Node.DataDir = filepath.Join(home, ".ollamamax")
	}
	return c
}

// ExplicitName returns node.name if a file or a flag sets it, and "" if the node is named after its host.
func (c Config) ExplicitName() string {
	if c.Sources["node.name"] == "" {
		return ""
	}
	return c.Node.Name
}

// LoopbackOnly reports whether only this machine can reach the API.
func (c Config) LoopbackOnly() bool {
	host, _, err := net.SplitHostPort(c.API.Listen)
	if err != nil {
		return false
	}

	if host == "localhost" {
		return true
	}
	addr, err := netip.ParseAddr(host)
	return err == nil && addr.IsLoopback()
}

// Example is a configuration file that explains every setting, with its default.
//
//go:embed example.yaml
var Example string
