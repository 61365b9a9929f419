package gateway

import (
	"context"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// oneAtATime is a Prompts whose line admits one request at a time.
type oneAtATime struct {
	noFiles
	inside chan struct{}
	visits atomic.Int32 // requests that have entered and not left
}

func (*oneAtATime) MakeWay(context.Context, string, string, bool) {}

func (*oneAtATime) Around(_ context.Context, _ cluster.Target, s cluster.Sending) (*http.Response, *cluster.Restored, error) {
	resp, err := s.Prompt()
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

// withLine returns the gateway of the first node, whose engine has such a line.
func withLine(t *testing.T, nodes []*cluster.Node, serve func(string, *http.Request) (*http.Response, error)) (*Gateway, http.Handler, *oneAtATime) {
	t.Helper()
	nodes[0].PromptCache = &cluster.PromptCache{}
	g, mux, line := newGateway(t, inOrder(nodes), nodes, serve), http.NewServeMux(), &oneAtATime{inside: make(chan struct{}, 1)}
	g.deps.Prompts = line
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
