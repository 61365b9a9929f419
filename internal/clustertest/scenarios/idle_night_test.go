package scenarios

import (
	"net/http"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/ollamamax/ollamamax/internal/clustertest"
)

func TestWhatLeavesANodeIdle(t *testing.T) {
	const span = 5 * time.Minute
	monitor := func(path string) func(*clustertest.Cluster, *laptop) {
		return func(c *clustertest.Cluster, l *laptop) {
			for range span / time.Minute {
				if r := c.Node("a").Ask("GET", path, ""); r.Status != http.StatusOK {
					l.t.Errorf("got %v", r)
				}
				time.Sleep(time.Minute)
			}
		}
	}
	for name, during := range map[string]func(*clustertest.Cluster, *laptop){
		"health":  monitor("/api/v1/health"),
		"metrics": monitor("/api/v1/metrics"),
		"connect": func(_ *clustertest.Cluster, l *laptop) {
			defer l.connect()()
			time.Sleep(span)
		},
	} {
		t.Run(name, func(t *testing.T) {
			var requests atomic.Int64
			withLaptop(t, func(t *testing.T, c *clustertest.Cluster, l *laptop) {
				time.Sleep(untilIdle)
				requests.Store(0)
				during(c, l)
				checkIdleProbes(t, requests.Load(), span)
			}, clustertest.Only("b", beforeEngine(func(*http.Request) { requests.Add(1) })))
		})
	}
}

func checkIdleProbes(t *testing.T, requests int64, span time.Duration) {
	t.Helper()
	if daily := requests * int64(24*time.Hour/span); daily > 7500 {
		t.Errorf("the engine gets %d requests a day", daily)
	}
}

func TestANodeIsIdleWhileTheOthersAreOff(t *testing.T) {
	clustertest.Run(t, func(t *testing.T, c *clustertest.Cluster) {
		var requests atomic.Int64
		counted := clustertest.Only("a", beforeEngine(func(*http.Request) { requests.Add(1) }))
		nodes := c.Start(3, counted, clustertest.Only("b", comesAndGoes), clustertest.Only("c", comesAndGoes))
		awaitOnlyVoter(c, nodes[0])
		nodes[0].Generate("m", "hello")
		nodes[1].PowerOff()
		nodes[2].Stop()
		time.Sleep(20 * time.Minute)
		before := modificationTimes(t, c)
		requests.Store(0)
		time.Sleep(time.Hour)
		checkIdleProbes(t, requests.Load(), time.Hour)
		if diff := cmp.Diff(before, modificationTimes(t, c)); diff != "" {
			t.Errorf("the node wrote files:\n%s", diff)
		}
	})
}

// `ollama run` asks for /api/show before each prompt.
func TestShowForALoadedModelDoesNotWaitForIdleNodes(t *testing.T) {
	clustertest.Run(t, func(t *testing.T, c *clustertest.Cluster) {
		nodes := c.Start(2, clustertest.Only("b", clustertest.Models("other")))
		nodes[0].Generate("m", "hello")
		usual := nodes[0].Ask("POST", "/api/show", `{"model":"m"}`).Took
		time.Sleep(untilIdle)
		nodes[1].Isolate()
		if r := nodes[0].Ask("POST", "/api/show", `{"model":"m"}`); r.Status != http.StatusOK || r.Took > usual {
			t.Errorf("status %d after %v instead of %v", r.Status, r.Took, usual)
		}
	})
}

func TestShowDoesNotWaitForANodeThatHasJustGoneToSleep(t *testing.T) {
	clustertest.Run(t, func(t *testing.T, c *clustertest.Cluster) {
		nodes := c.Start(2, clustertest.Only("b", clustertest.Models("other")))
		nodes[0].Generate("other", "hello")
		nodes[1].Isolate()
		if r := nodes[0].Ask("POST", "/api/show", `{"model":"other"}`); r.Status != http.StatusOK || r.Took > 20*time.Second {
			t.Errorf("got status %d after %v, want a description as soon as the node counts as dead", r.Status, r.Took)
		}
	})
}
