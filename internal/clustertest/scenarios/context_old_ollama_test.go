package scenarios

import (
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/clustertest"
	"github.com/ollamamax/ollamamax/internal/engine/enginetest"
)

func oldOllama(s *clustertest.Setup) { s.Engine.Version = enginetest.PreviousVersion }

func TestAnOldOllamaTruncatesAsItDoesAloneUntilItIsUpdated(t *testing.T) {
	onEachRoute(t, func(t *testing.T, c *clustertest.Cluster, route chatRoute) {
		a := c.Start(1, desktop(12), oldOllama)[0]
		askForTitle(t, a)
		truncates := route
		truncates.refuses = false
		for range 2 {
			truncates.expectTooLong(t, a, a, 20_000)
		}
		expectLoads(t, a, "title:4096 m:4096")
		if got := a.Engine.Stats().Truncated; got != 2 {
			t.Errorf("the engine has truncated %d prompts, want 2", got)
		}

		a.StopEngine()
		a.Engine.SetVersion(enginetest.NewestVersion)
		a.StartEngine()
		time.Sleep(news)
		askForTitle(t, a)
		route.expectWhole(t, a, a, 20_000)
		expectLoads(t, a, "title:4096 m:4096 title m title:16384 m")
	})
}

func TestALongPromptLeavesAnOldOllamaForAWindowThatHoldsIt(t *testing.T) {
	onEachRoute(t, func(t *testing.T, c *clustertest.Cluster, route chatRoute) {
		nodes := c.Start(2, desktop(12), oldOllama, clustertest.Only("b", contextLength(32768)))
		c.Load("m", nodes[0])
		route.expectWhole(t, nodes[0], nodes[1], 20_000)
	})
}
