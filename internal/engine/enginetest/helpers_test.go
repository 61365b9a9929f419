package enginetest

import (
	"context"
	"encoding/json"
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/ollama/ollama/api"

	"github.com/ollamamax/ollamamax/internal/netx/memnet"
)

// rig is a server and a client without sockets between them, so that both fit into a synctest bubble.
type rig struct {
	*Server
	t      *testing.T
	client *http.Client
}

// start serves cfg until the returned function is called. In a bubble both must be called inside it.
func start(t *testing.T, cfg Config) (*rig, func()) {
	t.Helper()
	if cfg.Models == nil {
		cfg.Models = []Model{{Name: "m"}, {Name: "thinks", Thinking: true}, {Name: "tools", Tools: true}}
	}
	listener, dial := memnet.Endpoint(1)
	s := New(cfg)
	server := &http.Server{Handler: s}
	go func() { _ = server.Serve(listener) }() // until it is closed
	transport := &http.Transport{DialContext: dial}
	return &rig{s, t, &http.Client{Transport: transport}}, func() {
		transport.CloseIdleConnections()
		_ = server.Close()
	}
}

// RoundTrip sends a request that has a path only.
func (r *rig) RoundTrip(req *http.Request) (*http.Response, error) {
	req.URL.Scheme, req.URL.Host = "http", "engine"
	return r.client.Transport.RoundTrip(req)
}

// read returns what came of a response, and the error that ended it.
func (r *rig) read(ctx context.Context, method, path, body string) (status int, text string, err error) {
	r.t.Helper()
	req, err := http.NewRequestWithContext(ctx, method, path, strings.NewReader(body))
	if err != nil {
		r.t.Fatal(err)
	}
	resp, err := r.RoundTrip(req)
	if err != nil {
		return 0, "", err
	}
	defer resp.Body.Close()
	b, err := io.ReadAll(resp.Body)
	return resp.StatusCode, string(b), err
}

// post returns the response to a request that must succeed.
func (r *rig) post(path, body string) string {
	r.t.Helper()
	status, text, err := r.read(r.t.Context(), http.MethodPost, path, body)
	if err != nil || status != http.StatusOK {
		r.t.Errorf("%s %s: %d %s %v", path, body, status, text, err)
	}
	return text
}

// tags lists the models.
func (r *rig) tags() []api.ListModelResponse { return r.Server.tags().Models }

// parse reads a line of JSON.
func parse[T any](t *testing.T, text string) (v T) {
	t.Helper()
	if err := json.Unmarshal([]byte(text), &v); err != nil {
		t.Fatalf("%v in %q", err, text)
	}
	return v
}

// took returns how long f takes on the bubble's clock.
func took(f func()) time.Duration {
	began := time.Now()
	f()
	return time.Since(began)
}
