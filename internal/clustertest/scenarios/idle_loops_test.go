package scenarios

import (
	"fmt"
	"io/fs"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/clustertest"
)

// untilIdle is long enough for a cluster to become idle.
const untilIdle = 2 * time.Minute

// beforeEngine calls do before each request to an engine.
func beforeEngine(do func(*http.Request)) clustertest.Option {
	return func(s *clustertest.Setup) {
		s.WrapEngine = func(engine http.Handler) http.Handler {
			return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				do(r)
				engine.ServeHTTP(w, r)
			})
		}
	}
}

// behindTheNode sends a request straight to an engine, as its owner does.
func behindTheNode(t *testing.T, n *clustertest.Node, method, path, body string) {
	t.Helper()
	w := httptest.NewRecorder()
	n.Engine.ServeHTTP(w, httptest.NewRequest(method, "http://127.0.0.1"+path, strings.NewReader(body)))
	if w.Code != http.StatusOK {
		t.Fatalf("%s: %d %s", path, w.Code, w.Body)
	}
}

func modificationTimes(t *testing.T, c *clustertest.Cluster) map[string]time.Time {
	t.Helper()
	times := map[string]time.Time{}
	for _, n := range c.Nodes() {
		err := filepath.Walk(n.Config.Node.DataDir, func(path string, info fs.FileInfo, err error) error {
			if err == nil {
				times[path] = info.ModTime()
			}
			return err
		})
		if err != nil {
			t.Fatal(err)
		}
	}
	return times
}

func TestIdleNodesWriteNothingAndRarelyProbe(t *testing.T) {
	clustertest.Run(t, func(t *testing.T, c *clustertest.Cluster) {
		var requests atomic.Int64
		nodes := c.Start(2, beforeEngine(func(*http.Request) { requests.Add(1) }))
		nodes[0].Generate("m", "hello")
		time.Sleep(15 * time.Minute)
		before := modificationTimes(t, c)
		requests.Store(0)
		for range 120 {
			time.Sleep(time.Minute)
			for _, path := range []string{"/", "/api/version", "/healthz", "/readyz", "/metrics"} {
				nodes[0].Ask("GET", path, "")
			}
		}
		if daily := requests.Load() * 12 / 2; daily > 7500 {
			t.Errorf("each engine gets %d requests a day", daily)
		}
		if diff := cmp.Diff(before, modificationTimes(t, c)); diff != "" {
			t.Errorf("idle nodes wrote files:\n%s", diff)
		}
	})
}

func TestTheFirstRequestAfterAnIdlePeriodSeesWhatOwnersDid(t *testing.T) {
	for _, entry := range []string{"a", "b"} {
		t.Run("at "+entry, func(t *testing.T) {
			clustertest.Run(t, func(t *testing.T, c *clustertest.Cluster) {
				c.Start(2)
				at, pc := c.Node(entry), c.Node("b")
				idleThen := func(method, path, body string) {
					time.Sleep(5*time.Minute + untilIdle) // a loaded model expires first
					behindTheNode(t, pc, method, path, body)
				}
				idleThen("POST", "/api/copy", `{"source":"m","destination":"listed"}`)
				if r := at.Ask("GET", "/api/tags", ""); !strings.Contains(r.Body, "listed:latest") {
					t.Errorf("a new model is not listed: %v", r)
				}
				idleThen("DELETE", "/api/delete", `{"model":"listed"}`)
				if r := at.Ask("GET", "/v1/models", ""); r.Status != http.StatusOK || strings.Contains(r.Body, "listed") {
					t.Errorf("a removed model is listed: %v", r)
				}
				idleThen("POST", "/api/copy", `{"source":"m","destination":"new"}`)
				if r := at.Generate("new", "hello"); r.Status != http.StatusOK {
					t.Errorf("a prompt for a new model got %v", r)
				}
				idleThen("POST", "/api/generate", `{"model":"m"}`)
				if r := at.Ask("GET", "/api/ps", ""); !strings.Contains(r.Body, `"m:latest"`) {
					t.Errorf("a loaded model is not listed: %v", r)
				}
				time.Sleep(5*time.Minute + untilIdle)
				pc.StopEngine()
				if r := at.Generate("m", "hello"); r.Status != http.StatusOK || r.Node != "a" {
					t.Errorf("after an engine has died, a prompt got %v", r)
				}
				if got := at.View().Node(pc.ID()).Engine.Condition; got != cluster.EngineDown {
					t.Errorf("the dead engine is %s", got)
				}
			})
		})
	}
}

func TestANewModelOfASlowIdleEngineIsFound(t *testing.T) {
	clustertest.Run(t, func(t *testing.T, c *clustertest.Cluster) {
		var slow atomic.Bool
		nodes := c.Start(2, beforeEngine(func(r *http.Request) {
			if slow.Load() && r.URL.Path == "/api/tags" {
				time.Sleep(2 * time.Second)
			}
		}))
		time.Sleep(untilIdle)
		slow.Store(true)
		behindTheNode(t, nodes[1], "POST", "/api/copy", `{"source":"m","destination":"new"}`)
		if r := nodes[0].Generate("new", "hello"); r.Status != http.StatusOK {
			t.Errorf("got %v", r)
		}
	})
}

func TestAPromptForALoadedModelDoesNotWaitForIdleNodes(t *testing.T) {
	clustertest.Run(t, func(t *testing.T, c *clustertest.Cluster) {
		nodes := c.Start(2, clustertest.Only("b", clustertest.Models("other")))
		usual := nodes[0].Generate("m", "hello").Took
		time.Sleep(untilIdle)
		nodes[1].Isolate()
		if r := nodes[0].Generate("m", "hello"); r.Status != http.StatusOK || r.Took > usual {
			t.Errorf("took %v instead of %v: %v", r.Took, usual, r)
		}
	})
}

func TestOneEntryNodeInUseKeepsTheOtherNodesFresh(t *testing.T) {
	clustertest.Run(t, func(t *testing.T, c *clustertest.Cluster) {
		nodes := c.Start(2)
		time.Sleep(untilIdle)
		for i := range 20 {
			name := fmt.Sprint("copy-", i)
			behindTheNode(t, nodes[1], "POST", "/api/copy", `{"source":"m","destination":"`+name+`"}`)
			time.Sleep(6 * time.Second)
			if r := nodes[0].Ask("GET", "/api/tags", ""); !strings.Contains(r.Body, name+":") {
				t.Fatalf("%s is not listed: %v", name, r)
			}
		}
	})
}

func TestAFurtherEntryNodeDoesNotAskTheNodesThatAreFresh(t *testing.T) {
	clustertest.Run(t, func(t *testing.T, c *clustertest.Cluster) {
		nodes := c.Start(3)
		time.Sleep(untilIdle)
		nodes[0].Ask("GET", "/api/tags", "")
		time.Sleep(5 * time.Second)
		nodes[2].Isolate() // asking it would take long
		if r := nodes[1].Ask("GET", "/api/tags", ""); r.Status != http.StatusOK || r.Took > 100*time.Millisecond {
			t.Errorf("took %v: %v", r.Took, r)
		}
	})
}
