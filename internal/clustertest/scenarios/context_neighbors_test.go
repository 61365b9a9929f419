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
func afterADocument(t *testing.T, c *clustertest.Cluster) *clustertest.Node {
	n := c.Start(1, onGPU(12), withEmbedder)[0]
	expectReadWhole(t, n, 100)
	expectReadWhole(t, n, 40_000)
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
		n := afterADocument(t, c)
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
		n := afterADocument(t, c)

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
		}, []string{"other:latest", "m:latest"}},
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T, c *clustertest.Cluster) {
				n := afterADocument(t, c)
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

func TestATitleModelGetsNoChatTruncated(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		n := c.Start(1, onGPU(8))[0]
		for _, tokens := range []int{100, 5000, 5200, 12_000} {
			expectReadWhole(t, n, tokens)
			expect(t, 200, n.Generate("other", "a title"))
		}
	})
}

func TestASpillBesideAnotherModelCostsOneLoadAndLimitsNothing(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		n := c.Start(1, onGPU(6), withEmbedder, func(s *clustertest.Setup) {
			s.Engine.Models[0] = enginetest.Model{Name: "m", Size: 2 << 30, PerToken: 64 << 10}
		})[0]
		expectReadWhole(t, n, 100)
		expect(t, 200, n.Ask("POST", "/api/embed", embedNote))
		time.Sleep(news)

		expectReadWhole(t, n, 30_000)
		expectSpill(t, n, true)
		expectFewLoads(t, n, 2)
		if got := advertisedBy(n); got < slices.Max(windowsOf(n)) {
			t.Errorf("got %d advertised tokens, want at least the windows %v", got, windowsOf(n))
		}
	})
}
