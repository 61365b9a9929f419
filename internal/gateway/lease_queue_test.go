package gateway

import (
	"context"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/gateway/local"
)

// oneAtATime is a Prompts whose line admits one request at a time.
type oneAtATime struct {
	noFiles
	inside chan struct{}
	visits atomic.Int32 // requests that have entered and not left
	beside atomic.Int32
}

func (*oneAtATime) MakeWay(context.Context, string, string, bool) {}

func (*oneAtATime) Around(_ context.Context, _ cluster.Target, s cluster.Sending) (*http.Response, *cluster.Restored, error) {
	resp, err := s.Prompt(false)
	return resp, nil, err
}

func (p *oneAtATime) Enter(ctx context.Context, _, _ string, _ *cluster.Turn) func() {
	p.visits.Add(1)
	select {
	case p.inside <- struct{}{}:
		return sync.OnceFunc(func() { <-p.inside; p.visits.Add(-1) })
	case <-ctx.Done():
		return sync.OnceFunc(func() { p.visits.Add(-1) })
	}
}

func (p *oneAtATime) EnterBeside(context.Context, string, string, *cluster.Turn) func() {
	p.visits.Add(1)
	p.beside.Add(1)
	return sync.OnceFunc(func() { p.visits.Add(-1) })
}

// withLine returns the gateway of the first node, whose engine has such a line.
func withLine(t *testing.T, nodes []*cluster.Node, serve func(string, *http.Request) (*http.Response, error)) (*Gateway, http.Handler, *oneAtATime) {
	t.Helper()
	nodes[0].PromptCache = &cluster.PromptCache{}
	g, mux, line := newGateway(t, inOrder(nodes), nodes, serve), http.NewServeMux(), &oneAtATime{inside: make(chan struct{}, 1)}
	g.deps.Prompts = line
	g.deps.Engines = local.New(local.Deps{
		Log: slog.New(slog.DiscardHandler), View: func() *cluster.View { return g.deps.View() }, Engines: g.deps.Engines.(transport),
		Refresh: g.deps.Refresh, Prompts: line, Busy: func() int { return 0 }, Changed: func() {},
	})
	g.Register(mux)
	return g, mux, line
}

const (
	shortPrompt   = `{"model":"m","prompt":"hi","stream":false}`
	shortResponse = `{"response":"ok","done":true}`
)

func TestARequestLeavesTheLineWhenItEndsOrItsClientDisconnects(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var sent atomic.Int32
		_, h, line := withLine(t, testNodes("a"), func(_ string, r *http.Request) (*http.Response, error) {
			if err := r.Context().Err(); err != nil {
				return nil, err
			}
			sent.Add(1)
			time.Sleep(time.Second)
			return respond(http.StatusOK, shortResponse), nil
		})
		expect := func(when string, visits, requests int32) {
			t.Helper()
			synctest.Wait()
			if line.visits.Load() != visits || sent.Load() != requests {
				t.Errorf("%s: %d requests are in the line and %d were sent, want %d and %d", when, line.visits.Load(), sent.Load(), visits, requests)
			}
		}
		go do(h, http.MethodPost, "/api/generate", shortPrompt)
		expect("one request", 1, 1)
		ctx, disconnect := context.WithCancel(t.Context())
		go h.ServeHTTP(httptest.NewRecorder(), httptest.NewRequestWithContext(ctx, http.MethodPost, "/api/generate", strings.NewReader(shortPrompt)))
		go do(h, http.MethodPost, "/api/generate", shortPrompt)
		expect("three requests", 3, 1)
		disconnect()
		expect("after the disconnect", 2, 1)
		time.Sleep(3 * time.Second)
		expect("at the end", 0, 2)
	})
}

// slowRetries is a scheduler whose other nodes are busy for a minute.
type slowRetries struct{ inOrder }

func (s slowRetries) Acquire(ctx context.Context, c *cluster.Claim, tried []cluster.EngineID) (*cluster.Lease, error) {
	if len(tried) > 0 {
		time.Sleep(time.Minute)
	}
	return s.inOrder.Acquire(ctx, c, tried)
}

func TestARequestThatWaitsForAnotherNodeHasLeftTheLine(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		nodes := testNodes("a", "b")
		g, h, line := withLine(t, nodes, func(node string, _ *http.Request) (*http.Response, error) {
			if node == "a" {
				return respond(http.StatusBadRequest, `{"error":"the request exceeds the available context size"}`), nil
			}
			return respond(http.StatusOK, shortResponse), nil
		})
		g.deps.Scheduler = slowRetries{nodes}
		var status int
		var request sync.WaitGroup
		request.Go(func() { status = do(h, http.MethodPost, "/api/generate", shortPrompt).Code })
		time.Sleep(time.Second)
		visits := line.visits.Load()
		request.Wait()
		if visits != 0 || status != http.StatusOK {
			t.Errorf("%d requests were in the line, and the status is %d", visits, status)
		}
	})
}

func TestALoadOrAPromptThatUnloadsItsModelGoesBesideTheLine(t *testing.T) {
	for _, body := range []string{`{"model":"n"}`, `{"model":"m","prompt":"hi","stream":false,"keep_alive":0}`} {
		_, h, line := withLine(t, testNodes("a"), func(string, *http.Request) (*http.Response, error) {
			return respond(http.StatusOK, shortResponse), nil
		})
		if do(h, http.MethodPost, "/api/generate", body); line.beside.Load() != 1 || line.visits.Load() != 0 {
			t.Errorf("%s: %d requests went beside the line, and %d are still there", body, line.beside.Load(), line.visits.Load())
		}
	}
}
