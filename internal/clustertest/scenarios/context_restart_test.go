package scenarios

import (
	"context"
	"net/http"
	"net/http/httptest"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/clustertest"
	"github.com/ollamamax/ollamamax/internal/engine/enginetest"
)

func TestAQuickRestartWithASmallerDefaultWindowIsNoticed(t *testing.T) {
	for name, pause := range map[string]time.Duration{"by the next request": atOnce, "by the next probe": time.Minute} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T, c *clustertest.Cluster) {
				withDefault := func(tokens int) *enginetest.Server {
					return enginetest.New(enginetest.Config{Models: []enginetest.Model{{Name: "m"}}, Truncates: true, Context: tokens})
				}
				var running atomic.Pointer[enginetest.Server]
				running.Store(withDefault(32768))
				a := c.Start(1, inFrontOfEngine(func(_ http.Handler, w http.ResponseWriter, r *http.Request, _ []byte) {
					running.Load().ServeHTTP(w, r)
				}))[0]
				expectReadWhole(t, a, 5000)
				time.Sleep(news / 7) // between two probes

				a.StopEngine()
				running.Store(withDefault(4096))
				a.StartEngine()
				time.Sleep(pause)
				expectReadWhole(t, a, 5000)
			})
		})
	}
}

func TestARequestRightAfterOllamaHasStartedIsServed(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		a := c.Start(1, truncating)[0]
		a.StopEngine()
		c.Await("the engine to be down", func() bool { return a.View().SelfNode().Engine.Condition == cluster.EngineDown })
		time.Sleep(time.Minute + news/7) // between two probes
		a.StartEngine()
		expect(t, 200, askLong(a, 0, 20))
	})
}

func TestABrokenConnectionToARunningEngineDoesNotCountAsACrash(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		var breaks atomic.Bool
		a := c.Start(1, truncating, beforeWindow(func(*http.Request, int64) {
			if breaks.Load() {
				panic(http.ErrAbortHandler)
			}
		}))[0]
		expect(t, 200, askLong(a, 0, 20))
		time.Sleep(news)
		breaks.Store(true)
		askLong(a, 0, 9000) // it fails, because there is no other engine
		breaks.Store(false)
		time.Sleep(time.Minute)
		expectReadWhole(t, a, 9000)
	})
}

func TestPreloadingKeepsAWindowWhoseClientLeftAsItsLoadEnded(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		client, leave := context.WithCancel(t.Context())
		defer leave()
		leavesAfterLoad := inFrontOfEngine(func(engine http.Handler, w http.ResponseWriter, r *http.Request, body []byte) {
			if client.Err() != nil || !gjson.GetBytes(body, "options.num_ctx").Exists() {
				engine.ServeHTTP(w, r)
				return
			}
			engine.ServeHTTP(httptest.NewRecorder(), r)
			leave()
			<-r.Context().Done()
		})
		a := c.Start(1, truncating, leavesAfterLoad, func(s *clustertest.Setup) {
			s.Config.Models.Preload = []string{"m"}
			s.Engine.LoadTime = 40*time.Second + news/7 // it ends between two probes
		})[0]
		time.Sleep(time.Minute)
		a.AskContext(client, "POST", "/api/chat", longChat(9000, ""))
		time.Sleep(2 * time.Minute)
		expectEngine(t, a, 2, 0, 16384)
	})
}

// The node probes its Ollama before it says that a model is unknown, and a load needs such probes too.
func TestRequestsForUnknownModelsDoNotDelayOthers(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		const listing = 200 * time.Millisecond
		a := c.Start(1, truncating, inFrontOfEngine(func(engine http.Handler, w http.ResponseWriter, r *http.Request, _ []byte) {
			if r.URL.Path == "/api/tags" {
				time.Sleep(listing)
			}
			engine.ServeHTTP(w, r)
		}))[0]
		load := expect(t, 200, askLong(a, 0, 20)).Took
		time.Sleep(news)

		mistaken, stop := context.WithCancel(t.Context())
		var clients sync.WaitGroup
		defer clients.Wait()
		defer stop()
		for range 20 {
			clients.Go(func() {
				for mistaken.Err() == nil {
					a.Ask("POST", "/api/generate", `{"model":"unknown","prompt":"a"}`)
					a.Ask("POST", "/api/generate", `{"model":"unknown"}`)
					time.Sleep(atOnce)
				}
			})
		}
		time.Sleep(time.Second)
		if took := expect(t, 200, askLong(a, 0, 9000)).Took; took > load+5*listing {
			t.Errorf("the long prompt has taken %v, and the first load %v", took, load)
		}
	})
}
