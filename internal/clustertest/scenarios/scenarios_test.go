// Package scenarios tests what clients and operators see of a whole cluster: real nodes and fake engines, on a simulated network in
// virtual time. Each file has one subject. Tests of the commands' output are in cmd/ollamamax, and those that need real processes
// in e2e.
package scenarios

import (
	"bytes"
	"encoding/json"
	"net/http"
	"regexp"
	"runtime"
	"slices"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/clustertest"
	"github.com/ollamamax/ollamamax/internal/engine/enginetest"
	"github.com/ollamamax/ollamamax/internal/schedule"
)

const (
	// atOnce is the time of a few round trips between nodes. No timer of a node is that short.
	atOnce = 20 * time.Millisecond
	// news is the time in which all nodes learn of a change at one of them.
	news = 3 * time.Second
	// politeStop is the longest that a node waits for a safe moment to disconnect from an Ollama.
	politeStop = time.Second + atOnce
)

// simulate runs a test on a simulated cluster, beside other tests.
func simulate(t *testing.T, test func(t *testing.T, c *clustertest.Cluster)) {
	t.Helper()
	t.Parallel()
	clustertest.Run(t, test)
}

// slots gives the engine n slots, and tells its node so.
func slots(n int) clustertest.Option {
	return func(s *clustertest.Setup) { s.Engine.Slots, s.Config.Engine.Slots = n, n }
}

// tokenGap sets the time between two tokens.
func tokenGap(gap time.Duration) clustertest.Option {
	return func(s *clustertest.Setup) { s.Engine.TokenGap = gap }
}

// weighted makes the node choose engines in turn, whatever their speed. The default weight is 1.
func weighted(weights map[string]float64) clustertest.Option {
	return func(s *clustertest.Setup) {
		s.Config.Schedule.Policy, s.Config.Schedule.Weights = schedule.Weighted, weights
	}
}

// kind sets the kind of the engine.
func kind(k enginetest.Kind) clustertest.Option {
	return func(s *clustertest.Setup) { s.Engine.Kind, s.Config.Engine.Kind = k, cluster.EngineKind(k) }
}

// expect fails the test unless the response has this status.
func expect(t *testing.T, status int, r clustertest.Response) clustertest.Response {
	t.Helper()
	if r.Status != status || r.Err != nil {
		t.Fatalf("%v, want status %d", r, status)
	}
	return r
}

// servedBy fails the test unless the response is a success that comes from this node.
func servedBy(t *testing.T, node string, r clustertest.Response) {
	t.Helper()
	if expect(t, http.StatusOK, r).Node != node {
		t.Fatalf("%v, want it from %s", r, node)
	}
}

// decode returns the JSON body of a successful response.
func decode[T any](t *testing.T, r clustertest.Response) (v T) {
	t.Helper()
	if err := json.Unmarshal([]byte(expect(t, http.StatusOK, r).Body), &v); err != nil {
		t.Fatalf("%v: %v", r, err)
	}
	return v
}

// requests returns the requests that a node is serving, by their IDs.
func requests(t *testing.T, n *clustertest.Node) map[string]api.Request {
	t.Helper()
	all := map[string]api.Request{}
	for _, r := range decode[api.Requests](t, n.Ask("GET", "/api/v1/requests", "")).Requests {
		all[r.ID] = r
	}
	return all
}

// explain asks a node how it would choose an engine for a request.
func explain(t *testing.T, n *clustertest.Node, path, body string) cluster.Explanation {
	t.Helper()
	return decode[cluster.Explanation](t, n.Ask("POST", "/api/v1/schedule/explain?path="+path, body))
}

// candidate returns what an explanation says of a node.
func candidate(t *testing.T, e cluster.Explanation, node string) cluster.Candidate {
	t.Helper()
	i := slices.IndexFunc(e.Candidates, func(c cluster.Candidate) bool { return c.Node == node })
	if i < 0 {
		t.Fatalf("no candidate %s in %+v", node, e)
	}
	return e.Candidates[i]
}

// duration parses a duration from the API.
func duration(t *testing.T, text string) time.Duration {
	t.Helper()
	d, err := time.ParseDuration(text)
	if err != nil {
		t.Fatal(err)
	}
	return d
}

// total returns the sum of what the nodes' engines have counted.
func total(nodes ...*clustertest.Node) (sum enginetest.Stats) {
	for _, n := range nodes {
		s := n.Engine.Stats()
		sum.Requests += s.Requests
		sum.Faulted += s.Faulted
		sum.Loads += s.Loads
		sum.PrefilledTokens += s.PrefilledTokens
	}
	return sum
}

// anyRoute is a request for the model m that fits every generating route.
const anyRoute = `{"model":"m","prompt":"x","input":"x","max_tokens":9,"messages":[{"role":"user","content":"x"}]}`

// awaitsResponse matches the two goroutines that net/http keeps for an idle connection. The reader of a response that nobody has closed
// waits elsewhere.
var awaitsResponse = regexp.MustCompile(`(?s)\(\*persistConn\)\.writeLoop|httppool\.\(\*conn\)\.Read.*\(\*persistConn\)\.readLoop`)

// goroutines returns how many goroutines the caller's bubble has. The metric go_goroutines would count those of other tests too.
// A pooled connection counts once, by its server's goroutine.
func goroutines() int {
	stacks := make([]byte, 4<<20)
	size := runtime.Stack(stacks, true)
	for size == len(stacks) {
		stacks = make([]byte, 4*size)
		size = runtime.Stack(stacks, true)
	}
	bubble := regexp.MustCompile(`synctest bubble \d+\b.`).Find(stacks) // the caller's stack comes first
	count := 0
	for stack := range bytes.SplitSeq(stacks[:size], []byte("\n\n")) {
		if bytes.Contains(stack, bubble) && !awaitsResponse.Match(stack) {
			count++
		}
	}
	return count
}

// awaitNothingLeft waits until no node serves a request, and the bubble has about as many goroutines as before.
func awaitNothingLeft(t *testing.T, c *clustertest.Cluster, before int) {
	t.Helper()
	time.Sleep(politeStop)
	for _, n := range c.Running() {
		if serving, busy := n.Metric("ollamamax_requests_in_flight"), n.Metric("ollamamax_engine_busy"); serving+busy != 0 {
			t.Errorf("%s still serves %v requests, and its engine %v", n.Name, serving, busy)
		}
	}
	if now := goroutines(); now >= before+10*len(c.Running()) {
		t.Errorf("%d goroutines have become %d", before, now)
	}
}
