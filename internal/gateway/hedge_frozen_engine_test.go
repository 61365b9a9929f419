package gateway

import (
	"context"
	"net/http"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

func TestAFrozenEngineHoldsUpNothingThatOthersCanDo(t *testing.T) {
	const blob = "/api/blobs/sha256:29fdb92e57cf0827ded04ae6461b5931d01fa595843f55d36f5b275a52087dd2"
	for _, tc := range []struct {
		name, method, path, body string
		asked                    string
		status                   int
	}{
		{"what another knows too", "POST", "/api/show", `{"model":"m"}`, "ab", 200},
		{"what the path names", "GET", "/v1/models/m", "", "ab", 200},
		{"a deletion, which is the own engine's affair", "DELETE", "/api/delete", `{"model":"m"}`, "a", 502},
		{"an unload", "POST", "/api/generate", `{"model":"m","keep_alive":0}`, "ab", 502},
		{"a blob that may be there", "HEAD", blob, "", "ab", 200},
	} {
		t.Run(tc.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				began := time.Now()
				asked := make(chan string, 10)
				nodes := testNodes("a", "b")
				h := gatewayOf(t, inOrder(nodes), nodes, func(node string, r *http.Request) (*http.Response, error) {
					asked <- node
					if node == "a" {
						<-r.Context().Done()
						return nil, r.Context().Err()
					}
					return respond(200, "{}"), nil
				})
				w := do(h, tc.method, tc.path, tc.body)
				close(asked)
				seen := map[string]bool{}
				for node := range asked {
					seen[node] = true
				}
				if len(seen) != len(tc.asked) || w.Code != tc.status || time.Since(began) > 2*everyNodeTimeout {
					t.Errorf("asked %v, %d %s after %v", seen, w.Code, w.Body, time.Since(began))
				}
			})
		})
	}
}

func TestWhatTakesLongByNatureHasItsTime(t *testing.T) {
	for _, path := range []string{"/api/pull", "/api/push", "/api/create"} {
		synctest.Test(t, func(t *testing.T) {
			h := testGateway(t, func(_ string, r *http.Request) (*http.Response, error) {
				select {
				case <-time.After(time.Hour):
				case <-r.Context().Done():
					return nil, context.Cause(r.Context())
				}
				return respond(200, "{}"), nil
			})
			if w := do(h, "POST", path, `{"model":"m"}`); w.Code != 200 {
				t.Errorf("%s: %d %s", path, w.Code, w.Body)
			}
		})
	}
}

func TestAnOutdatedReplicaStandsInForAnEngineThatFailsItsHealthChecks(t *testing.T) {
	for _, tc := range []struct {
		path      string
		condition cluster.EngineCondition
		want      string
	}{
		{"/v1/completions", cluster.EngineSilent, "b"},
		{"/v1/completions", cluster.EngineReady, "a"},
		{"/v1/embeddings", cluster.EngineSilent, "a"},
	} {
		synctest.Test(t, func(t *testing.T) {
			nodes := testNodes("a", "b")
			nodes[0].Engine.Condition = tc.condition
			nodes[1].Models[0].Digest = "other"
			outdated(nodes[1])
			var asked string
			g := scheduled(t, nodes, func(node string, _ *http.Request) (*http.Response, error) {
				asked = node
				return respond(200, "{}"), nil
			})
			agreeOn(g, "m", nodes[0].Models[0].Digest)
			h := http.NewServeMux()
			g.Register(h)

			do(h, "POST", tc.path, `{"model":"m","prompt":"hi","input":"hi"}`)
			if asked != tc.want {
				t.Errorf("%s went to %q while a was %s, want %s", tc.path, asked, tc.condition, tc.want)
			}
		})
	}
}

// An engine that swaps fails its health checks too. The first request is inside it, and the later ones are queued.
func TestOnlyAnIdenticalModelStandsInForAUsersOwnOnASilentEngine(t *testing.T) {
	for _, tc := range []struct {
		name      string
		condition cluster.EngineCondition
		identical bool
		want      string
	}{
		{"another version", cluster.EngineSilent, false, "a"},
		{"an identical model", cluster.EngineSilent, true, "b"},
		{"the engine is down", cluster.EngineDown, false, "b"},
	} {
		synctest.Test(t, func(t *testing.T) {
			nodes := testNodes("a", "b")
			nodes[0].Engine.Condition = tc.condition
			nodes[0].Models[0].Tags = []byte(`{"details":{"parent_model":"base:latest"}}`)
			if !tc.identical {
				outdated(nodes[1]).Models[0].Digest = "other"
			}
			g := scheduled(t, nodes, func(node string, r *http.Request) (*http.Response, error) {
				if node == "a" {
					select {
					case <-time.After(40 * time.Second):
					case <-r.Context().Done():
						return nil, r.Context().Err()
					}
				}
				return respond(200, `{"model":"m","response":"`+node+`","done":true}`+"\n", "Content-Type", "application/x-ndjson"), nil
			})
			agreeOn(g, "m", nodes[0].Models[0].Digest)
			h := http.NewServeMux()
			g.Register(h)

			var clients sync.WaitGroup
			for range 4 {
				clients.Go(func() {
					began := time.Now()
					w := do(h, "POST", "/api/generate", `{"model":"m","prompt":"hi"}`)
					if !strings.Contains(w.Body.String(), `"response":"`+tc.want+`"`) {
						t.Errorf("%s: want the response of %s, got after %v: %s", tc.name, tc.want, time.Since(began), w.Body)
					}
				})
			}
			clients.Wait()
		})
	}
}
