package scenarios

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/clustertest"
	"github.com/ollamamax/ollamamax/internal/engine/enginetest"
)

func TestAStallThatWaitsInTheQueueEvictsAModelAfterAMinuteToo(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		nodes := c.Start(3, onGPU(8), slots(1), longResponses, tokenGap(20*time.Millisecond), weighted(map[string]float64{"b": 1e9, "a": 1e4}))
		c.Load("m", nodes[0], nodes[1])
		c.Load("other", nodes[2])
		story := send(t, nodes[0], "story", "/api/generate", generate("story", 100))
		time.Sleep(time.Second / 2)
		nodes[0].Engine.SetFault(enginetest.Fault{Kind: enginetest.FaultSlow, Delay: time.Second / 2})
		defer send(t, nodes[0], "long", "/api/generate", generate("long", 500)).leave()

		nodes[1].Engine.SetFault(enginetest.Fault{Kind: enginetest.FaultFreeze})
		defer time.AfterFunc(200*time.Second, story.leave).Stop()
		if got := story.wait(); !lastRecord(got, "done").Bool() || got.Took > 80*time.Second {
			t.Errorf("after %v the response is whole: %t, want it from the idle node within 80 s", got.Took, lastRecord(got, "done").Bool())
		}
	})
}

func TestAStallBehindAnotherGatewaysResponseTakesAnIdleEngine(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		nodes := c.Start(3, slots(1), longResponses, tokenGap(100*time.Millisecond), weighted(map[string]float64{"b": 1e9, "a": 1e4}))
		c.Load("m", nodes...)
		story := send(t, nodes[0], "story", "/api/generate", generate("story", 50))
		time.Sleep(time.Second / 2)
		medium := send(t, nodes[0], "medium", "/api/generate", generate("medium", 150))
		time.Sleep(3 * time.Second)
		long := send(t, nodes[2], "long", "/api/generate", generate("long", 1500))
		defer long.leave()
		time.Sleep(time.Second / 2)

		nodes[1].Engine.SetFault(enginetest.Fault{Kind: enginetest.FaultFreeze})
		servedBy(t, nodes[0].Name, medium.wait())
		if got := story.wait(); !lastRecord(got, "done").Bool() || got.Took > 40*time.Second {
			t.Errorf("got the end after %v, although node a has been idle since %v", got.Took, medium.wait().Took)
		}
	})
}

func TestABrokenBackgroundJobStillGivesWayToAChat(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		nodes := c.Start(2, slots(1), longResponses, tokenGap(100*time.Millisecond), weighted(map[string]float64{"b": 1e9}))
		c.Load("m", nodes...)
		defer send(t, nodes[0], "job", "/api/generate", generate("job", 1000), "X-Priority", "low").leave()
		time.Sleep(time.Second)
		defer send(t, nodes[0], "first", "/api/generate", generate("first", 50)).leave()
		time.Sleep(time.Second)

		nodes[1].StopEngine()
		time.Sleep(time.Second)
		if got := order(t, nodes[0], "chat", 5).wait(); got.Status != 200 || got.Took > 10*time.Second {
			t.Errorf("got status %d after %v, want a response within 10 s", got.Status, got.Took)
		}
	})
}

func TestAStallThatEndsAsItsSecondAttemptBeginsGivesOneResponse(t *testing.T) {
	t.Parallel()
	for _, late := range []time.Duration{-time.Millisecond, 0, time.Millisecond, 20 * time.Millisecond, 25 * time.Millisecond} {
		for _, leaves := range []bool{false, true} {
			t.Run(fmt.Sprint(late, " ", leaves), func(t *testing.T) {
				simulate(t, func(t *testing.T, c *clustertest.Cluster) {
					nodes := c.Start(2, slots(1), longResponses, tokenGap(20*time.Millisecond), weighted(map[string]float64{"b": 1e9}))
					c.Load("m", nodes...)
					before := goroutines()
					story := send(t, nodes[0], "story", "/api/generate", generate("story", 100))
					time.Sleep(time.Second / 2)
					nodes[0].Engine.SetFault(enginetest.Fault{Kind: enginetest.FaultSlow, Delay: time.Second})
					long := send(t, nodes[0], "long", "/api/generate", generate("long", 2000))
					nodes[1].Engine.SetFault(enginetest.Fault{Kind: enginetest.FaultFreeze})
					time.Sleep(13 * time.Second)

					nodes[0].Engine.SetFault(enginetest.Fault{})
					time.AfterFunc(time.Second, long.leave)
					time.Sleep(time.Second + late)
					nodes[1].Engine.SetFault(enginetest.Fault{})
					if leaves {
						story.leave()
					} else if got := story.wait(); strings.Count(got.Body, `"done":false`) != 100 || strings.Count(got.Body, `"done":true`) != 1 {
						t.Errorf("got %v, want one response of 100 tokens", got)
					}
					long.wait()
					awaitNothingLeft(t, c, before)
				})
			})
		}
	}
}
