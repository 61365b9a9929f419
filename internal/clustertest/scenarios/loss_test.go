package scenarios

import (
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/clustertest"
	"github.com/ollamamax/ollamamax/internal/clustertest/clienttest"
)

// steadyLoad sends ten requests a second to the entry nodes in turn, until stop is called. Each must be answered whole.
func steadyLoad(t *testing.T, entries []*clustertest.Node) (stop func()) {
	done := make(chan struct{})
	var clients sync.WaitGroup
	clients.Go(func() {
		for i := 0; ; i++ {
			select {
			case <-done:
				return
			case <-time.After(100 * time.Millisecond):
			}
			entry, stream := entries[i/2%len(entries)], i%2 == 0
			p := clienttest.NewPrompt(fmt.Sprint(i), "/api/generate", "m", fmt.Sprint("request ", i), 6, stream)
			clients.Go(func() {
				if r := p.Ask(t.Context(), entry.HTTP(), entry.URL()); r.Incomplete() != "" {
					t.Errorf("request %s at %s: %s", p.ID, entry.Name, r.Incomplete())
				}
			})
		}
	})
	return func() {
		close(done)
		clients.Wait()
	}
}

func TestLosingANodeUnderLoadLosesNothing(t *testing.T) {
	t.Parallel()
	for _, which := range []string{"follower", "leader"} {
		t.Run(which, func(t *testing.T) {
			simulate(t, func(t *testing.T, c *clustertest.Cluster) {
				nodes := c.Start(3, teller)
				c.Load("m", nodes...)
				victim := c.Leader()
				if which == "follower" {
					victim = c.Followers()[0]
				}
				rest := slices.DeleteFunc(nodes, func(n *clustertest.Node) bool { return n == victim })
				defer steadyLoad(t, rest)()
				time.Sleep(time.Second)
				c.Await("the victim to serve", func() bool { return victim.Engine.Stats().InFlight > 0 })
				victim.Kill()
				victim.StopEngine()
				c.AwaitWithin(2*time.Second, "the others to see it dead", func() bool {
					alive := func(n *clustertest.Node) bool { return n.View().Node(victim.ID()).Condition != cluster.Dead }
					return !slices.ContainsFunc(rest, alive)
				})
				c.AwaitSettled()
				victim.StartEngine()
				victim.Start()
				c.AwaitSettled()
			})
		})
	}
}
