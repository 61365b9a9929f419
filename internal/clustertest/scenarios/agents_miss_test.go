package scenarios

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/clustertest"
	"github.com/ollamamax/ollamamax/internal/dialect"
	"github.com/ollamamax/ollamamax/internal/engine/enginetest"
)

func TestAnEvictionBetweenAPrefixAndItsPromptStopsPrefixesOnlyUntilTheNextLoad(t *testing.T) {
	t.Parallel()
	for _, route := range []string{dialect.ChatCompletionsRoute, dialect.MessagesRoute} {
		t.Run(route, func(t *testing.T) {
			simulate(t, func(t *testing.T, c *clustertest.Cluster) {
				e := &agentsEngine{t: t, route: route}
				var hasEvicted atomic.Bool
				evictsOnce := func(engine http.Handler) http.Handler {
					return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
						e.mu.Lock()
						followsPrefix := len(e.raw) > 0 && r.URL.Path == route
						e.mu.Unlock()
						if followsPrefix && hasEvicted.CompareAndSwap(false, true) {
							time.Sleep(10 * time.Second)
							unload := httptest.NewRequest("POST", dialect.GenerateRoute, strings.NewReader(`{"model":"m","keep_alive":0}`))
							engine.ServeHTTP(httptest.NewRecorder(), unload)
						}
						engine.ServeHTTP(w, r)
					})
				}
				e.node = c.Start(1, func(s *clustertest.Setup) {
					new(codingSession).setUp(s)
					s.Engine.Slots = 4
					s.Engine.Models = []enginetest.Model{{Name: "m", Tools: true, SlidingWindow: 512, Pace: enginetest.Pace{Prefill: 2000}}}
					s.WrapEngine = func(engine http.Handler) http.Handler { return e.wrap(evictsOnce(engine)) }
				})[0]

				var prefixes []int
				for _, system := range []string{"brief", "kind", "calm"} {
					for task := range 3 {
						e.ask(system, longTask(task))
						time.Sleep(time.Second)
					}
					expect(t, 200, e.node.Ask("POST", dialect.GenerateRoute, `{"model":"m","keep_alive":0}`))
					time.Sleep(2 * time.Minute)
					raw, _ := e.take()
					prefixes = append(prefixes, len(raw))
				}
				if !hasEvicted.Load() || prefixes[2] == 0 {
					t.Errorf("got these numbers of prefixes from three runners: %v, want some from the last", prefixes)
				}
			})
		})
	}
}
