package scenarios

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/clustertest"
	"github.com/ollamamax/ollamamax/internal/engine/enginetest"
)

// startWithAFavourite starts an entry node that sends up to four requests to the other node. Its own engine stays free for hedges.
func startWithAFavourite(c *clustertest.Cluster, ofFavourite ...clustertest.Option) (entry, favourite *clustertest.Node) {
	prefersB := weighted(map[string]float64{"b": 1e9})
	nodes := c.Start(2, slots(4), tokenGap(20*time.Millisecond), prefersB, clustertest.Only("b", ofFavourite...))
	c.Load("m", nodes...)
	return nodes[0], nodes[1]
}

// queuesInside leaves the engine one slot, without telling its node.
func queuesInside(s *clustertest.Setup) { s.Engine.Slots = 1 }

func TestRequestsLeaveAFrozenEngineTogether(t *testing.T) {
	t.Parallel()
	for name, row := range map[string]struct {
		streamed, apart, within time.Duration
	}{
		"a stream shows the freeze":   {streamed: time.Second, within: 4 * time.Second},
		"the oldest request shows it": {apart: 2500 * time.Millisecond, within: 12 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T, c *clustertest.Cluster) {
				entry, frozen := startWithAFavourite(c, func(s *clustertest.Setup) { s.Engine.FirstToken = 100 * time.Millisecond })
				first := send(t, entry, "first", "/api/generate", `{"model":"m","prompt":"x"}`)
				time.Sleep(row.streamed)
				frozen.Engine.SetFault(enginetest.Fault{Kind: enginetest.FaultFreeze})
				frozenAt := time.Now()
				var others []pending
				for i := range 3 {
					time.Sleep(row.apart)
					others = append(others, order(t, entry, fmt.Sprint("other-", i), 5))
				}
				c.AwaitWithin(atOnce, "four requests in the frozen engine", func() bool { return frozen.Engine.Stats().InFlight == 4 })

				for _, p := range others {
					servedBy(t, entry.Name, p.wait())
					t.Logf("%s took %v", p.id, p.wait().Took)
				}
				if took := time.Since(frozenAt); took > row.within {
					t.Errorf("the last response came %v after the freeze, want at most %v", took, row.within)
				}
				expect(t, 200, first.wait())
			})
		})
	}
}

func TestAStalledResponsePassesTheQueue(t *testing.T) {
	for _, priority := range []string{"normal", "low"} {
		t.Run(priority, func(t *testing.T) {
			simulate(t, func(t *testing.T, c *clustertest.Cluster) {
				nodes := c.Start(2, slots(1), tokenGap(20*time.Millisecond), weighted(map[string]float64{"b": 1e9}))
				c.Load("m", nodes...)
				chat := send(t, nodes[0], "chat", "/api/generate", `{"model":"m","prompt":"x","options":{"num_predict":100}}`)
				defer chat.leave()
				time.Sleep(time.Second / 4)
				defer runEndlessJob(t, nodes[0], jobChat("m", ""), "X-Priority", priority)()

				nodes[1].Engine.SetFault(enginetest.Fault{Kind: enginetest.FaultFreeze})
				defer time.AfterFunc(15*time.Second, chat.leave).Stop()
				if got := chat.wait(); !lastRecord(got, "done").Bool() {
					t.Errorf("got %v, want the whole response within 15 s", got)
				}
			})
		})
	}
}

func TestALongPrefillIsNotMistakenForAFreeze(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		entry, slow := startWithAFavourite(c, queuesInside, func(s *clustertest.Setup) { s.Engine.Prefill = 50 })
		servedBy(t, slow.Name, entry.Generate("m", strings.Repeat("one ", 300)))

		long := send(t, entry, "long", "/api/generate", fmt.Sprintf(`{"model":"m","prompt":%q}`, strings.Repeat("two ", 2000)))
		time.Sleep(time.Second)
		servedBy(t, entry.Name, order(t, entry, "overtaken", 5).wait())
		servedBy(t, slow.Name, long.wait())
		if cancelled := slow.Engine.Stats().Cancelled; cancelled != 1 {
			t.Errorf("%d requests were cancelled, want only the one that waited behind the long prompt", cancelled)
		}
	})
}

func TestAnEngineThatStreamsToOthersIsNotMistakenForFrozen(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		entry, busy := startWithAFavourite(c, queuesInside)
		long := order(t, entry, "fifteen-seconds", 750)
		time.Sleep(time.Second)
		overtaken := order(t, entry, "overtaken", 5)
		time.Sleep(7 * time.Second)
		next := order(t, entry, "next", 5)

		servedBy(t, entry.Name, overtaken.wait())
		servedBy(t, busy.Name, long.wait())
		servedBy(t, busy.Name, next.wait())
	})
}

// Before the first token, a frozen runner cannot be told from a slow load or prefill.
func TestASilentEngineCausesNoLoadOnAnotherNode(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		nodes := c.Start(2, onGPU(8), weighted(map[string]float64{"b": 1e9}))
		cold := nodes[0]
		frozen := nodes[1]
		c.Load("m", frozen)

		frozen.Engine.SetFault(enginetest.Fault{Kind: enginetest.FaultFreeze})
		request := order(t, cold, "stuck", 2)
		c.AwaitWithin(news, "a request in the frozen engine", func() bool { return frozen.Engine.Stats().InFlight == 1 })
		time.Sleep(90 * time.Second)
		if got := cold.Engine.Stats().Loads; got != 0 {
			t.Errorf("got %d loads on the other node, want none", got)
		}

		c.Load("m", cold)
		servedBy(t, cold.Name, request.wait())
	})
}
