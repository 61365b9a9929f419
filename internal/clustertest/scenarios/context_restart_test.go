package scenarios

import (
	"context"
	"net/http"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/clustertest"
	"github.com/ollamamax/ollamamax/internal/engine/enginetest"
)

func TestAQuickRestartWithASmallerWindowIsNoticed(t *testing.T) {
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
				if got := truncationOf(nativeChat.ask(a, 5000)); got != "4096" {
					t.Errorf("got the truncation %q, want the new window of 4096", got)
				}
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

// The node probes its Ollama before it says that a model is unknown, and a load needs such probes too.
func TestRequestsForUnknownModelsDoNotDelayOthers(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		const listing = 200 * time.Millisecond
		a := c.Start(1, onGPU(12), inFrontOfEngine(func(engine http.Handler, w http.ResponseWriter, r *http.Request, _ []byte) {
			if r.URL.Path == "/api/tags" {
				time.Sleep(listing)
			}
			engine.ServeHTTP(w, r)
		}))[0]
		load := expect(t, 200, askLong(a, 0, 20)).Took
		time.Sleep(10 * time.Minute)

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
