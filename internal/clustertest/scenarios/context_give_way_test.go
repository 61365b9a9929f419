package scenarios

import (
	"context"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/clustertest"
	"github.com/ollamamax/ollamamax/internal/engine/enginetest"
)

const embedNote = `{"model":"other","input":"a note"}`

// withEmbedder makes the other model an embedding model, which spills beside a window that fills the GPU.
func withEmbedder(s *clustertest.Setup) {
	s.Engine.Models[1] = enginetest.Model{Name: "other", Size: 600 << 20, PerToken: 1 << 10, Embedding: true}
	s.Engine.FirstToken = 200 * time.Millisecond
}

// afterADocument returns a node on which a short chat has loaded m with a usual window that fills the GPU, for an hour.
func afterADocument(t *testing.T, c *clustertest.Cluster, tokens int, options ...clustertest.Option) *clustertest.Node {
	n := c.Start(1, append([]clustertest.Option{onGPU(12), withEmbedder}, options...)...)[0]
	expectReadWhole(t, n, 100)
	expectReadWhole(t, n, tokens)
	time.Sleep(10 * time.Minute)

	expect(t, 200, n.Ask("POST", "/api/chat", longChat(100, `"keep_alive":"1h",`)))
	time.Sleep(news)
	return n
}

// loadsFrom returns the models that the engine has loaded after its first ones.
func loadsFrom(n *clustertest.Node, first int) (models []string) {
	for _, l := range n.Engine.Loads()[first:] {
		models = append(models, l.Model)
	}
	return models
}

func TestAGuessedWindowGivesWayOnceAndBothModelsKeepTheirKeepAlive(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		n := afterADocument(t, c, 40_000)
		before := len(n.Engine.Loads())
		expect(t, 200, n.Ask("POST", "/api/embed", `{"model":"other","input":"a note","keep_alive":-1}`))
		time.Sleep(30 * time.Minute)

		if got := residenceOf(t, n, "other"); got.spilled || !got.pinned {
			t.Errorf("the embedding model is loaded as %+v, want it pinned on the GPU", got)
		}
		expectSpill(t, n, false)
		expectReadWhole(t, n, 100)
		if got, want := loadsFrom(n, before), []string{"other:latest", "m:latest", "other:latest"}; !slices.Equal(got, want) {
			t.Errorf("got the loads %v, want %v", got, want)
		}
	})
}

func TestAGuessedWindowGivesWayToAJobThatNeverPauses(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		n := afterADocument(t, c, 40_000)

		job, stop := context.WithCancel(t.Context())
		var threads sync.WaitGroup
		defer threads.Wait()
		defer stop()
		for range 4 {
			threads.Go(func() {
				for job.Err() == nil {
					expect(t, 200, n.Ask("POST", "/api/embed", embedNote))
				}
			})
		}

		time.Sleep(time.Minute)
		if got := residenceOf(t, n, "other"); got.window == 0 || got.spilled {
			t.Errorf("the embedding model is loaded as %+v, want it on the GPU", got)
		}
	})
}

func TestWhatAGuessedWindowReloadsDependsOnWhatPeopleHaveDone(t *testing.T) {
	embed := func(t *testing.T, n *clustertest.Node) { expect(t, 200, n.Ask("POST", "/api/embed", embedNote)) }
	for name, tc := range map[string]struct {
		do   func(*testing.T, *clustertest.Node)
		want []string
	}{
		"a prompt has needed it": {func(t *testing.T, n *clustertest.Node) {
			expectReadWhole(t, n, 40_000)
			embed(t, n)
		}, []string{"other:latest"}},
		"it is stopped just then": {func(t *testing.T, n *clustertest.Node) {
			embed(t, n)
			time.Sleep(time.Second)
			expect(t, 200, n.Ask("POST", "/api/generate", `{"model":"m","keep_alive":0}`))
		}, []string{"other:latest"}},
		"another program has loaded the other model": {func(t *testing.T, n *clustertest.Node) {
			askDirectly(t, n, "/api/embed", embedNote)
		}, []string{"other:latest"}},
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T, c *clustertest.Cluster) {
				n := afterADocument(t, c, 40_000)
				before := len(n.Engine.Loads())
				tc.do(t, n)
				time.Sleep(2 * time.Minute)

				if got := loadsFrom(n, before); !slices.Equal(got, tc.want) {
					t.Errorf("got the loads %v, want %v", got, tc.want)
				}
			})
		})
	}
}

// largeModel takes so much of its GPU that Ollama evicts any other model to load it.
func largeModel(s *clustertest.Setup) {
	clustertest.GPU(16)(s)
	s.Engine.Models[0] = enginetest.Model{Name: "m", Size: 13000 << 20, PerToken: 32 << 10}
}

func TestGivingWayEvictsNoModel(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		n := afterADocument(t, c, 50_000, largeModel)
		expect(t, 200, n.Ask("POST", "/api/embed", `{"model":"other","input":"a note","keep_alive":"1h"}`))
		time.Sleep(2 * time.Minute)

		if got := residenceOf(t, n, "other"); got.window == 0 {
			t.Errorf("the embedding model is gone; loads: %v, windows: %v", loadsFrom(n, 0), windowsOf(n))
		}
	})
}

func TestAChatDoesNotWaitForTheEndOfAnEmbeddingJob(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		n := afterADocument(t, c, 50_000, largeModel)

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

func TestAModelThatIsMeantForTheCPUCausesNoLoad(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		n := afterADocument(t, c, 40_000)
		before := len(n.Engine.Loads())
		expect(t, 200, n.Ask("POST", "/api/embed", `{"model":"other","input":"a note","options":{"num_gpu":0}}`))
		time.Sleep(2 * time.Minute)

		if got := loadsFrom(n, before); len(got) != 1 {
			t.Errorf("got the loads %v, want only the embedding model's; windows: %v", got, windowsOf(n))
		}
	})
}

func TestADirectStopIsNotUndone(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		n := afterADocument(t, c, 40_000)
		expect(t, 200, n.Ask("POST", "/api/embed", embedNote))
		time.Sleep(1500 * time.Millisecond)
		askDirectly(t, n, "/api/generate", `{"model":"m","keep_alive":0}`)
		time.Sleep(20 * time.Minute)

		if got := residenceOf(t, n, "m"); got.window != 0 {
			t.Errorf("m is loaded as %+v after its stop; windows: %v", got, windowsOf(n))
		}
	})
}

func TestAPinSurvivesADirectResponseWhileAWindowGivesWay(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		n := afterADocument(t, c, 45_000, func(s *clustertest.Setup) {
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
