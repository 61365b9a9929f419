// Package config has the configuration of a node: its defaults, and how to load and check it.
//
// Each package owns and documents its own Config; this package only joins them into one YAML tree. An unknown setting is an error with line and
// column. ${VAR} is replaced by the environment variable. Flags win over the file.
package config

import (
	"bytes"
	_ "embed" // for Example
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"net/netip"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/goccy/go-yaml"

	"github.com/ollamamax/ollamamax/internal/access"
	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/engine"
	"github.com/ollamamax/ollamamax/internal/gateway"
	"github.com/ollamamax/ollamamax/internal/ledger"
	"github.com/ollamamax/ollamamax/internal/mesh"
	"github.com/ollamamax/ollamamax/internal/models"
	"github.com/ollamamax/ollamamax/internal/schedule"
	"github.com/ollamamax/ollamamax/internal/schedule/availability"
	"github.com/ollamamax/ollamamax/internal/telemetry"
	"github.com/ollamamax/ollamamax/internal/wake"
)

// Config is the configuration of one node.
type Config struct {
	Node      Node             `yaml:"node"`
	API       API              `yaml:"api"`
	P2P       P2P              `yaml:"p2p"`
	Cluster   Cluster          `yaml:"cluster"`
	Engine    engine.Config    `yaml:"engine"`
	Gateway   Gateway          `yaml:"gateway"`
	Schedule  Schedule         `yaml:"schedule"`
	Sleep     wake.Config      `yaml:"sleep"`
	Models    models.Config    `yaml:"models"`
	Access    Access           `yaml:"access"`
	Fault     Fault            `yaml:"fault"`
	Telemetry telemetry.Config `yaml:"telemetry"`

	// Sources says where each setting comes from.
	Sources Sources `yaml:"-"`
}

// Node has the node's name and folders.
type Node struct {
	// Name is the node's name for people. Default: the machine's host name.
	Name string `yaml:"name"`
	// DataDir is the folder for everything that must survive a restart. Default: ~/.ollamamax.
	DataDir string `yaml:"data_dir"`
	// Labels describe the node for operators, such as {zone: cellar}. Default none.
	Labels map[string]string `yaml:"labels"`
	// RunDir is the folder where a service leaves its address and a secret for the person who installed it. It is "" if a person runs the node.
	RunDir string `yaml:"-"`
}

// API is the listener for clients and operators.
type API struct {
	// Listen is the address of the API, as HOST:PORT. ":11435" lets the network in. Default 127.0.0.1:11435.
	Listen string `yaml:"listen"`
	// TLS turns on HTTPS. Default: plain HTTP.
	TLS access.TLS `yaml:"tls"`
	// CORS says which web pages may use the API.
	CORS access.Config `yaml:"cors"`
	// MaxConnections is the most open connections at the same time. Default 16384.
	MaxConnections int `yaml:"max_connections"`
}

// P2P is the listener for other nodes.
type P2P struct {
	mesh.Config    `yaml:",inline"`
	mesh.Discovery `yaml:",inline"`
}

// Cluster says which cluster the node belongs to.
type Cluster struct {
	// Join is the token of a cluster to join. The node must not have a cluster yet.
	Join string `yaml:"join"`
	// Voters is the most nodes that vote on changes to the cluster. An even number means the odd number below it. Default 5.
	Voters int `yaml:"voters"`
}

// Gateway has the settings for clients' requests.
type Gateway struct {
	gateway.Config `yaml:",inline"`
	// Queue limits the requests that wait for an engine.
	Queue schedule.Queue `yaml:"queue"`
}

// Schedule says which node serves a request.
type Schedule struct {
	schedule.Config `yaml:",inline"`
	// Availability says when the cluster may use this node's engine.
	Availability availability.Config `yaml:"availability"`
}

// The values of access.mode.
const (
	AccessAuto     = "auto"
	AccessRequired = "required"
	AccessOpen     = "open"
)

// Access says who needs a key.
type Access struct {
	// Mode says what needs a key. required: everything. open: only reading and changing the cluster; everybody can use, pull and delete models.
	// auto (the default): everything; if the API listens on loopback only, just changes to the cluster.
	Mode string `yaml:"mode"`
	// Limits apply to everybody. For the limits of one key, see `ollamamax key create --help`.
	Limits ledger.Config `yaml:"limits"`
}

// The values of fault.healing.
const (
	HealingAct     = "act"
	HealingPropose = "propose"
	HealingOff     = "off"
)

// Fault says what happens when something is wrong with a machine or an engine.
type Fault struct {
	// Healing says what the cluster does about faults, if this node leads: act (the default), propose (a person approves each remedy with
	// `ollamamax plans approve`), or off. With off, this machine is also left alone by the others. Answers always go on elsewhere.
	Healing string `yaml:"healing"`
	// Webhook is a URL that gets a POST with JSON when something is wrong, and when it is over. Default none.
	Webhook string `yaml:"webhook"`
}

// Default returns the defaults. They contain the machine's host name and the user's home directory.
func Default() Config {
	c := Config{
		Sources:   Sources{},
		API:       API{Listen: "127.0.0.1:11435", MaxConnections: 16384},
		P2P:       P2P{Config: mesh.DefaultConfig(), Discovery: mesh.Discovery{Rendezvous: true}},
		Cluster:   Cluster{Voters: 5},
		Gateway:   Gateway{Config: gateway.Default(), Queue: schedule.DefaultQueue()},
		Schedule:  Schedule{Config: schedule.Default()},
		Sleep:     wake.Default(),
		Models:    models.Default(),
		Access:    Access{Mode: AccessAuto},
		Fault:     Fault{Healing: HealingAct},
		Telemetry: telemetry.Default(),
	}
	if name, err := os.Hostname(); err == nil {
		c.Node.Name = cluster.CleanName(name)
	}
	if home, err := os.UserHomeDir(); err == nil {
		c.Node.DataDir = filepath.Join(home, ".ollamamax")
	}
	return c
}

// Load reads a configuration file. Settings that it lacks keep their defaults. An empty path returns the defaults.
func Load(path string) (Config, error) {
	if path == "" {
		return Default(), nil
	}
	data, err := Read(path)
	if err != nil {
		return Default(), err
	}
	return Parse(path, data)
}

const maxFile = 1 << 20 // bytes

// Read returns the text of a configuration file.
func Read(path string) ([]byte, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, fmt.Errorf("read configuration: %w", err)
	}
	defer f.Close()
	data, err := io.ReadAll(io.LimitReader(f, maxFile+1))
	if err != nil {
		return nil, fmt.Errorf("read configuration: %w", err)
	}
	if len(data) > maxFile {
		return nil, fmt.Errorf("read configuration: %s is larger than %d bytes: is it the right file?", path, maxFile)
	}
	return data, nil
}

// Parse parses the text of a configuration file. Settings that it lacks keep their defaults. Errors name the path.
func Parse(path string, data []byte) (Config, error) {
	c := Default()
	expanded, err := expand(data)
	if err != nil {
		return c, fmt.Errorf("read configuration %s: %w", path, err)
	}
	found := findSettings(path, expanded)
	err = yaml.NewDecoder(bytes.NewReader(expanded), yaml.Strict(), yaml.CustomUnmarshaler(readDuration)).Decode(&c)
	if errors.Is(err, io.EOF) { // an empty file sets nothing
		return Default(), nil
	}
	if err != nil && found.mistakes != nil {
		return c, found.all()
	}
	if err != nil {
		return c, fmt.Errorf("read configuration %s: %s", path, yaml.FormatError(err, false, true))
	}
	if rest, is := strings.CutPrefix(c.Node.DataDir, "~/"); is {
		if home, err := os.UserHomeDir(); err == nil {
			c.Node.DataDir = filepath.Join(home, rest)
		}
	}
	c.Sources = found.sources
	return c, nil
}

// readDuration parses a duration, which may be in days. A number without a unit means nanoseconds.
func readDuration(d *time.Duration, data []byte) (err error) {
	text := strings.Trim(strings.TrimSpace(string(data)), `"'`)
	if n, bare := strconv.ParseInt(text, 10, 64); bare == nil {
		*d = time.Duration(n)
		return nil
	}
	*d, err = cluster.ParseDuration(text)
	return err
}

// variable matches a variable, or a comment line, in which expand replaces nothing.
var variable = regexp.MustCompile(`(?m)^\s*#.*$|\$\{[A-Za-z_][A-Za-z0-9_]*\}`)

// expand replaces every ${VAR}. A variable that is not set is an error, because an empty secret could let everybody in.
func expand(data []byte) ([]byte, error) {
	var missing []string
	expanded := variable.ReplaceAllFunc(data, func(m []byte) []byte {
		if m[0] != '$' {
			return m
		}
		name := string(m[2 : len(m)-1])
		value, ok := os.LookupEnv(name)
		if !ok {
			missing = append(missing, name)
		}
		return []byte(value)
	})
	if missing != nil {
		return nil, fmt.Errorf("environment variable %s is not set", strings.Join(missing, ", "))
	}
	return expanded, nil
}

// Validate returns everything that is wrong with the configuration, in words for an operator. An error begins with the setting's place in the file,
// if the file has the setting.
func (c Config) Validate() error {
	var all []error
	add := func(wrong bool, format string, args ...any) {
		if wrong {
			all = append(all, fmt.Errorf(format, args...))
		}
	}
	clean := cluster.CleanName(c.Node.Name)
	add(c.Node.Name != clean, "node.name is %q: give 1 to %d letters, digits, dots, dashes and underscores, such as %s, with --name", c.Node.Name, cluster.MaxName, clean)
	add(c.Node.DataDir == "", "node.data_dir is empty: name a folder with --data-dir")
	host, port, err := net.SplitHostPort(c.API.Listen)
	add(err != nil, "api.listen is %q: write HOST:PORT, such as 127.0.0.1:11435", c.API.Listen)
	add(c.API.MaxConnections < 1, "api.max_connections is %d: give at least 1", c.API.MaxConnections)
	add(!slices.Contains([]string{AccessAuto, AccessRequired, AccessOpen}, c.Access.Mode), "access.mode is %q: use auto, required or open", c.Access.Mode)
	add(!slices.Contains([]string{HealingAct, HealingPropose, HealingOff}, c.Fault.Healing), "fault.healing is %q: use act, propose or off", c.Fault.Healing)
	if hook, err := url.Parse(c.Fault.Webhook); c.Fault.Webhook != "" {
		add(err != nil || hook.Scheme != "http" && hook.Scheme != "https" || hook.Host == "", "fault.webhook is no URL that begins with http:// or https://")
	}
	add(c.Cluster.Voters < 1 || c.Cluster.Voters > 15, "cluster.voters is %d: give 1 to 15, best 3 or 5", c.Cluster.Voters)
	for _, addr := range c.P2P.Listen {
		parts := strings.Split(addr, "/")
		add(len(parts) == 5 && parts[3] == "tcp" && parts[4] == port && port != "0" && overlap(host, parts[2]), "p2p.listen and api.listen both have port %s: choose different ports", port)
	}
	for _, err := range []error{c.API.TLS.Validate(), c.P2P.Config.Validate(), c.P2P.Discovery.Validate(), c.Engine.Validate(), c.Gateway.Validate(), c.Gateway.Queue.Validate(),
		c.Schedule.Validate(), c.Access.Limits.Validate(), c.Schedule.Availability.Validate(), c.Sleep.Validate(), c.Models.Validate(), c.Telemetry.Validate()} {
		if several, is := err.(interface{ Unwrap() []error }); is {
			all = append(all, several.Unwrap()...)
		} else if err != nil {
			all = append(all, err)
		}
	}
	for i, err := range all {
		path, _, _ := strings.Cut(err.Error(), " ") // each message begins with the path of the setting
		if from := c.Sources.of(strings.TrimSuffix(path, ":")); from != "" {
			all[i] = fmt.Errorf("%s: %w", from, err)
		}
	}
	return errors.Join(all...)
}

// Masked returns the configuration without its secrets.
func (c Config) Masked() Config {
	const secret = "(secret)"
	if c.Cluster.Join != "" {
		c.Cluster.Join = secret
	}
	if c.Fault.Webhook != "" { // whoever knows a chat program's address can write there
		c.Fault.Webhook = secret
	}
	c.Engine.Env = maps.Clone(c.Engine.Env)
	for name := range c.Engine.Env {
		c.Engine.Env[name] = secret
	}
	c.Telemetry.Traces.Headers = maps.Clone(c.Telemetry.Traces.Headers)
	for name := range c.Telemetry.Traces.Headers {
		c.Telemetry.Traces.Headers[name] = secret
	}
	return c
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

// overlap reports whether two listeners with the same port and these addresses would conflict.
func overlap(a, b string) bool {
	x, y := net.ParseIP(a), net.ParseIP(b)
	return x == nil || y == nil || x.IsUnspecified() || y.IsUnspecified() || x.Equal(y)
}
