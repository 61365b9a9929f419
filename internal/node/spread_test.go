package node_test

import (
	"encoding/json"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/clustertest"
	"github.com/ollamamax/ollamamax/internal/netx/memnet"
	"github.com/ollamamax/ollamamax/internal/node"
	"github.com/ollamamax/ollamamax/internal/view"
)

// command sends a request to a node's API, as the user who runs the machine, and fails the test unless it succeeds.
func command(t *testing.T, n *clustertest.Node, method, path string, body map[string]string) {
	t.Helper()
	if status, text := call(t, n, method, path, n.Secret(), body); status >= 300 {
		t.Fatalf("%s %s: %d %s", method, path, status, text)
	}
}

func TestACommandHoldsOnEveryMachineWhenItReturns(t *testing.T) {
	t.Parallel()
	clustertest.Run(t, func(t *testing.T, c *clustertest.Cluster) {
		c.Net.SetDefaultLink(memnet.Link{Latency: 20 * time.Millisecond}) // so that what a command does not wait for comes too late
		a := c.Add(ownModel)
		nodes := []*clustertest.Node{a}
		everywhere := func(what string, holds func(*clustertest.Node) bool) {
			t.Helper()
			for _, n := range nodes {
				if !holds(n) {
					t.Errorf("%s does not know at once %s", n.Name, what)
				}
			}
		}
		knowsAll := func(n *clustertest.Node) bool {
			for _, other := range nodes {
				if len(n.View().Replicas(other.Name)) != 1 || n.View().Node(other.ID()).LastSeen.IsZero() {
					return false
				}
			}
			return true
		}

		b := c.Add(ownModel)
		command(t, b, "GET", "/healthz", nil)
		nodes = append(nodes, b)
		everywhere("the engine of a machine that started with --join", knowsAll)

		third := c.Add(alone, ownModel)
		command(t, third, "POST", "/api/v1/cluster/join", map[string]string{"token": tokenOf(t, a).Text()})
		nodes = append(nodes, third)
		everywhere("the engine of a machine that joined while it ran", knowsAll)
		awaitVoters(t, c, toGetAVote, nodes...)

		command(t, a, "POST", "/api/v1/keys", map[string]string{"user": "tester"})
		everywhere("a new key", func(n *clustertest.Node) bool { return len(stateOf(n).Keys) == 1 })

		command(t, a, "POST", "/api/v1/nodes/b/drain?force=true", nil)
		everywhere("a drain", func(n *clustertest.Node) bool { return n.View().Node(b.ID()).State != cluster.Active })

		command(t, a, "POST", "/api/copy", map[string]string{"source": "a", "destination": "copy"})
		everywhere("a new model", func(n *clustertest.Node) bool { return len(n.View().Replicas("copy")) > 0 })

		command(t, third, "POST", "/api/v1/cluster/leave?force=true", nil)
		nodes = nodes[:2]
		everywhere("that a machine has left", func(n *clustertest.Node) bool { return n.View().Node(third.ID()) == nil })
	})
}

func TestNobodyIsSentToAskADeadMachine(t *testing.T) {
	t.Parallel()
	clustertest.Run(t, func(t *testing.T, c *clustertest.Cluster) {
		a, b := c.Add(), c.Add()
		c.AwaitWithin(toSpread, "the entry of b", func() bool { return stampsToLearn(t, a)[b.ID()].Boot == b.View().SelfNode().Boot })
		b.Stop()
		awaitAway(t, c, a, b)
		if entries := stampsToLearn(t, a); len(entries) != 1 {
			t.Errorf("the others are to fetch %v", entries)
		}
	})
}

func TestANodeKnowsItsEngineBeforeItsFirstClient(t *testing.T) {
	t.Parallel()
	clustertest.Run(t, func(t *testing.T, c *clustertest.Cluster) {
		n, err := openOnly(t.Context(), c.New(), slog.DiscardHandler)
		if err != nil {
			t.Fatal(err)
		}
		defer node.Close(n)
		if self := n.View().SelfNode(); !self.Serves() || len(self.Models) != 1 {
			t.Errorf("the first prompt would be refused: the engine is %+v, with %v", self.Engine, self.Models)
		}
	})
}

// stampsToLearn returns the entries that a node has other members fetch.
func stampsToLearn(t *testing.T, n *clustertest.Node) map[cluster.NodeID]view.Stamp {
	t.Helper()
	w, r := httptest.NewRecorder(), httptest.NewRequest(http.MethodGet, "/internal/learn", nil)
	r.RemoteAddr = string(n.ID())
	n.Process().PeerHandler().ServeHTTP(w, r)
	var known struct{ Entries map[cluster.NodeID]view.Stamp }
	if err := json.Unmarshal(w.Body.Bytes(), &known); err != nil {
		t.Fatal(err)
	}
	return known.Entries
}
