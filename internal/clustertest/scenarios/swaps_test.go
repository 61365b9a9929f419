package scenarios

import (
	"context"
	"fmt"
	"net/http/httptest"
	"strings"
	"sync"
	"sync/atomic"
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
func runEndlessJob(t *testing.T, entry *clustertest.Node, body string, header ...string) (stop func()) {
	ctx, cancel := context.WithCancel(t.Context())
	var threads sync.WaitGroup
	for range 4 {
		threads.Go(func() {
			for ctx.Err() == nil {
				entry.AskContext(ctx, "POST", "/api/chat", body, header...)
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

func fourSharedSlots(s *clustertest.Setup) { s.Engine.Slots = 0 }

// runTwoJobs sends each of two bodies eight times on each of so many threads.
func runTwoJobs(threads int, bodies [2]string, send func(job int, body string)) {
	var all sync.WaitGroup
	defer all.Wait()
	for job, body := range bodies {
		for range threads {
			all.Go(func() {
				for range 8 {
					send(job, body)
					time.Sleep(time.Millisecond)
				}
			})
		}
		time.Sleep(time.Second)
	}
}

// loadsWithOllamaAlone returns how many loads runTwoJobs costs without a node.
func loadsWithOllamaAlone(t *testing.T, option clustertest.Option, threads int, bodies [2]string) (loads int) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		engine := c.New(twoLargeModels, option).Engine
		runTwoJobs(threads, bodies, func(_ int, body string) {
			engine.ServeHTTP(httptest.NewRecorder(), httptest.NewRequest("POST", "/api/chat", strings.NewReader(body)))
		})
		loads = len(engine.Loads())
	})
	return loads
}

func TestTwoJobsCostAboutTheLoadsOfOllamaAlone(t *testing.T) {
	for name, tc := range map[string]struct {
		option  clustertest.Option
		threads int
	}{
		"one slot":     {asItIs, 4},
		"four slots":   {fourSharedSlots, 4},
		"many threads": {fourSharedSlots, 12},
		"engine.slots": {slots(1), 4},
		"unknown VRAM": {unknownVRAM, 4},
	} {
		for rival, body := range rivals {
			t.Run(name+"/"+rival, func(t *testing.T) {
				bodies := [2]string{jobChat("first", ""), body}
				alone := loadsWithOllamaAlone(t, tc.option, tc.threads, bodies)
				atEachPairOfEntries(t, tc.option, func(t *testing.T, pc *clustertest.Node, entries [2]*clustertest.Node) {
					runTwoJobs(tc.threads, bodies, func(job int, body string) { expect(t, 200, entries[job].Ask("POST", "/api/chat", body)) })

					// Two entry nodes may split a round, because each hears of the other's load late.
					if got := len(pc.Engine.Loads()); got > alone+2 {
						t.Errorf("got %d loads, want at most two more than the %d of Ollama alone", got, alone)
					}
				})
			})
		}
	}
}

func TestARivalModelDoesNotPassTheRequestsThatCameBeforeIt(t *testing.T) {
	for name, isLoaded := range map[string]bool{"during the first load": false, "with a loaded model": true} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T, c *clustertest.Cluster) {
				pc := c.Start(1, twoLargeModels)[0]
				if isLoaded {
					timeOfChat(t, pc, "first", 10)
				}

				var threads sync.WaitGroup
				for range 8 {
					threads.Go(func() { timeOfChat(t, pc, "first", 10) })
				}
				time.Sleep(time.Second / 2)
				timeOfChat(t, pc, "second", 10)
				threads.Wait()
				expectLoads(t, pc, "first second")
			})
		})
	}
}

func TestABurstDuringALoadDoesNotPassARateLimit(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		pc := c.Start(1, twoLargeModels)[0]
		key := keyHeader(t, pc, `{"user":"ann","limits":["5 tokens/d"]}`)

		var served atomic.Int64
		var threads sync.WaitGroup
		for range 20 {
			threads.Go(func() {
				if pc.Ask("POST", "/api/chat", jobChat("first", ""), key...).Status == 200 {
					served.Add(1)
				}
			})
		}
		threads.Wait()
		if got := served.Load(); got < 1 || got > 5 {
			t.Errorf("got %d responses, want only those of four slots and one request beyond them", got)
		}
	})
}

func TestAnEndlessJobStarvesNoOtherModel(t *testing.T) {
	for setup, option := range map[string]clustertest.Option{"one slot": asItIs, "four slots": fourSharedSlots} {
		for rival, body := range rivals {
			t.Run(setup+"/"+rival, func(t *testing.T) {
				atEachPairOfEntries(t, option, func(t *testing.T, pc *clustertest.Node, entries [2]*clustertest.Node) {
					defer runEndlessJob(t, pc, jobChat("first", ""))()
					defer runEndlessJob(t, entries[0], jobChat("first", ""))()
					time.Sleep(20 * time.Second)

					// With Ollama alone, it would wait for the jobs' eight responses and a load.
					if !isServedWithin(t, 14*time.Second, entries[1], body) {
						t.Errorf("got no response in 14 s, want one; loads: %+v", pc.Engine.Loads())
					}
				})
			})
		}
	}
}

func TestTwoEndlessBackgroundJobsGetAMinuteEach(t *testing.T) {
	atEachPairOfEntries(t, asItIs, func(t *testing.T, pc *clustertest.Node, entries [2]*clustertest.Node) {
		defer runEndlessJob(t, entries[0], jobChat("first", ""), "X-Priority", "low")()
		time.Sleep(time.Second)
		defer runEndlessJob(t, entries[1], jobChat("second", ""), "X-Priority", "low")()

		// The node first has to see that the models do not fit together.
		time.Sleep(time.Minute)
		before := len(pc.Engine.Loads())
		time.Sleep(5 * time.Minute)
		if got := len(pc.Engine.Loads()) - before; got < 4 || got > 5 {
			t.Errorf("got %d loads in five minutes, want 4 or 5; loads: %+v", got, pc.Engine.Loads())
		}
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
