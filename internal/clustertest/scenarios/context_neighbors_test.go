package scenarios

import (
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/clustertest"
	"github.com/ollamamax/ollamamax/internal/engine/enginetest"
)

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
		n := c.Start(1, onGPU(8), func(s *clustertest.Setup) {
			s.Engine.Models = []enginetest.Model{{Name: "m", Size: 1 << 30, PerToken: 32 << 10}, {Name: "other", Size: 5 << 30, PerToken: 1}}
		})[0]
		expectReadWhole(t, n, 100)
		expect(t, 200, n.Generate("other", "a question"))
		time.Sleep(news)

		expectReadWhole(t, n, 20_000)
		expectSpill(t, n, true)
		expectFewLoads(t, n, 2)
		if got := advertisedBy(n); got != 65536 {
			t.Errorf("got %d advertised tokens, want the 65536 that fit without the other model", got)
		}
	})
}

func TestAnAgentBesideAnotherModelIsNotReloadedWithEachTurn(t *testing.T) {
	for name, tc := range map[string]struct {
		size, perToken int64
		first          int
	}{
		"an 8B model": {4418 << 20, 128 << 10, 24_000},
		"a 14B model": {8600 << 20, 64 << 10, 5000},
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T, c *clustertest.Cluster) {
				n := c.Start(1, onGPU(12), withEmbedder, func(s *clustertest.Setup) {
					s.Engine.Models[0] = enginetest.Model{Name: "m", Size: tc.size, PerToken: tc.perToken}
					s.Engine.GPU.Timed = true
				})[0]
				expectReadWhole(t, n, 100)
				for tokens := tc.first; tokens <= tc.first+21_000; tokens += 1500 {
					expect(t, 200, n.Ask("POST", "/api/embed", embedNote))
					time.Sleep(news)
					expectReadWhole(t, n, tokens)
				}

				// The 15 turns cost the default window, four that double, and the rest of the GPU.
				expectFewLoads(t, n, 6)
			})
		})
	}
}

func TestAWindowThatEvictsAnIdleModelHoldsTheResponse(t *testing.T) {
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

// withEmbedder makes the other model an embedding model, which spills beside a window that fills the GPU.
func withEmbedder(s *clustertest.Setup) {
	s.Engine.Models[1] = enginetest.Model{Name: "other", Size: 600 << 20, PerToken: 1 << 10, Embedding: true}
	s.Engine.FirstToken = 200 * time.Millisecond
}

const embedNote = `{"model":"other","input":"a note"}`
