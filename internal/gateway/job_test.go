package gateway

import (
	"context"
	"io"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/dialect"
)

// byWindow lends a successor only an engine with the context window that the claim needs, and never that of the node a.
type byWindow struct{ inOrder }

func (s byWindow) Acquire(ctx context.Context, c *cluster.Claim, tried []cluster.EngineID) (*cluster.Lease, error) {
	if !c.GoesFirst() {
		return s.inOrder.Acquire(ctx, c, tried)
	}
	if lease := s.Try(c, tried); lease != nil {
		return lease, nil
	}
	return nil, cluster.ErrNobody
}

func (s byWindow) Try(c *cluster.Claim, tried []cluster.EngineID) *cluster.Lease {
	small := func(n *cluster.Node) bool { return n.Loaded[0].ContextLength < c.MinContext }
	return slices.DeleteFunc(slices.Clone(s.inOrder), small).Try(c, append(slices.Clip(tried), cluster.EngineID{Node: "a"}))
}

func TestASuccessorNeedsTheContextWindowThatTheFailedEngineHad(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		nodes, unloaded := testNodes("a", "b"), testNodes("a", "b")
		nodes[0].Loaded[0].ContextLength, nodes[1].Loaded[0].ContextLength = 32768, 2048
		unloaded[0].Loaded, unloaded[1] = nil, nodes[1]
		var view atomic.Pointer[cluster.View]
		view.Store(cluster.NewView("a", time.Time{}, nodes))
		g := newGateway(t, byWindow{nodes}, nodes, func(node string, r *http.Request) (*http.Response, error) {
			if node == "b" {
				t.Errorf("the engine that would truncate the prompt got %s", r.URL.Path)
			}
			time.AfterFunc(time.Second, func() { view.Store(cluster.NewView("a", time.Time{}, unloaded)) })
			return streamOf(dialect.Generate, twoRecords[dialect.Generate][0]+errorRecord(dialect.Generate, runnerDied)), nil
		})
		g.deps.View = view.Load
		mux := http.NewServeMux()
		g.Register(mux)

		w := do(mux, "POST", "/api/generate", `{"model":"m","prompt":"`+strings.Repeat("word ", 8000)+`"}`)
		const want = "no other node could resume it: no other healthy node has the same model and room for the request"
		if !strings.Contains(w.Body.String(), want) {
			t.Errorf("the client got %s, want %q", w.Body, want)
		}
	})
}

func TestAResponseWithoutAStreamStartsOverIfNoWindowCanResumeIt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		nodes := testNodes("a", "b")
		nodes[0].Loaded[0].ContextLength = 32768
		nodes[1].Loaded[0].ContextLength = 16384
		records := twoRecords[dialect.Generate]
		h := gatewayOf(t, byWindow{nodes}, nodes, func(node string, _ *http.Request) (*http.Response, error) {
			if node == "a" {
				return streamOf(dialect.Generate, records[0]+errorRecord(dialect.Generate, runnerDied)), nil
			}
			return streamOf(dialect.Generate, `{"response":"new","done":false}`+"\n"+records[1]), nil
		})

		// The prompt fits b, but its size in bytes does not prove that.
		w := do(h, "POST", "/api/generate", `{"model":"m","stream":false,"prompt":"`+strings.Repeat("word ", 8000)+`"}`)
		if gjson.Get(w.Body.String(), "response").Str != "new" {
			t.Errorf("got %d %s, want the response of b", w.Code, w.Body)
		}
	})
}

func TestARequestThatStartsOverWithoutAStreamKeepsTheModelBehindItsAlias(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		nodes := testNodes("a")
		nodes[0].Engine.Routes = []string{dialect.ChatCompletionsRoute}
		var models []string
		h := gatewayOf(t, withAlias{byRoute{nodes}}, nodes, func(_ string, r *http.Request) (*http.Response, error) {
			body, _ := io.ReadAll(r.Body)
			models = append(models, gjson.GetBytes(body, "model").Str)
			if gjson.GetBytes(body, "stream").Bool() {
				return streamOf(dialect.ChatCompletions, chatChunk+muteChunk), nil
			}
			return respond(500, `{"error":{"message":"`+badXML+`"}}`), nil
		})

		const body = `{"model":"best","messages":[{"role":"user","content":"x"}],"tools":[{"type":"function","function":{"name":"f"}}]}`
		w := do(h, "POST", dialect.ChatCompletionsRoute, body)
		if !slices.Equal(models, []string{"m", "m"}) || !strings.Contains(w.Body.String(), badXML) {
			t.Errorf("the engine was asked for %q, and the client got %s", models, w.Body)
		}
	})
}

func TestAResponseThatBreaksAtTheLastResortStartsOverAtTheNextProvider(t *testing.T) {
	inFallbackCluster(t, func(t *testing.T, h *fallbackCluster) {
		h.set(func(_, b *cluster.Node) {
			b.OtherEngines[0].Models[0].Digest = ""
			second := b.OtherEngines[0]
			second.Engine = new(*second.Engine)
			second.Engine.Name, second.Engine.Fallback = "second", new(*second.Engine.Fallback)
			b.OtherEngines = append(b.OtherEngines, second)
		})
		h.home = refusedDial
		h.office = func(r *http.Request) (*http.Response, error) {
			if r.URL.Host == "office" {
				return breaksOff(r)
			}
			return nil, nil
		}
		if got := <-h.begin(clientRequest{body: `{"model":"m","prompt":"secret","stream":false}`}); got.left != "second" || got.by != "office" {
			t.Errorf("%+v", got)
		}
	})
}

// noRoomForRetries refuses every claim but the first.
type noRoomForRetries struct{ inOrder }

func (s noRoomForRetries) Acquire(ctx context.Context, c *cluster.Claim, tried []cluster.EngineID) (*cluster.Lease, error) {
	if c.Purpose == cluster.ForRetry {
		return nil, &cluster.NoRoomError{Why: "the deadline is too near", RetryAfter: 3 * time.Second}
	}
	return s.inOrder.Acquire(ctx, c, tried)
}

func TestARetryThatTheQueueRefusesSaysSo(t *testing.T) {
	nodes := testNodes("a", "b")
	h := gatewayOf(t, noRoomForRetries{nodes}, nodes, func(string, *http.Request) (*http.Response, error) {
		return nil, io.ErrUnexpectedEOF
	})
	w := do(h, "POST", "/api/generate", `{"model":"m","prompt":"x"}`)
	if w.Code != http.StatusServiceUnavailable || w.Header().Get("Retry-After") != "3" || !strings.Contains(w.Body.String(), "deadline") {
		t.Errorf("the client got %d %v %s", w.Code, w.Header(), w.Body)
	}
}
