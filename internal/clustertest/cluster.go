// Package clustertest runs whole nodes in a synctest bubble, on a network in memory.
//
// The nodes are those of package node, with real libp2p, TLS, Raft, gateways and data directories. Only the network (memnet),
// the clock, the hardware and the engines (enginetest) are simulated. So a test may wait for an hour, and never depends on the
// load of the machine. The order of goroutines still differs from run to run.
//
//	clustertest.Run(t, func(t *testing.T, c *clustertest.Cluster) {
//		c.Start(3)
//		old := c.Leader()
//		old.Kill()
//		c.Await("a new leader", func() bool { return c.Leader() != old })
//		old.Restart()
//		c.AwaitSettled()
//	})
//
// All methods may be called from any goroutine of the bubble, but those that can fail the test must be called from the test's goroutine.
// A test that fails prints the end of the nodes' log. OLLAMAMAX_TEST_LOG=info or debug prints all of it as it is written.
//
// Signals, real engines, UDP and NAT need real processes: see e2e.
//
// Start reading at Run, then Cluster.Start and Node.
package clustertest

import (
	"context"
	"errors"
	"net/http"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/testenv"
	"github.com/ollamamax/ollamamax/internal/netx/memnet"
)

// LAN is the link between all hosts, unless a test sets another.
var LAN = memnet.Link{Latency: 200 * time.Microsecond, Bandwidth: 1e9 / 8}

// shutdownWait is how long a test waits after its nodes have stopped. It outlasts all timeouts that their goroutines may still wait for.
const shutdownWait = 5 * time.Minute

// Cluster is the nodes of one test and their network. They form one cluster, unless a Setup says otherwise.
type Cluster struct {
	Net *memnet.Network

	t        *testing.T
	ctx      context.Context // never ends: the nodes outlive the test's own cleanups
	dir      string
	log      *log
	registry func() *Registry

	mu      sync.Mutex
	nodes   []*Node
	servers []func() // kills the servers that Serve has started
}

// Run calls f in a bubble, with a Cluster that has no nodes yet. Then it stops everything, and fails if a goroutine remains.
// Call t.Run and t.Parallel before Run: a bubble allows neither. The test counts as a long one: see testenv.Tier.
func Run(t *testing.T, f func(t *testing.T, c *Cluster)) {
	t.Helper()
	testenv.Tier(t, "long")
	RunShort(t, f)
}

// RunShort is Run for the few tests that `make test` runs too.
func RunShort(t *testing.T, f func(t *testing.T, c *Cluster)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		c := &Cluster{Net: memnet.New(), t: t, ctx: context.WithoutCancel(t.Context()), dir: t.TempDir(), log: newLog()}
		c.Net.SetDefaultLink(LAN)
		c.registry = sync.OnceValue(c.startRegistry)
		t.Cleanup(c.close)
		f(t, c)
	})
}

// Start adds nodes, and waits until the cluster has settled.
func (c *Cluster) Start(size int, options ...Option) []*Node {
	c.t.Helper()
	nodes := make([]*Node, size)
	for i := range nodes {
		nodes[i] = c.Add(options...)
	}
	c.AwaitSettled()
	return nodes
}

// Add adds one node, and waits until its API answers.
func (c *Cluster) Add(options ...Option) *Node {
	c.t.Helper()
	n := c.New(options...)
	n.Start()
	return n
}

// Nodes returns all nodes, in the order in which they were added.
func (c *Cluster) Nodes() []*Node {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.Clone(c.nodes)
}

// Running returns the nodes that run.
func (c *Cluster) Running() []*Node {
	return slices.DeleteFunc(c.Nodes(), func(n *Node) bool { return !n.Running() })
}

// Node returns the node with that name, or nil.
func (c *Cluster) Node(name string) *Node {
	for _, n := range c.Nodes() {
		if n.Name == name {
			return n
		}
	}
	return nil
}

// Leader waits until a running node is the leader and has a quorum, and returns it. A leader that is cut off takes a moment to notice.
func (c *Cluster) Leader() *Node {
	c.t.Helper()
	var leader *Node
	c.Await("a leader", func() bool {
		leader = c.first(func(v *cluster.View) bool { return v.Quorum && v.Leader == v.Self })
		return leader != nil
	})
	return leader
}

// Followers returns the running nodes other than the Leader.
func (c *Cluster) Followers() []*Node {
	c.t.Helper()
	leader := c.Leader()
	return slices.DeleteFunc(c.Running(), func(n *Node) bool { return n == leader })
}

// Token returns a new join token for any number of nodes.
func (c *Cluster) Token() string {
	c.t.Helper()
	token, err := c.newToken()
	if err != nil {
		c.t.Fatal(err)
	}
	return token
}

// Partition separates the given nodes from the other nodes, until Heal. Both sides still reach hosts without a node, such as the registry.
func (c *Cluster) Partition(side ...*Node) {
	var in, out []*memnet.Host
	var names []string
	for _, n := range c.Nodes() {
		if slices.Contains(side, n) {
			in = append(in, n.Host)
			names = append(names, n.Name)
		} else {
			out = append(out, n.Host)
		}
	}

	c.Logf("partition %v from the others", names)
	c.Net.Partition(in, out)
}

// Heal ends all partitions and isolations.
func (c *Cluster) Heal() {
	c.Logf("heal the network")
	c.Net.Heal()
}

// first returns the first running node whose View meets a condition, or nil.
func (c *Cluster) first(meets func(*cluster.View) bool) *Node {
	for _, n := range c.Running() {
		if meets(n.View()) {
			return n
		}
	}
	return nil
}

func (c *Cluster) newToken() (string, error) {
	n := c.first(func(v *cluster.View) bool { return v.Quorum && isMember(v) })
	if n == nil {
		return "", errors.New("create a join token: no running node has a quorum")
	}

	var token api.Token
	err := n.API().Call(c.ctx, http.MethodPost, "/api/v1/tokens", api.TokenRequest{TTL: "30d"}, &token)
	return token.Token, err
}

// close stops the nodes and the servers. The bubble then fails the test if a goroutine remains.
func (c *Cluster) close() {
	c.Logf("the test has ended")

	// The log is printed first, because the nodes of a failed test may never stop.
	failedEarlier := c.t.Failed()
	if failedEarlier {
		c.t.Log(c.log.tail())
	}

	c.Net.Heal()
	var stopping sync.WaitGroup
	for _, n := range c.Nodes() {
		n.wake()
		stopping.Go(func() { n.stop(true) })
	}
	stopping.Wait()
	c.closeServers()
	time.Sleep(shutdownWait)

	if c.t.Failed() && !failedEarlier {
		c.t.Log(c.log.tail())
	}
}
