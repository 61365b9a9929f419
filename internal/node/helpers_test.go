package node_test

import (
	"bytes"
	"context"
	"encoding/json"
	"io"
	"log/slog"
	"net/http"
	"slices"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/clustertest"
	"github.com/ollamamax/ollamamax/internal/config"
	"github.com/ollamamax/ollamamax/internal/engine/enginetest"
	"github.com/ollamamax/ollamamax/internal/node"
)

// How long a cluster may take, in virtual time. Each bound is the sum of the timers that are involved.
const (
	toSend     = 100 * time.Millisecond      // no timer, only messages
	toSpread   = time.Second + toSend        // until a change has reached all nodes
	toElect    = time.Second + toSend        // until a single voter leads
	toGetAVote = 2*time.Second + toSend      // a node must be steady for a second, and the leader looks twice a second
	toReplace  = 6*time.Second + toSend      // the same for a voter that must be gone for 5 s
	toDial     = 3*time.Second + toSend      // of two nodes, the one with the greater id waits for the other to dial
	toRejoin   = toDial + toElect + toSpread // until a node that has started again has found the others and their State
)

// ownModel gives a node's engine one model, which is named as the node.
func ownModel(s *clustertest.Setup) { s.Engine.Models = []enginetest.Model{{Name: s.Config.Node.Name}} }

func alone(s *clustertest.Setup) { s.Alone = true }
func withoutEngine(s *clustertest.Setup) {
	s.Config.Engine.Kind, s.Config.Engine.URL = cluster.NoEngine, ""
}
func keysRequired(s *clustertest.Setup) { s.Config.Access.Mode = config.AccessRequired }

// withoutService runs a node as a user does: it writes its address in the data directory, and its secret in the home directory.
// All nodes share that one, so such a test is not parallel.
func withoutService(s *clustertest.Setup) { s.Config.Node.RunDir = "" }

func named(name string) clustertest.Option {
	return func(s *clustertest.Setup) { s.Config.Node.Name = name }
}

func joining(token cluster.JoinToken) clustertest.Option {
	return func(s *clustertest.Setup) { s.Config.Cluster.Join = token.Text() }
}

// startWith starts a stopped node with a join token, or with none if token is "".
func startWith(n *clustertest.Node, token string) {
	n.Config.Cluster.Join = token
	n.Start()
}

// openOnly opens a node, and does not run it.
func openOnly(ctx context.Context, n *clustertest.Node, logs slog.Handler) (*node.Node, error) {
	return node.OpenOn(ctx, n.Computer(), n.Config, "test", slog.New(logs))
}

func stateOf(n *clustertest.Node) *cluster.State  { return n.Process().Member().State() }
func leaderOf(n *clustertest.Node) cluster.NodeID { return n.Process().Member().RaftStatus().Leader }

func hasQuorum(n *clustertest.Node) bool  { return n.Process().Member().RaftStatus().Quorum }
func wasRemoved(n *clustertest.Node) bool { return n.Process().Member().Left() != "" }

// apply has a node's cluster agree on a command.
func apply(t *testing.T, n *clustertest.Node, command cluster.Command) {
	t.Helper()
	command.At = time.Now()
	if err := n.Process().Member().Apply(t.Context(), command); err != nil {
		t.Fatal(err)
	}
}

func remove(t *testing.T, by, gone *clustertest.Node) {
	t.Helper()
	apply(t, by, cluster.Command{Remove: &cluster.Remove{ID: gone.ID(), Why: "sold"}})
}

func createKey(t *testing.T, n *clustertest.Node, key cluster.Key) {
	t.Helper()
	apply(t, n, cluster.Command{CreateKey: &cluster.CreateKey{Key: key}})
}

// newToken returns a token of a node's cluster, which expires after ttl.
func newToken(t *testing.T, n *node.Node, ttl time.Duration) cluster.JoinToken {
	t.Helper()
	addrs, err := n.Member().TokenAddrs(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	token, command, err := cluster.NewToken(time.Now(), ttl, 100, n.Member().State().ClusterID, addrs)
	if err == nil {
		err = n.Member().Apply(t.Context(), command)
	}
	if err != nil {
		t.Fatal(err)
	}
	return token
}

func tokenOf(t *testing.T, n *clustertest.Node) cluster.JoinToken {
	t.Helper()
	return newToken(t, n.Process(), time.Hour)
}

// join makes a running node join the cluster of another one.
func join(t *testing.T, n, other *clustertest.Node) error {
	t.Helper()
	return n.Process().Member().Join(t.Context(), tokenOf(t, other).Text(), nil)
}

// lead hands the leadership to a voter.
func lead(t *testing.T, n *clustertest.Node) {
	t.Helper()
	if err := n.Process().Member().Transfer(t.Context(), n.ID()); err != nil {
		t.Fatal(err)
	}
}

// awaitVoters waits until the nodes know that they are the voters. Votes move one at a time, seconds after a node has joined or gone.
// A test that stops a node before that cannot know whether the others are a majority.
func awaitVoters(t *testing.T, c *clustertest.Cluster, within time.Duration, nodes ...*clustertest.Node) {
	t.Helper()
	doubts := func(n *clustertest.Node) bool {
		now := n.Process().Member().RaftStatus()
		lacksVote := func(other *clustertest.Node) bool { return !slices.Contains(now.Voters, other.ID()) }
		return !now.Quorum || len(now.Voters) != len(nodes) || slices.ContainsFunc(nodes, lacksVote)
	}
	c.AwaitWithin(within, "that these nodes vote, and no other", func() bool { return !slices.ContainsFunc(nodes, doubts) })
}

// awaitAway waits until a node counts another one, which has just stopped, as away.
func awaitAway(t *testing.T, c *clustertest.Cluster, n, gone *clustertest.Node) {
	t.Helper()
	c.AwaitWithin(toSend, "that "+gone.Name+" is away", func() bool { return n.View().Node(gone.ID()).Condition == cluster.Dead })
}

// send sends JSON with a key from a node's own machine, and returns the response and its body.
func send(t *testing.T, n *clustertest.Node, method, path, key string, body any) (*http.Response, string) {
	t.Helper()
	text := []byte{}
	if body != nil {
		var err error
		if text, err = json.Marshal(body); err != nil {
			t.Fatal(err)
		}
	}
	r, err := http.NewRequestWithContext(t.Context(), method, "http://127.0.0.1:11435"+path, bytes.NewReader(text))
	if err != nil {
		t.Fatal(err)
	}
	r.Header.Set("Content-Type", "application/json")
	if key != "" {
		r.Header.Set("Authorization", "Bearer "+key)
	}
	resp, err := n.HTTP().Do(r)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	response, err := io.ReadAll(resp.Body)
	if err != nil {
		t.Fatal(err)
	}
	return resp, string(response)
}

// call is send, for tests that need no header.
func call(t *testing.T, n *clustertest.Node, method, path, key string, body any) (int, string) {
	t.Helper()
	resp, text := send(t, n, method, path, key, body)
	return resp.StatusCode, text
}

func prompt(model string) map[string]any {
	return map[string]any{"model": model, "prompt": "x", "stream": false}
}

// checkServedBy sends a node a prompt for the own model of another one, which must respond.
func checkServedBy(t *testing.T, entry, owner *clustertest.Node) {
	t.Helper()
	resp, text := send(t, entry, "POST", "/api/generate", "", prompt(owner.Name))
	if from := resp.Header.Get("X-Ollamamax-Node"); resp.StatusCode != http.StatusOK || from != owner.Name {
		t.Errorf("%s asked for %s: %d from %q: %s", entry.Name, owner.Name, resp.StatusCode, from, text)
	}
}
