package scenarios

import (
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/clustertest"
	"github.com/ollamamax/ollamamax/internal/engine/enginetest"
)

func twoLargeModels(s *clustertest.Setup) {
	plainOllama(s)
	clustertest.GPU(8)(s)
	s.Engine.Models = []enginetest.Model{{Name: "first", Size: 5 << 30}, {Name: "second", Size: 5 << 30}}
	s.Engine.LoadTime = 5 * time.Second
	s.Engine.TokenGap = 100 * time.Millisecond
}

func timeOfChat(t *testing.T, n *clustertest.Node, model string, tokens int) time.Duration {
	const format = `{"model":%q,"stream":false,"options":{"num_predict":%d},"messages":[{"role":"user","content":"x"}]}`
	began := time.Now()
	expect(t, 200, n.Ask("POST", "/api/chat", fmt.Sprintf(format, model, tokens)))
	return time.Since(began)
}

func TestTwoJobsTakeTurnsOnTheirEntryNode(t *testing.T) {
	for name, entries := range map[string][2]int{"both on the PC": {0, 0}, "both on a laptop": {1, 1}} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T, c *clustertest.Cluster) {
				pc := c.Start(1, twoLargeModels)[0]
				nodes := []*clustertest.Node{pc, c.Add(withoutModels)}
				c.AwaitSettled()

				began := time.Now()
				var threads sync.WaitGroup
				for i, model := range []string{"first", "second"} {
					for range 4 {
						threads.Go(func() {
							for range 8 {
								timeOfChat(t, nodes[entries[i]], model, 10)
							}
						})
					}
					time.Sleep(time.Second)
				}
				threads.Wait()
				loads := len(pc.Engine.Loads())
				if loads > 6 {
					t.Errorf("got %d loads in %v, want at most 6", loads, time.Since(began))
				}
			})
		})
	}
}

func TestAJobKeepsItsModelLoadedOnAnEngineThatUnloadsIdleModels(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		pc := c.Start(1, twoLargeModels, func(s *clustertest.Setup) { s.Engine.Unloads = true })[0]
		began := time.Now()
		var threads sync.WaitGroup
		for range 4 {
			threads.Go(func() {
				for range 8 {
					timeOfChat(t, pc, "first", 10)
				}
			})
		}
		threads.Wait()
		if loads := len(pc.Engine.Loads()); loads > 3 {
			t.Errorf("got %d loads in %v, want at most 3", loads, time.Since(began))
		}
	})
}
