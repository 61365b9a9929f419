package clustertest

import (
	"crypto/tls"
	"errors"
	"net"
	"net/http"
	"net/url"
	"os"
	"sync"
	"time"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/config"
	"github.com/ollamamax/ollamamax/internal/engine/enginetest"
	"github.com/ollamamax/ollamamax/internal/engine/runner"
	"github.com/ollamamax/ollamamax/internal/machine"
	"github.com/ollamamax/ollamamax/internal/netx/memnet"
	"github.com/ollamamax/ollamamax/internal/node"
)

// apiTimeout limits each call of an api.Client.
const apiTimeout = 2 * time.Minute

// Node is a simulated host that runs a fake engine and an OllamaMax node. It keeps its address and its data directory across restarts.
type Node struct {
	Name   string
	Host   *memnet.Host
	Engine *enginetest.Server
	Wall   WallClock

	// These are read at each start, so a test may change them before a Restart.
	Config    config.Config
	Machine   machine.System
	Version   string
	BeforeRun func(*node.Node) // called between node.Open and Run, if set
	// StateFormat, if set, is the format that the node reports to the members, as if it ran another release.
	StateFormat int
	// OnWakePacket, if set, gives the host a network card for Wake-on-LAN. It gets each packet, even across a partition.
	OnWakePacket func(from *Node)

	c             *Cluster
	engineHandler http.Handler
	commands      func() runner.Commands // nil unless the GPU is Timed
	endStandby    func()                 // nil unless it is in Standby

	mu          sync.Mutex
	joins       bool       // it needs a token from the running nodes
	process     *process   // the last one that was started
	node        *node.Node // the last one that has started successfully
	url, secret string
	stopEngine  func() // nil while the engine is stopped
	off         bool   // the host is powered off
}

// Start starts the node, and waits until its API answers. After PowerOff it first turns on the host and its engine.
func (n *Node) Start() {
	n.c.t.Helper()
	if err := n.TryStart(); err != nil {
		n.c.t.Fatalf("start %s: %v", n.Name, err)
	}
}

// TryStart is Start for a node that may fail to start. Stop or Kill from another goroutine interrupt it.
func (n *Node) TryStart() error {
	if last := n.lastProcess(); last != nil {
		if last.ctx.Err() == nil {
			return errors.New("it is already running")
		}
		<-last.done
	}

	n.c.Logf("start %s", n.Name)
	n.powerOn()
	cfg, err := n.configWithToken()
	if err != nil {
		return err
	}
	if cfg.Node.RunDir != "" {
		if err := os.MkdirAll(cfg.Node.RunDir, 0o700); err != nil {
			return err
		}
	}

	p := n.newProcess(cfg)
	n.mu.Lock()
	n.process = p
	n.mu.Unlock()
	opened, err := p.start()
	if err != nil {
		return err
	}

	n.mu.Lock()
	defer n.mu.Unlock()
	n.node = opened
	n.joins = false
	n.url = p.announcedURL()
	n.secret = p.announcedSecret()
	return nil
}

// Stop stops the node as SIGTERM does, and waits until it has ended. After Kill, or a second time, it only waits.
func (n *Node) Stop() {
	n.c.Logf("stop %s", n.Name)
	n.stop(false)
}

// Restart stops the node if it runs, and starts it.
func (n *Node) Restart() {
	n.c.t.Helper()
	n.Stop()
	n.Start()
}

// Kill ends the node as SIGKILL does: its connections are reset, and it writes nothing more. The engine lives on.
// A test that then wants to read or change the data directory calls Stop first.
func (n *Node) Kill() {
	n.c.Logf("kill %s", n.Name)
	if p := n.lastProcess(); p != nil {
		p.kill(p.sockets.Kill)
	}
}

// PowerOff ends the node and its engine like Kill, but other hosts notice only silence. Written files survive, synced or not.
func (n *Node) PowerOff() {
	n.c.Logf("power off %s", n.Name)
	if p := n.lastProcess(); p != nil {
		p.kill(n.Host.PowerOff)
	}
	n.Host.PowerOff()
	n.StopEngine()

	n.mu.Lock()
	defer n.mu.Unlock()
	n.off = true
}

// Isolate cuts the host off from all others, until Rejoin or Cluster.Heal. Bytes are held, and dials time out.
func (n *Node) Isolate() {
	n.c.Logf("isolate %s", n.Name)
	n.Host.Isolate()
}

// Rejoin undoes Isolate.
func (n *Node) Rejoin() {
	n.c.Logf("rejoin %s", n.Name)
	n.Host.Rejoin()
}

// Reset resets all connections between this host and others.
func (n *Node) Reset() {
	n.c.Logf("reset the connections of %s", n.Name)
	n.Host.Reset()
}

// Running reports whether the node has started, and has not been told to end.
func (n *Node) Running() bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	lastStartSucceeded := n.node != nil && n.node == n.process.node.Load()
	return lastStartSucceeded && n.process.ctx.Err() == nil
}

// Process returns the node of the last successful start, or nil.
func (n *Node) Process() *node.Node {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.node
}

// Computer returns the node's host, for a test that calls package node itself.
func (n *Node) Computer() node.Host {
	return node.Host{Network: n.Host, Machine: n.Machine, SendWake: n.sendWake}
}

// View returns the cluster as the node sees it, or last saw it.
func (n *Node) View() *cluster.View { return n.Process().View() }

// State returns what the cluster has agreed on, as far as the node knows.
func (n *Node) State() *cluster.State { return n.Process().State() }

// ID returns the node's id. It has one from its first start on.
func (n *Node) ID() cluster.NodeID { return n.View().Self }

// URL returns the address of the node's API for a client on its own host, such as http://127.0.0.1:11435.
func (n *Node) URL() string {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.url
}

// URLFromOutside returns the address of the node's API for other hosts. Config.API.Listen must let them in.
func (n *Node) URLFromOutside() string {
	u, err := url.Parse(n.URL())
	if err != nil {
		n.c.t.Fatal(err)
	}
	u.Host = net.JoinHostPort(n.Host.IP().String(), u.Port())
	return u.String()
}

// Secret returns the token that gives commands on the node's host an administrator's rights. It is new at each start.
func (n *Node) Secret() string {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.secret
}

// HTTP returns a client on the node's own host, which reaches the node even during a partition.
func (n *Node) HTTP() *http.Client { return n.c.HTTPFrom(n.Host) }

// API returns an administrator's client on the node's own host. It is valid until the node restarts.
func (n *Node) API() *api.Client { return n.apiClient(n.Host, n.URL(), n.Secret()) }

// APIFrom returns a client on another host. The token may be empty.
func (n *Node) APIFrom(host *memnet.Host, token string) *api.Client {
	return n.apiClient(host, n.URLFromOutside(), token)
}

func (n *Node) apiClient(host *memnet.Host, base, token string) *api.Client {
	client, err := api.NewClientOn(host, base, token, apiTimeout)
	if err != nil {
		n.c.t.Fatal(err)
	}
	return client
}

// HTTPFrom returns a client on a host. It keeps no idle connections, and accepts any certificate.
func (c *Cluster) HTTPFrom(host *memnet.Host) *http.Client {
	return &http.Client{Transport: &http.Transport{
		DialContext:       host.Dial,
		DisableKeepAlives: true,
		TLSClientConfig:   &tls.Config{InsecureSkipVerify: true},
	}}
}

func (n *Node) lastProcess() *process {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.process
}

func (n *Node) stop(hurry bool) {
	if p := n.lastProcess(); p != nil {
		p.stop(hurry)
	}
}

func (n *Node) powerOn() {
	n.mu.Lock()
	wasOff := n.off
	n.off = false
	n.mu.Unlock()

	if wasOff {
		n.Host.PowerOn()
		n.StartEngine()
	}
}

// configWithToken returns the node's settings. At its first start they get a join token, unless it is the first node to run.
func (n *Node) configWithToken() (cfg config.Config, err error) {
	n.mu.Lock()
	joins := n.joins
	n.mu.Unlock()

	cfg = n.Config
	if !joins || cfg.Cluster.Join != "" || cfg.Cluster.Secret != "" {
		return cfg, nil
	}

	for _, other := range n.c.Nodes() {
		if other.Process() != nil {
			cfg.Cluster.Join, err = n.c.newToken()
			break
		}
	}
	return cfg, err
}
