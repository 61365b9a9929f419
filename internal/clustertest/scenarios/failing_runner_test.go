package scenarios

import (
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/clustertest"
)

// failingRunner is an engine whose model m stays loaded after a GPU error, and fails every prompt.
type failingRunner struct {
	promptsFail, loadsFail atomic.Bool
	afterUnload            func()
}

// start returns a node on which m is pinned, and has just begun to fail.
func (f *failingRunner) start(t *testing.T, c *clustertest.Cluster) *clustertest.Node {
	t.Helper()
	a := c.Start(1, desktop(12), inFrontOfEngine(f.serve))[0]
	expect(t, 200, a.Generate("m", "a"))
	expect(t, 200, a.Ask("POST", "/api/generate", `{"model":"m","keep_alive":-1}`))
	time.Sleep(news)
	f.promptsFail.Store(true)
	return a
}

func (f *failingRunner) serve(engine http.Handler, w http.ResponseWriter, r *http.Request, body []byte) {
	runsModel := r.URL.Path == "/api/generate" || r.URL.Path == "/api/embed"
	switch {
	case !runsModel:
	case gjson.GetBytes(body, "keep_alive").Raw == "0":
		f.afterUnload()
	case f.loadsFail.Load():
		http.Error(w, `{"error":"error loading model"}`, http.StatusInternalServerError)
		return
	case f.promptsFail.Load() && gjson.GetBytes(body, "prompt").Str != "":
		http.Error(w, `{"error":"Compute error."}`, http.StatusInternalServerError)
		return
	}
	engine.ServeHTTP(w, r)
}

// failFor sends prompts for some time, each of which must get the engine's own error.
func failFor(t *testing.T, n *clustertest.Node, every, lasting time.Duration) {
	t.Helper()
	for began := time.Now(); time.Since(began) < lasting; time.Sleep(every) {
		if r := n.Generate("m", "a"); r.Status != 500 || !strings.Contains(r.Body, "Compute error.") {
			t.Fatalf("got %v, want the engine's own error", r)
		}
	}
}

func TestAPinnedRunnerThatFailsEveryPromptIsReloaded(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		var f failingRunner
		f.afterUnload = func() { f.promptsFail.Store(false) }
		a := f.start(t, c)
		failFor(t, a, 3*time.Second, 10*time.Second)

		time.Sleep(time.Minute)
		expectPinned(t, a, "m")
		expect(t, 200, a.Generate("m", "a"))
		expectLoads(t, a, "m m")
	})
}

func TestARunnerThatFailsAgainCausesNoLoopOfReloads(t *testing.T) {
	for _, every := range []time.Duration{20 * time.Second, 10 * time.Minute} {
		t.Run(every.String(), func(t *testing.T) {
			simulate(t, func(t *testing.T, c *clustertest.Cluster) {
				f := failingRunner{afterUnload: func() {}}
				a := f.start(t, c)
				failFor(t, a, every, 2*time.Hour)
				expectLoads(t, a, "m m m")
				expectPinned(t, a, "m")
			})
		})
	}
}

func TestAPinOutlastsAReloadThatFails(t *testing.T) {
	for name, tc := range map[string]struct {
		keepAlive string // of the request that loads the model again
		isPinned  bool
	}{
		"the next load gets it back":     {"null", true},
		"a newer keep_alive replaces it": {`"1m"`, false},
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T, c *clustertest.Cluster) {
				var f failingRunner
				f.afterUnload = func() { f.loadsFail.Store(true) }
				a := f.start(t, c)
				failFor(t, a, 3*time.Second, 10*time.Second)
				time.Sleep(20 * time.Minute)
				expectInMemory(t, a, "m", false)

				f.promptsFail.Store(false)
				f.loadsFail.Store(false)
				expect(t, 200, a.Ask("POST", "/api/generate", `{"model":"m","prompt":"a","keep_alive":`+tc.keepAlive+`}`))
				time.Sleep(10 * time.Minute)
				expectInMemory(t, a, "m", tc.isPinned)
			})
		})
	}
}

func TestARepairLeavesClientsTheEnginesKeepAlive(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		f := failingRunner{afterUnload: func() {}}
		f.loadsFail.Store(true)
		a := c.Start(1, desktop(12), inFrontOfEngine(f.serve))[0]
		for range 4 {
			expect(t, 500, a.Generate("m", "a"))
			time.Sleep(2 * time.Second)
		}

		f.loadsFail.Store(false)
		for i := 0; i < 60 && !isInMemory(a, "m"); i++ {
			time.Sleep(4 * time.Second)
		}
		expectInMemory(t, a, "m", true)

		// Ollama alone keeps the model for five minutes after this request.
		time.Sleep(5 * time.Second)
		expect(t, 200, a.Generate("m", "a"))
		time.Sleep(2 * time.Minute)
		expectInMemory(t, a, "m", true)
	})
}
