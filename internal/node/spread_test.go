package node

import (
	"encoding/json"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/engine/enginetest"
	"github.com/ollamamax/ollamamax/internal/view"
)

// command sends a request to a node's API, as the person who runs the machine, and fails the test unless it succeeds.
func command(t *testing.T, n *Node, method, path string, body map[string]string) {
	t.Helper()
	defer http.DefaultClient.CloseIdleConnections()
	if status, text := call(t, n, method, path, n.secret, body); status >= 300 {
		t.Fatalf("%s %s: %d %s", method, path, status, text)
	}
}

func TestACommandHoldsOnEveryMachineWhenItReturns(t *testing.T) {
	a := open(t, "a", "")
	token := newToken(t, a, time.Hour).Text()
	nodes := []*Node{a}
	everywhere := func(what string, holds func(*Node) bool) {
		t.Helper()
		for _, n := range nodes {
			if !holds(n) {
				t.Errorf("%s does not know at once %s", n.cfg.Node.Name, what)
			}
		}
	}
	knowsAll := func(n *Node) bool {
		for _, other := range nodes {
			if len(n.View().Replicas(other.cfg.Node.Name)) != 1 || n.View().Node(other.id).LastSeen.IsZero() {
				return false
			}
		}
		return true
	}

	b := open(t, "b", token)
	command(t, b, "GET", "/healthz", nil)
	nodes = append(nodes, b)
	everywhere("the engine of a machine that started with --join", knowsAll)

	c := open(t, "c", "")
	command(t, c, "POST", "/api/v1/cluster/join", map[string]string{"token": token})
	nodes = append(nodes, c)
	everywhere("the engine of a machine that joined while it ran", knowsAll)
	untilAllVote(t, nodes...)

	command(t, a, "POST", "/api/v1/keys", map[string]string{"user": "tester"})
	everywhere("a new key", func(n *Node) bool { return len(n.member.State().Keys) == 1 })

	command(t, a, "POST", "/api/v1/nodes/b/drain?force=true", nil)
	everywhere("a drain", func(n *Node) bool { return n.View().Node(b.id).State != cluster.Active })

	command(t, a, "POST", "/api/copy", map[string]string{"source": "a", "destination": "copy"})
	everywhere("a new model", func(n *Node) bool { return len(n.View().Replicas("copy")) > 0 })

	command(t, c, "POST", "/api/v1/cluster/leave?force=true", nil)
	nodes = nodes[:2]
	everywhere("that a machine has left", func(n *Node) bool { return n.View().Node(c.id) == nil })
}

func TestNobodyIsSentToAskADeadMachine(t *testing.T) {
	a := open(t, "a", "")
	b, stop := openIn(t, t.TempDir(), "b", newToken(t, a, time.Hour).Text())
	until(t, "the entry of b", func() bool { return stampsToLearn(t, a)[b.id].Boot == b.boot })
	stop()
	until(t, "that b is away", func() bool { return a.View().Node(b.id).Condition == cluster.Dead })
	if entries := stampsToLearn(t, a); len(entries) != 1 {
		t.Errorf("the others are to fetch %v", entries)
	}
}

func TestANodeKnowsItsEngineBeforeItsFirstClient(t *testing.T) {
	fake := httptest.NewServer(enginetest.New(enginetest.Config{Models: []enginetest.Model{{Name: "m"}}}))
	defer fake.Close()
	cfg := testConfig(t.TempDir(), "a", "")
	cfg.Engine.URL = fake.URL
	n, err := Open(t.Context(), cfg, "test", slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	defer n.close()
	if self := n.View().SelfNode(); !self.Serves() || len(self.Models) != 1 {
		t.Errorf("the first prompt would be refused: the engine is %+v, with %v", self.Engine, self.Models)
	}
}

// stampsToLearn returns the entries that a node has other members fetch.
func stampsToLearn(t *testing.T, n *Node) map[cluster.NodeID]view.Stamp {
	t.Helper()
	w, r := httptest.NewRecorder(), httptest.NewRequest(http.MethodGet, "/internal/learn", nil)
	r.RemoteAddr = string(n.id)
	n.inner.Handler.ServeHTTP(w, r)
	var known struct{ Entries map[cluster.NodeID]view.Stamp }
	if err := json.Unmarshal(w.Body.Bytes(), &known); err != nil {
		t.Fatal(err)
	}
	return known.Entries
}
