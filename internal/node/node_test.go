package node_test

import (
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/goleak"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/clustertest"
	"github.com/ollamamax/ollamamax/internal/datadir"
	"github.com/ollamamax/ollamamax/internal/engine"
	"github.com/ollamamax/ollamamax/internal/mesh"
	"github.com/ollamamax/ollamamax/internal/node"
)

func TestMain(m *testing.M) {
	home, err := os.MkdirTemp("", "ollamamax-home-") // for the nodes' secrets
	if err != nil {
		panic(err)
	}
	os.Setenv("HOME", home)
	os.Setenv("USERPROFILE", home)
	goleak.VerifyTestMain(m, goleak.Cleanup(func(code int) {
		_ = os.RemoveAll(home)
		os.Exit(code)
	}))
}

func TestClientsAreToldWhichNodeWithTheirModelIsAway(t *testing.T) {
	t.Parallel()
	clustertest.Run(t, func(t *testing.T, c *clustertest.Cluster) {
		a, b := c.Add(ownModel), c.Add(ownModel)
		c.AwaitWithin(toSpread, "the model of b", func() bool { return len(a.View().Replicas("b")) == 1 && len(b.View().Nodes) == 2 })
		b.Stop()
		awaitAway(t, c, a, b)
		if gone := a.View().Node(b.ID()); !gone.Leaving {
			t.Error("nobody heard that b said goodbye")
		}
		checkRefusal := func() {
			t.Helper()
			status, text := call(t, a, "POST", "/api/generate", "", prompt("b"))
			if status != http.StatusServiceUnavailable || !strings.HasPrefix(text, `{"error":"b is only on b, offline since `) {
				t.Errorf("%d %s", status, text)
			}
		}
		checkRefusal()
		a.Restart() // it has never heard b since
		c.AwaitWithin(toDial, "that b is away, and what it holds", func() bool { return a.View().Away("b") != "" })
		if gone := a.View().Node(b.ID()); !gone.Leaving {
			t.Error("whether b said goodbye is not known, and a takes it for a crash")
		}
		checkRefusal()
	})
}

func TestAModelIsNotMissingBecauseItsEngineStartsAfterItsNode(t *testing.T) {
	t.Parallel()
	clustertest.Run(t, func(t *testing.T, c *clustertest.Cluster) {
		a := c.Add()
		c.AwaitWithin(toSpread, "that the model is written down", func() bool {
			_, err := os.Stat(filepath.Join(a.Config.Node.DataDir, engine.HeldFile))
			return err == nil && len(a.View().Replicas("m")) == 1
		})
		a.Stop()
		a.StopEngine()
		n, err := openOnly(t.Context(), a, slog.DiscardHandler)
		if err != nil {
			t.Fatal(err)
		}
		defer node.Close(n)
		if held := n.View().Replicas("m"); len(held) != 1 {
			t.Errorf("who asks for the model is told that there is none: %v", n.View().SelfNode().Models)
		}
	})
}

func TestRequestsAreListedOfAllNodesAndThoseThatAreAwayAreNamed(t *testing.T) {
	t.Parallel()
	clustertest.Run(t, func(t *testing.T, c *clustertest.Cluster) {
		a, b := c.Add(ownModel), c.Add(ownModel)
		survey := a.Process().Survey()
		checkServedBy(t, b, a)
		synctest.Wait()
		list, missing := survey.Requests(t.Context(), true, true)
		if len(missing) != 0 || len(list) != 1 {
			t.Fatalf("the requests are %+v, and %v are missing", list, missing)
		}
		if r := list[0]; r.EntryNode != "b" || r.Node != "a" || r.Why != "only node with the model" {
			t.Errorf("the request that b was asked is %+v", r)
		}
		if list, _ := survey.Requests(t.Context(), true, false); len(list) != 0 {
			t.Errorf("a lists %+v as its own", list)
		}
		if list, _ := survey.Requests(t.Context(), false, true); len(list) != 0 {
			t.Errorf("what has ended is listed as under way: %+v", list)
		}
		b.Stop()
		awaitAway(t, c, a, b)
		if _, missing := survey.Requests(t.Context(), true, true); len(missing) != 1 || missing[0] != "b" {
			t.Errorf("missing are %v, want b", missing)
		}
	})
}

func TestNodesOfOneProcessAreAClusterAndLeaveNothingBehind(t *testing.T) {
	t.Parallel()
	clustertest.Run(t, func(t *testing.T, c *clustertest.Cluster) {
		nodes := []*clustertest.Node{c.Add(ownModel), c.Add(ownModel), c.Add(ownModel)}
		awaitVoters(t, c, toGetAVote, nodes...)
		for _, n := range nodes {
			c.AwaitWithin(toSpread, "all nodes and their models, in every view", func() bool {
				v := n.View()
				models := len(v.Replicas("a")) + len(v.Replicas("b")) + len(v.Replicas("c"))
				return len(v.Nodes) == 3 && v.Quorum && v.Voters == 3 && models == 3
			})
			for _, owner := range nodes {
				checkServedBy(t, n, owner)
			}
		}
	})
}

func TestCommandsOfTheMachineAreToldTheAddress(t *testing.T) {
	clustertest.Run(t, func(t *testing.T, c *clustertest.Cluster) {
		n := c.Add(withoutService)
		if told := datadir.LocalAPI(n.Config.Node.DataDir); told != "http://"+n.Process().Addr() {
			t.Errorf("the API responds, and the address in the data directory is %q", told)
		}
		n.Stop()
		if left := datadir.LocalAPI(n.Config.Node.DataDir); left != "" {
			t.Errorf("a node that was stopped leaves %s", left)
		}
	})
}

func TestANodeWithoutAnEnginePassesRequestsOnAndNeverVotes(t *testing.T) {
	t.Parallel()
	clustertest.Run(t, func(t *testing.T, c *clustertest.Cluster) {
		ready := func(n *clustertest.Node) int {
			t.Helper()
			status, _ := call(t, n, "GET", "/readyz", "", nil)
			return status
		}
		first := c.Add(withoutEngine) // it founds the cluster
		if status := ready(first); status != http.StatusServiceUnavailable {
			t.Errorf("ready without any engine: %d", status)
		}
		b, second := c.Add(ownModel), c.Add(withoutEngine)
		awaitVoters(t, c, 2*toGetAVote+toElect, b, c.Add(ownModel), c.Add(ownModel))
		c.AwaitWithin(toSpread, "that one of the three with engines leads", func() bool {
			v := b.View()
			observes := func(n *clustertest.Node) bool { return v.Node(n.ID()).Role == cluster.Observer && v.Leader != n.ID() }
			return v.Voters == 3 && len(v.Nodes) == 5 && v.Leader != "" && observes(first) && observes(second)
		})
		for _, n := range []*clustertest.Node{first, second} {
			if status := ready(n); status != http.StatusOK || len(n.View().Replicas("b")) != 1 {
				t.Errorf("%s does not know the models of the others: %d", n.Name, status)
			}
			checkServedBy(t, n, b)
		}
	})
}

func TestADrainedNodeHasNoRequestLeftNotEvenOneWithoutASlot(t *testing.T) {
	t.Parallel()
	clustertest.Run(t, func(t *testing.T, c *clustertest.Cluster) {
		n := c.Add()
		state := func(want cluster.ServiceState) func() bool {
			return func() bool { return n.View().SelfNode().State == want && n.View().SelfNode().Slots.Busy == 0 }
		}
		ask := func() *http.Response {
			r, err := http.NewRequestWithContext(t.Context(), http.MethodPost, "/api/show", strings.NewReader(`{"model":"m"}`))
			if err != nil {
				t.Fatal(err)
			}
			resp, err := n.Process().Engine().RoundTrip(r)
			if err != nil {
				t.Fatal(err)
			}
			return resp
		}
		resp := ask()
		apply(t, n, cluster.Command{Drain: &cluster.Drain{ID: n.ID(), On: true}})
		c.AwaitWithin(toSpread, "the node drains", state(cluster.Draining))
		resp.Body.Close()
		c.AwaitWithin(toSpread, "the node is drained", state(cluster.Drained))
		resp = ask()
		c.AwaitWithin(toSpread, "the node drains again", state(cluster.Draining))
		resp.Body.Close()
	})
}

func TestAPeerThatTakesTooLongIsNotTakenForABrokenOne(t *testing.T) {
	t.Parallel()
	clustertest.Run(t, func(t *testing.T, c *clustertest.Cluster) {
		n := c.Add().Process()
		n.Health().Heard("peer", false, time.Now())
		node.ConnectionLost(n, "peer", os.ErrDeadlineExceeded) // a write that waits for a machine that swaps
		if got, why, _ := n.Health().Judge("peer"); got != cluster.Alive {
			t.Errorf("a slow peer is %s: %s", got, why)
		}
		node.ConnectionLost(n, "peer", io.EOF)
		if got, _, _ := n.Health().Judge("peer"); got != cluster.Suspect {
			t.Errorf("a peer that ended its connection is %s", got)
		}
	})
}

func TestAMembersNonsenseIsRefused(t *testing.T) {
	t.Parallel()
	clustertest.Run(t, func(t *testing.T, c *clustertest.Cluster) {
		a := c.Start(1)[0]
		n, before := a.Process(), stateOf(a).Version
		for _, body := range []string{
			"", "{", "null", "[]", `{"at":"x"}`, `{"join":{}}`, `{"remove":{"id":"nobody"}}`, `{"drain":{"id":""},"found":{}}`,
			strings.Repeat("[", 1<<16), "\x00\xff",
		} {
			for _, path := range []string{"/internal/apply", "/internal/transfer", node.EntryPath, "/api/chat", "/api/blobs/x", "/nowhere"} {
				for _, method := range []string{http.MethodPost, http.MethodGet, http.MethodDelete} {
					n.PeerHandler().ServeHTTP(httptest.NewRecorder(), httptest.NewRequest(method, path, strings.NewReader(body)))
				}
			}
			node.EntryReceived(n, "somebody", 1, 1, []byte(body))
			node.ConnectionLost(n, "somebody", &mesh.RefusedError{Peer: "somebody", Reason: body})
			node.Found(n, "somebody", body, []string{body})
			node.Found(n, a.ID(), body, []string{body})
		}
		const entry = `{"models":[{"name":""},{"name":"/:@"}],"p2p_addrs":["nonsense"],"peer_addrs":{"":["x"]},"engine":null}`
		node.EntryReceived(n, "somebody", 2, 1, []byte(entry))
		node.Rebuild(n)
		if state := stateOf(a); state.Version != before || len(state.Members) != 1 || wasRemoved(a) {
			t.Errorf("nonsense changed what is agreed: %+v", state.Members)
		}
		if seen := n.Member().Strangers(); len(seen) != 1 || seen[0].ID != "somebody" {
			t.Errorf("seen on the local network: %+v", seen)
		}
	})
}

func TestANodeThatCannotOpenHoldsNothing(t *testing.T) {
	t.Parallel()
	clustertest.Run(t, func(t *testing.T, c *clustertest.Cluster) {
		a := c.New()
		a.Config.Cluster.Join = "omx1-nonsense"
		if _, err := openOnly(t.Context(), a, slog.DiscardHandler); err == nil {
			t.Fatal("a token that is none was taken")
		}
		a.Config.Cluster.Join = ""
		n, err := openOnly(t.Context(), a, slog.DiscardHandler) // the directory and the ports are free
		if err != nil {
			t.Fatal(err)
		}
		if err := node.Close(n); err != nil {
			t.Error(err)
		}
	})
}
