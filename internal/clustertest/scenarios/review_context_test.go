package scenarios

import (
	"context"
	"sync"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/clustertest"
	"github.com/ollamamax/ollamamax/internal/engine/enginetest"
)

// reviewMorning is afterADocument with other settings.
func reviewMorning(t *testing.T, c *clustertest.Cluster, document int, options ...clustertest.Option) *clustertest.Node {
	n := c.Start(1, append([]clustertest.Option{onGPU(12), withEmbedder}, options...)...)[0]
	expectReadWhole(t, n, 100)
	expectReadWhole(t, n, document)
	time.Sleep(10 * time.Minute)

	expect(t, 200, n.Ask("POST", "/api/chat", longChat(100, `"keep_alive":"1h",`)))
	time.Sleep(news)
	return n
}

func reviewLargeModel(s *clustertest.Setup) {
	clustertest.GPU(16)(s)
	s.Engine.Models[0] = enginetest.Model{Name: "m", Size: 13000 << 20, PerToken: 32 << 10}
}

func TestReviewGivingWayEvictsNoModel(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		n := reviewMorning(t, c, 50_000, reviewLargeModel)
		expect(t, 200, n.Ask("POST", "/api/embed", `{"model":"other","input":"a note","keep_alive":"1h"}`))
		time.Sleep(2 * time.Minute)

		if got := residenceOf(t, n, "other"); got.window == 0 {
			t.Errorf("the embedding model is gone; loads: %v, windows: %v", loadsFrom(n, 0), windowsOf(n))
		}
	})
}

func TestReviewAChatDoesNotWaitForTheEndOfAnEmbeddingJob(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		n := reviewMorning(t, c, 50_000, reviewLargeModel)

		// The indexer uses Ollama directly, and always has a request waiting.
		job, stop := context.WithTimeout(t.Context(), 4*time.Minute)
		var threads sync.WaitGroup
		defer threads.Wait()
		defer stop()
		for range 2 {
			threads.Go(func() {
				for job.Err() == nil {
					askDirectly(t, n, "/api/embed", embedNote)
					time.Sleep(time.Millisecond)
				}
			})
		}

		time.Sleep(40 * time.Second)
		began := time.Now()
		r := n.Ask("POST", "/api/chat", longChat(100, ""))
		if took := time.Since(began); took > 30*time.Second {
			t.Errorf("a short chat took %v and got %d; loads: %v, windows: %v", took, r.Status, loadsFrom(n, 0), windowsOf(n))
		}
	})
}

func TestReviewAModelThatIsMeantForTheCPUCausesNoLoad(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		n := afterADocument(t, c)
		before := len(n.Engine.Loads())
		expect(t, 200, n.Ask("POST", "/api/embed", `{"model":"other","input":"a note","options":{"num_gpu":0}}`))
		time.Sleep(2 * time.Minute)

		if got := loadsFrom(n, before); len(got) != 1 {
			t.Errorf("got the loads %v, want only the embedding model's; windows: %v", got, windowsOf(n))
		}
	})
}

func TestReviewAPinSurvivesTheNodesRestartWhileAWindowGivesWay(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		n := reviewMorning(t, c, 40_000, func(s *clustertest.Setup) { s.Engine.LoadTime = 40 * time.Second })
		expect(t, 200, n.Ask("POST", "/api/chat", longChat(100, `"keep_alive":-1,`)))
		time.Sleep(news)
		expect(t, 200, n.Ask("POST", "/api/embed", embedNote))
		time.Sleep(15 * time.Second)
		n.Restart()
		time.Sleep(2 * time.Minute)

		if got := residenceOf(t, n, "m"); !got.pinned {
			t.Errorf("m is loaded as %+v, want it pinned", got)
		}
	})
}

func TestReviewADirectStopIsNotUndone(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		n := afterADocument(t, c)
		expect(t, 200, n.Ask("POST", "/api/embed", embedNote))
		time.Sleep(1500 * time.Millisecond)
		askDirectly(t, n, "/api/generate", `{"model":"m","keep_alive":0}`)
		time.Sleep(20 * time.Minute)

		if got := residenceOf(t, n, "m"); got.window != 0 {
			t.Errorf("m is loaded as %+v after its stop; windows: %v", got, windowsOf(n))
		}
	})
}

func TestReviewAPinSurvivesADirectResponseWhileAWindowGivesWay(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		n := reviewMorning(t, c, 45_000, func(s *clustertest.Setup) {
			s.Engine.Models[1].Embedding = false
			s.Engine.TokenGap = 100 * time.Millisecond
			s.Engine.Length = 600
		})
		expect(t, 200, n.Ask("POST", "/api/generate", `{"model":"other","prompt":"a title","keep_alive":-1,"options":{"num_predict":2}}`))
		time.Sleep(time.Second)
		askDirectly(t, n, "/api/generate", `{"model":"other","prompt":"a story"}`)
		time.Sleep(2 * time.Minute)

		if got := residenceOf(t, n, "other"); !got.pinned {
			t.Errorf("the other model is loaded as %+v, want it pinned; loads: %v", got, loadsFrom(n, 0))
		}
	})
}

func TestReviewAnAgentBesideAnotherModelIsNotReloadedWithEachTurn(t *testing.T) {
	for name, tc := range map[string]struct {
		size, perToken int64
		first          int
		timed          bool
	}{
		"an 8B model": {4418 << 20, 128 << 10, 24_000, true},
		"a 14B model": {8600 << 20, 64 << 10, 5000, true},
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T, c *clustertest.Cluster) {
				n := c.Start(1, onGPU(12), withEmbedder, func(s *clustertest.Setup) {
					s.Engine.Models[0] = enginetest.Model{Name: "m", Size: tc.size, PerToken: tc.perToken}
					s.Engine.GPU.Timed = tc.timed
				})[0]
				expectReadWhole(t, n, 100)
				for tokens := tc.first; tokens <= tc.first+21_000; tokens += 1500 {
					expect(t, 200, n.Ask("POST", "/api/embed", embedNote))
					time.Sleep(news)
					expectReadWhole(t, n, tokens)
				}
				expectFewLoads(t, n, 5)
			})
		})
	}
}

func TestReviewAWindowThatEvictsAnIdleModelHoldsTheResponse(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		n := c.Start(1, onGPU(12))[0]
		expectReadWhole(t, n, 100)
		expect(t, 200, n.Generate("other", "a title"))
		time.Sleep(3 * time.Minute)

		expect(t, 200, n.Ask("POST", "/api/chat", longChat(24_000, `"options":{"num_predict":4000},`)))
		if got := residenceOf(t, n, "m"); got.window < 28_000 {
			t.Errorf("m is loaded as %+v for 24,000 tokens and a response of 4,000; the other model as %+v", got, residenceOf(t, n, "other"))
		}
	})
}
