package scenarios

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/clustertest"
	"github.com/ollamamax/ollamamax/internal/clustertest/clienttest"
	"github.com/ollamamax/ollamamax/internal/engine/enginetest"
)

func TestAFailureBeforeTheFirstByteIsRetriedElsewhere(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		nodes := c.Start(3, weighted(nil), clustertest.Only("a", clustertest.Models()))
		entry, victim := nodes[0], nodes[1]
		c.Load("m", nodes[1:]...)
		for _, kind := range []enginetest.FaultKind{enginetest.FaultError500, enginetest.FaultReset, enginetest.FaultRefuse} {
			before := victim.Engine.Stats().Faulted
			victim.Engine.SetFault(enginetest.Fault{Kind: kind, Path: "/api/generate"})
			for i := range 40 {
				servedBy(t, "c", entry.Generate("m", fmt.Sprint(kind, i)))
			}
			if victim.Engine.Stats().Faulted == before && kind != enginetest.FaultRefuse { // the fake does not count whom it refuses
				t.Errorf("%s: the node with the fault was not asked", kind)
			}
			// The control: without a fault both answer.
			victim.Engine.SetFault(enginetest.Fault{})
			time.Sleep(longestEjection)
			if served := shares(entry, 40, 1); served["b"] == 0 || served["c"] == 0 || len(served) != 2 {
				t.Errorf("after %s: served by %v", kind, served)
			}
		}
		// If no node can answer, the client gets one clear error in its own format.
		for _, n := range nodes[1:] {
			n.Engine.SetFault(enginetest.Fault{Kind: enginetest.FaultRefuse})
		}
		r := entry.Ask("POST", "/v1/chat/completions", anyRoute)
		if r.Status != 502 && r.Status != 503 || !strings.HasPrefix(r.Body, clienttest.ErrorStart["/v1/chat/completions"]) {
			t.Errorf("all failed: %v", r)
		}
	})
}

func TestAnEngineThatFailsEverywhereIsNotAskedForEver(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		nodes := c.Start(3, func(s *clustertest.Setup) { s.Config.Gateway.Retry.Floor = 0 }) // time earns nothing
		for _, n := range nodes {
			n.Engine.SetFault(enginetest.Fault{Kind: enginetest.FaultError500, Path: "/api/generate"})
		}
		const sent = 100
		for i := range sent {
			expect(t, 500, nodes[i%3].Generate("m", fmt.Sprint(i))) // the engine's own status
		}
		// Each gateway may retry 10 times, and once more for every five requests.
		if asked := total(nodes...).Faulted; asked > sent+3*10+sent/5 {
			t.Errorf("%d requests became %d on the engines", sent, asked)
		}
	})
}

func TestAnOverloadIsNotMadeWorseByRetries(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		// Each engine serves two requests at once, in 0.4 s, and refuses requests when two more wait. Its node believes in eight slots.
		const capacity = 3 * 2 / 0.4
		nodes := c.Start(3, tokenGap(9*time.Millisecond), func(s *clustertest.Setup) {
			s.Engine.Slots, s.Engine.Queue, s.Engine.FirstToken, s.Config.Engine.Slots = 2, 2, 320*time.Millisecond, 8
		})
		c.Load("m", nodes...)
		before, sent := total(nodes...).Requests, 0
		var clients sync.WaitGroup
		// offer sends requests at a multiple of the capacity. Their clients give up after 3 s. It returns the count of those without a response.
		offer := func(load float64, lasts time.Duration) *atomic.Int64 {
			failed := new(atomic.Int64)
			for end := time.Now().Add(lasts); time.Now().Before(end); sent++ {
				n, p := nodes[sent%3], clienttest.NewPrompt(fmt.Sprint(sent), "/api/generate", "m", fmt.Sprint("request ", sent), 10, true)
				clients.Go(func() {
					ctx, cancel := context.WithTimeout(t.Context(), 3*time.Second)
					defer cancel()
					if r := p.Ask(ctx, n.HTTP(), n.URL()); r.Incomplete() != "" {
						failed.Add(1)
					}
				})
				time.Sleep(time.Duration(float64(time.Second) / capacity / load))
			}
			return failed
		}
		overload := offer(3, 3*time.Second)
		offer(0.65, 5*time.Second) // the time to recover
		calm := offer(0.65, 3*time.Second)
		clients.Wait()
		if seen := total(nodes...).Requests - before; float64(seen) > 1.2*float64(sent) {
			t.Errorf("%d requests became %d on the engines", sent, seen)
		}
		if overload.Load() == 0 || calm.Load() > 0 {
			t.Errorf("%d requests failed in the overload, and %d in the calm after it", overload.Load(), calm.Load())
		}
	})
}

func TestARequestToASilentEngineIsHedgedOnAnIdleOne(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		const patience = 200 * time.Millisecond
		nodes := c.Start(2, weighted(map[string]float64{"b": 1e-9}), func(s *clustertest.Setup) { // a is asked first
			s.Engine.Slots, s.Config.Gateway.Stall.Floor, s.Config.Gateway.Stall.Ceiling = 8, patience, patience
		})
		slow := nodes[0]
		c.Load("m", nodes...)
		slow.Engine.SetFault(enginetest.Fault{Kind: enginetest.FaultSlow, Delay: 30 * time.Second})
		for i := range 3 {
			r := slow.Ask("POST", "/api/generate", `{"model":"m","prompt":"x","stream":false,"options":{"num_predict":4}}`)
			servedBy(t, "b", r)
			if r.Took < patience || r.Took > patience+atOnce {
				t.Errorf("%d: answered after %v", i, r.Took)
			}
		}
		c.AwaitWithin(politeStop, "the slow one's work is stopped", func() bool {
			s := slow.Engine.Stats()
			return s.InFlight == 0 && s.Cancelled == 3
		})
	})
}

func TestAnEngineThatIsAwayForAMomentLosesNoModel(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		n := c.Start(1)[0]
		n.Engine.SetFault(enginetest.Fault{Kind: enginetest.FaultRefuse})
		c.AwaitWithin(news, "the engine is down", func() bool { return n.Ask("GET", "/readyz", "").Status == 503 })
		expect(t, 503, n.Generate("m", "x"))
		if r := n.Ask("GET", "/api/tags", ""); !strings.Contains(r.Body, "m:latest") {
			t.Errorf("tags: %v", r)
		}
		n.Engine.SetFault(enginetest.Fault{})
		c.AwaitWithin(news, "it is back", func() bool { return n.Generate("m", "x").Status == 200 })
	})
}
