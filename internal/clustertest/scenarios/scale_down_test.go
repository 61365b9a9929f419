package scenarios

import (
	"fmt"
	"net/netip"
	"slices"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/clustertest"
)

// startServers starts nodes that stay on, and lets the cluster become idle. The leader comes first, then the other voters.
func startServers(c *clustertest.Cluster, size int, options ...clustertest.Option) []*clustertest.Node {
	c.Start(size, append(options, staysOn)...)
	return leaderFirst(c)
}

// startPods is startServers for nodes that join with cluster.secret, as in Kubernetes.
func startPods(c *clustertest.Cluster, size int) []*clustertest.Node {
	var addrs []netip.Addr
	for range size {
		n := c.New(staysOn)
		n.Config.Cluster.Secret, n.Config.Cluster.Founders = "5f0c9a7e31b8d2466ea1c7f903d5b84e", []string{"a"}
		n.Config.P2P.DNS = []string{"pods.test"}
		addrs = append(addrs, n.Host.IP())
		c.Net.AddName("pods.test", addrs...)
		n.Start()
	}
	return leaderFirst(c)
}

func leaderFirst(c *clustertest.Cluster) []*clustertest.Node {
	time.Sleep(2 * time.Minute)
	nodes := []*clustertest.Node{c.Leader()}
	for _, role := range []cluster.Role{cluster.Voter, cluster.Observer} {
		for _, n := range c.Followers() {
			if n.View().SelfNode().Role == role {
				nodes = append(nodes, n)
			}
		}
	}
	return nodes
}

// stopApart tells nodes to stop, each a gap after the one before, and waits until all have ended.
func stopApart(gap time.Duration, nodes []*clustertest.Node) {
	if gap == 0 {
		beginStop(nodes...)()
		return
	}
	for _, n := range nodes {
		defer beginStop(n)()
		time.Sleep(gap)
	}
}

func stoppedVoters(v *cluster.View) (n int) {
	for _, node := range v.Nodes {
		if node.Role == cluster.Voter && node.Condition == cluster.Dead {
			n++
		}
	}
	return n
}

func TestScalingDownKeepsTheQuorum(t *testing.T) {
	t.Parallel()
	for _, size := range []struct{ from, to int }{{3, 1}, {5, 2}, {7, 3}, {7, 2}} {
		for _, leaderStops := range []bool{false, true} {
			for _, gap := range []time.Duration{0, 260 * time.Millisecond} {
				t.Run(fmt.Sprintf("%d to %d, leader stops: %v, %v apart", size.from, size.to, leaderStops, gap), func(t *testing.T) {
					simulate(t, func(t *testing.T, c *clustertest.Cluster) {
						nodes := startPods(c, size.from)
						if !leaderStops {
							nodes = append(nodes[1:], nodes[0])
						}
						checkScaleDown(t, c, gap, nodes[:size.from-size.to])
					})
				})
			}
		}
	}
}

func checkScaleDown(t *testing.T, c *clustertest.Cluster, gap time.Duration, stopped []*clustertest.Node) {
	stopApart(gap, stopped)
	time.Sleep(time.Minute)
	rest := c.Running()
	v := rest[0].View()
	tieBreakers := 1 - len(rest)%2
	if !v.Quorum || stoppedVoters(v) > tieBreakers || len(v.Nodes) != len(c.Nodes()) {
		t.Fatalf("quorum: %v; %d members, %d voters, of which %d are stopped", v.Quorum, len(v.Nodes), v.Voters, stoppedVoters(v))
	}
	for _, n := range stopped {
		expect(t, 204, rest[0].Ask("DELETE", "/api/v1/nodes/"+n.Name, ""))
	}
	c.Await("only running nodes vote", func() bool {
		v := rest[0].View()
		return v.Quorum && v.Voters == len(rest)-tieBreakers && stoppedVoters(v) == 0
	})
}

func TestScalingDownAfterADrainKeepsTheQuorum(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		nodes := startPods(c, 3)
		for _, n := range nodes[:2] {
			expect(t, 200, n.Ask("POST", "/api/v1/nodes/"+n.Name+"/drain", ""))
		}
		checkScaleDown(t, c, 0, nodes[:2])
	})
}

// A node does not know that those which were stopped before its own start have left.
func TestScalingDownAgainAfterARollingRestart(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		nodes := startPods(c, 5)
		beginStop(nodes[3:]...)()
		for _, n := range slices.Backward(nodes[:3]) {
			n.Stop()
			expect(t, 201, c.Running()[0].Ask("POST", "/api/v1/tokens", "{}"))
			n.Start()
			time.Sleep(5 * time.Second)
		}
		beginStop(nodes[1:3]...)()
		time.Sleep(time.Minute)
		if v := nodes[0].View(); !v.Quorum || v.Voters != 1 {
			t.Errorf("quorum: %v; %d voters", v.Quorum, v.Voters)
		}
	})
}

func TestServersThatAllStopStartAgainWithAllVotes(t *testing.T) {
	t.Parallel()
	for _, gap := range []time.Duration{0, 260 * time.Millisecond, 10 * time.Second} {
		t.Run(fmt.Sprint(gap, " apart"), func(t *testing.T) {
			simulate(t, func(_ *testing.T, c *clustertest.Cluster) {
				nodes := startPods(c, 5)
				stopApart(gap, nodes)
				for _, n := range nodes {
					n.Start()
				}
				c.Await("all vote", func() bool { return nodes[0].View().Quorum && nodes[0].View().Voters == 5 })
			})
		})
	}
}

func TestALeaderThatWaitsForALongResponseDoesNotBlockChanges(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		nodes := startServers(c, 3, stopTimes(0, 10*time.Minute), tokenGap(time.Second))
		long := order(t, nodes[0], "long", 120)
		stopped := beginStop(nodes[0])
		time.Sleep(2 * time.Second)
		expect(t, 201, nodes[1].Ask("POST", "/api/v1/tokens", "{}"))
		expect(t, 200, long.wait())
		stopped()
	})
}
