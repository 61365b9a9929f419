package scenarios

import (
	"context"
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

// jobChat returns a request whose response takes a second. options begins with a comma, unless it is empty.
func jobChat(model, options string) string {
	return fmt.Sprintf(`{"model":%q,"stream":false,"options":{"num_predict":10%s},"messages":[{"role":"user","content":"x"}]}`, model, options)
}

func timeOfChat(t *testing.T, n *clustertest.Node, model string, tokens int) time.Duration {
	const format = `{"model":%q,"stream":false,"options":{"num_predict":%d},"messages":[{"role":"user","content":"x"}]}`
	began := time.Now()
	expect(t, 200, n.Ask("POST", "/api/chat", fmt.Sprintf(format, model, tokens)))
	return time.Since(began)
}

// pcAndLaptop returns a PC on which only one of two models fits, and an entry node that has neither.
func pcAndLaptop(c *clustertest.Cluster, options ...clustertest.Option) []*clustertest.Node {
	pc := c.Start(1, append([]clustertest.Option{twoLargeModels}, options...)...)[0]
	nodes := []*clustertest.Node{pc, c.Add(withoutModels)}
	c.AwaitSettled()
	return nodes
}

// atEachPairOfEntries runs a test for each choice of two entry nodes from pcAndLaptop.
func atEachPairOfEntries(t *testing.T, option clustertest.Option, test func(t *testing.T, pc *clustertest.Node, entries [2]*clustertest.Node)) {
	for name, at := range map[string][2]int{"PC and PC": {0, 0}, "PC and laptop": {0, 1}, "laptop and PC": {1, 0}, "laptop and laptop": {1, 1}} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T, c *clustertest.Cluster) {
				nodes := pcAndLaptop(c, option)
				test(t, nodes[0], [2]*clustertest.Node{nodes[at[0]], nodes[at[1]]})
			})
		})
	}
}

func asItIs(*clustertest.Setup) {}

// runEndlessJob sends a request on four threads, again and again until stop is called.
func runEndlessJob(t *testing.T, entry *clustertest.Node, body string) (stop func()) {
	ctx, cancel := context.WithCancel(t.Context())
	var threads sync.WaitGroup
	for range 4 {
		threads.Go(func() {
			for ctx.Err() == nil {
				entry.AskContext(ctx, "POST", "/api/chat", body)
				time.Sleep(time.Millisecond)
			}
		})
	}
	return func() {
		cancel()
		threads.Wait()
	}
}

// isServedWithin sends a request, and gives it up after a timeout.
func isServedWithin(t *testing.T, timeout time.Duration, entry *clustertest.Node, body string, header ...string) bool {
	ctx, cancel := context.WithTimeout(t.Context(), timeout)
	defer cancel()
	return entry.AskContext(ctx, "POST", "/api/chat", body, header...).Status == 200 && ctx.Err() == nil
}

// rivals are requests that cannot use the runner of jobChat("first", "").
var rivals = map[string]string{"another model": jobChat("second", ""), "another num_batch": jobChat("first", `,"num_batch":256`)}

func TestTwoJobsLoadTheirModelsOnceWhereverTheyEnter(t *testing.T) {
	setups := map[string]clustertest.Option{"default": asItIs, "engine.slots": slots(1), "unknown VRAM": unknownVRAM}
	for setup, option := range setups {
		for rival, body := range rivals {
			t.Run(setup+"/"+rival, func(t *testing.T) {
				atEachPairOfEntries(t, option, func(t *testing.T, pc *clustertest.Node, entries [2]*clustertest.Node) {
					var threads sync.WaitGroup
					for i, body := range []string{jobChat("first", ""), body} {
						for range 4 {
							threads.Go(func() {
								for range 8 {
									expect(t, 200, entries[i].Ask("POST", "/api/chat", body))
								}
							})
						}
						time.Sleep(time.Second)
					}

					threads.Wait()
					if loads := pc.Engine.Loads(); len(loads) != 2 {
						t.Errorf("got the loads %+v, want two, as with Ollama alone", loads)
					}
				})
			})
		}
	}
}

func TestAnEndlessJobStarvesNoOtherModel(t *testing.T) {
	setups := map[string]clustertest.Option{"one slot": asItIs, "four slots": func(s *clustertest.Setup) { s.Engine.Slots = 4 }}
	for setup, option := range setups {
		for rival, body := range rivals {
			t.Run(setup+"/"+rival, func(t *testing.T) {
				atEachPairOfEntries(t, option, func(t *testing.T, pc *clustertest.Node, entries [2]*clustertest.Node) {
					defer runEndlessJob(t, pc, jobChat("first", ""))()
					defer runEndlessJob(t, entries[0], jobChat("first", ""))()
					time.Sleep(10 * time.Second)

					if !isServedWithin(t, 75*time.Second, entries[1], body) {
						t.Errorf("got no response in 75 s, want one after a turn of a minute; loads: %+v", pc.Engine.Loads())
					}
				})
			})
		}
	}
}

func TestTwoEndlessJobsGetAMinuteEach(t *testing.T) {
	atEachPairOfEntries(t, asItIs, func(t *testing.T, pc *clustertest.Node, entries [2]*clustertest.Node) {
		defer runEndlessJob(t, entries[0], jobChat("first", ""))()
		time.Sleep(time.Second)
		defer runEndlessJob(t, entries[1], jobChat("second", ""))()

		// A turn takes a minute, a load and two responses.
		time.Sleep(5 * time.Minute)
		if loads := pc.Engine.Loads(); len(loads) != 5 {
			t.Errorf("got the loads %+v in five minutes, want five", loads)
		}
	})
}

func TestASlowLoadLengthensTheTurns(t *testing.T) {
	slowLoads := func(s *clustertest.Setup) { s.Engine.LoadTime = 40 * time.Second }
	atEachPairOfEntries(t, slowLoads, func(t *testing.T, pc *clustertest.Node, entries [2]*clustertest.Node) {
		defer runEndlessJob(t, entries[0], jobChat("first", ""))()
		time.Sleep(time.Second)
		defer runEndlessJob(t, entries[1], jobChat("second", ""))()

		// A turn takes 160 s, and the load before it 40 s.
		time.Sleep(9 * time.Minute)
		if loads := pc.Engine.Loads(); len(loads) != 3 {
			t.Errorf("got the loads %+v in nine minutes, want three", loads)
		}
	})
}

func TestALongPromptThatSharesTheRunnerEndsNoTurn(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		pc := c.Start(1, onGPU(12), func(s *clustertest.Setup) { s.Engine.Slots, s.Engine.Prefill = 2, 20 })[0]
		expect(t, 200, pc.Ask("POST", "/api/chat", jobChat("m", "")))
		time.Sleep(news)

		var long sync.WaitGroup
		defer long.Wait()
		long.Go(func() {
			expect(t, 200, pc.Ask("POST", "/api/chat", longChat(2000, `"options":{"num_ctx":4096},`), "X-Priority", "high"))
		})
		for range 20 {
			time.Sleep(500 * time.Millisecond)
			if took := timeOfChat(t, pc, "m", 2); took > 5*time.Second {
				t.Fatalf("got a response after %v although a slot is free, want one at once", took)
			}
		}
	})
}

func TestABackgroundRequestPassesAGrowthThatWaitsForAnEarlierResponse(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		pc := c.Start(1, onGPU(12), tokenGap(100*time.Millisecond), func(s *clustertest.Setup) { s.Engine.Slots = 2 })[0]
		var clients sync.WaitGroup
		defer clients.Wait()
		clients.Go(func() { timeOfChat(t, pc, "m", 1200) })
		time.Sleep(10 * time.Second)
		clients.Go(func() { expectReadWhole(t, pc, 10000) })
		time.Sleep(20 * time.Second)

		if !isServedWithin(t, 10*time.Second, pc, jobChat("m", `,"num_ctx":4096`), "X-Priority", "low") {
			t.Error("got no response in 10 s although a slot is free, want one")
		}
	})
}

func TestADeadlineLeavesTimeForTheResponsesInsideTheEngine(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		pc := c.Start(1, twoLargeModels, tokenGap(2*time.Second))[0]
		defer runEndlessJob(t, pc, jobChat("first", ""))()
		time.Sleep(20 * time.Second)

		const question = `{"model":"second","stream":false,"prompt":"x","options":{"num_predict":1}}`
		expect(t, 200, pc.Ask("POST", "/api/generate", question, "X-Deadline", "90s"))
	})
}

func TestAnUrgentRequestWaitsForNoWholeTurn(t *testing.T) {
	for name, header := range map[string][]string{"high priority": {"X-Priority", "high"}, "a deadline": {"X-Deadline", "20s"}} {
		t.Run(name, func(t *testing.T) {
			atEachPairOfEntries(t, asItIs, func(t *testing.T, _ *clustertest.Node, entries [2]*clustertest.Node) {
				defer runEndlessJob(t, entries[0], jobChat("first", ""))()
				time.Sleep(10 * time.Second)
				if !isServedWithin(t, 20*time.Second, entries[1], jobChat("second", ""), header...) {
					t.Error("got no response in 20 s, want one")
				}
			})
		})
	}
}

func TestATurnLeavesMostOfTheQueuesTimeout(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		pc := c.Start(1, twoLargeModels, func(s *clustertest.Setup) { s.Config.Gateway.Queue.Wait = 30 * time.Second })[0]
		defer runEndlessJob(t, pc, jobChat("first", ""))()
		time.Sleep(10 * time.Second)

		var clients sync.WaitGroup
		for range 4 {
			clients.Go(func() { expect(t, 200, pc.Ask("POST", "/api/chat", jobChat("second", ""))) })
		}
		clients.Wait()
	})
}

func TestAClientThatGivesUpEarlyAndRetriesIsServed(t *testing.T) {
	for _, timeout := range []time.Duration{14 * time.Second, 22 * time.Second, 30 * time.Second, time.Minute, 65 * time.Second} {
		t.Run(timeout.String(), func(t *testing.T) {
			simulate(t, func(t *testing.T, c *clustertest.Cluster) {
				pc := c.Start(1, twoLargeModels)[0]
				defer runEndlessJob(t, pc, jobChat("first", ""))()
				time.Sleep(time.Second)

				for began := time.Now(); !isServedWithin(t, timeout, pc, jobChat("second", "")); {
					if time.Since(began) > 5*time.Minute {
						t.Fatalf("got no response in five minutes, want one; loads: %+v", pc.Engine.Loads())
					}
				}
			})
		})
	}
}

func TestAClientThatLeavesEndsNoTurn(t *testing.T) {
	atEachPairOfEntries(t, asItIs, func(t *testing.T, pc *clustertest.Node, entries [2]*clustertest.Node) {
		defer runEndlessJob(t, entries[0], jobChat("first", ""))()
		time.Sleep(10 * time.Second)
		if isServedWithin(t, 5*time.Second, entries[1], jobChat("second", "")) {
			t.Fatal("got a response within the job's turn, want none")
		}

		// Ollama does not withdraw the eviction, so the job's model may be loaded once more.
		time.Sleep(3 * time.Minute)
		if got := pc.Engine.Stats().Loads; got > 2 {
			t.Errorf("got %d loads, want at most two", got)
		}
	})
}

func TestAWindowGrowsBesideAnEndlessJobForAnotherModel(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		pc := c.Start(1, onGPU(12), tokenGap(100*time.Millisecond))[0]
		expectReadWhole(t, pc, 100)
		defer runEndlessJob(t, pc, jobChat("other", ""))()
		time.Sleep(10 * time.Second)
		expectReadWhole(t, pc, 20000)
	})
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
