package clustertest

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/dialect"
)

// Response is what a client has got for a request.
type Response struct {
	Status  int // 0 if no response came
	Header  http.Header
	Trailer http.Header
	Body    string
	Node    string        // the node that served it
	Took    time.Duration // time until the response ended
	Err     error         // error of sending the request or reading the response
}

func (r Response) String() string {
	text := fmt.Sprintf("%d from %q: %.2000s", r.Status, r.Node, r.Body)
	if r.Err != nil {
		text += fmt.Sprintf(" (%v)", r.Err)
	}
	return text
}

// Ask sends a request from the node's own host, and reads the response to its end. header is a list of alternating names and values.
// On the management API it authenticates as an administrator, unless header says otherwise.
func (n *Node) Ask(method, path, body string, header ...string) Response {
	return n.AskContext(n.c.t.Context(), method, path, body, header...)
}

// AskContext is Ask for a client that leaves when ctx ends.
func (n *Node) AskContext(ctx context.Context, method, path, body string, header ...string) Response {
	r, err := http.NewRequestWithContext(ctx, method, n.URL()+path, strings.NewReader(body))
	if err != nil {
		return Response{Err: err}
	}

	if body != "" {
		r.Header.Set("Content-Type", "application/json")
	}
	if strings.HasPrefix(path, "/api/v1/") {
		r.Header.Set("Authorization", "Bearer "+n.Secret())
	}
	for field := range slices.Chunk(header, 2) {
		r.Header.Set(field[0], field[1])
	}

	// net/http ignores a Host in the header. If r.Host is empty, it uses the host of the URL.
	r.Host = r.Header.Get("Host")

	began := time.Now()
	resp, err := n.HTTP().Do(r)
	if err != nil {
		return Response{Took: time.Since(began), Err: err}
	}
	defer resp.Body.Close()

	text, err := io.ReadAll(resp.Body)
	return Response{
		Status:  resp.StatusCode,
		Header:  resp.Header,
		Trailer: resp.Trailer,
		Body:    string(text),
		Node:    resp.Header.Get("X-Ollamamax-Node"),
		Took:    time.Since(began),
		Err:     err,
	}
}

// Generate asks for eight tokens, without a stream.
func (n *Node) Generate(model, prompt string) Response {
	return n.Ask(http.MethodPost, dialect.GenerateRoute, generateBody(model, prompt, 8))
}

// Status returns the node's response to GET /api/v1/cluster/status.
func (n *Node) Status() (s api.Status) {
	n.c.t.Helper()
	if err := n.API().Call(n.c.ctx, http.MethodGet, "/api/v1/cluster/status", nil, &s); err != nil {
		n.c.t.Fatalf("status of %s: %v", n.Name, err)
	}
	return s
}

// Sees returns what the node's Status says of the node with that name, or the zero value.
func (n *Node) Sees(name string) cluster.Node {
	n.c.t.Helper()
	for _, other := range n.Status().Nodes {
		if other.Name == name {
			return *other
		}
	}
	return cluster.Node{}
}

// Metric returns the value of a series, such as `ollamamax_requests_total{code="200",route="/api/tags"}`. For a name without
// labels it returns the sum of its series. A series that does not exist counts as 0.
func (n *Node) Metric(series string) (sum float64) {
	n.c.t.Helper()
	r := n.Ask(http.MethodGet, "/api/v1/metrics", "")
	if r.Status != http.StatusOK {
		n.c.t.Fatalf("metrics of %s: %v", n.Name, r)
	}

	for line := range strings.SplitSeq(r.Body, "\n") {
		if strings.HasPrefix(line, series+" ") || strings.HasPrefix(line, series+"{") {
			lastField := line[strings.LastIndex(line, " ")+1:]
			value, err := strconv.ParseFloat(lastField, 64)
			if err != nil {
				n.c.t.Fatal(err)
			}
			sum += value
		}
	}
	return sum
}

// Load loads a model in the Ollamas of some nodes, and waits until all running nodes see that. It calls the engines directly,
// so no gateway learns their speed from it.
func (c *Cluster) Load(model string, on ...*Node) {
	c.t.Helper()
	for _, n := range on {
		w := httptest.NewRecorder()
		body := strings.NewReader(generateBody(model, "load", 1))
		n.Engine.ServeHTTP(w, httptest.NewRequest(http.MethodPost, dialect.GenerateRoute, body))
		if w.Code != http.StatusOK {
			c.t.Fatalf("load %s on %s: %d %s", model, n.Name, w.Code, w.Body)
		}
	}

	for _, n := range c.Running() {
		for _, holder := range on {
			c.Await(n.Name+" to see "+model+" loaded on "+holder.Name, func() bool {
				return slices.ContainsFunc(n.View().Replicas(model), func(r cluster.Replica) bool {
					return r.Node.ID == holder.ID() && r.Loaded != nil
				})
			})
		}
	}
}

func generateBody(model, prompt string, tokens int) string {
	return fmt.Sprintf(`{"model":%q,"prompt":%q,"stream":false,"options":{"num_predict":%d,"temperature":0}}`, model, prompt, tokens)
}
