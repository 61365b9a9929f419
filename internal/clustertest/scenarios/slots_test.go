package scenarios

import (
	"fmt"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/clustertest"
	"github.com/ollamamax/ollamamax/internal/clustertest/clienttest"
	"github.com/ollamamax/ollamamax/internal/engine/enginetest"
)

// sharedSlots is a default Ollama on a GPU, which has four slots in one KV cache. Its node sees none of its processes.
func sharedSlots(s *clustertest.Setup) {
	plainOllama(s)
	clustertest.GPU(12)(s)
	s.Engine.Slots = 0
}

// timeOfChats returns how long so many requests of five seconds take if they are sent at once.
func timeOfChats(t *testing.T, entry *clustertest.Node, count int) time.Duration {
	began := time.Now()
	var chats sync.WaitGroup
	for range count {
		chats.Go(func() { timeOfChat(t, entry, "m", 50) })
	}
	chats.Wait()
	return time.Since(began)
}

// atPCAndLaptop runs a test on a PC, once with the PC as the entry node and once with a laptop.
func atPCAndLaptop(t *testing.T, pc []clustertest.Option, test func(t *testing.T, pc, entry *clustertest.Node)) {
	for at, name := range []string{"at the PC", "at a laptop"} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T, c *clustertest.Cluster) {
				nodes := []*clustertest.Node{c.Start(1, pc...)[0], c.Add(withoutModels)}
				c.AwaitSettled()
				test(t, nodes[0], nodes[at])
			})
		})
	}
}

func TestFourRequestsAtOnceAllRunFromTheFirstLoadOn(t *testing.T) {
	for name, pc := range map[string][]clustertest.Option{
		"on a GPU":                {sharedSlots},
		"in a container":          {sharedSlots, unknownVRAM},
		"on a CPU with the slots": {plainOllama, func(s *clustertest.Setup) { s.Engine.Slots = 4 }},
	} {
		t.Run(name, func(t *testing.T) {
			atPCAndLaptop(t, pc, func(t *testing.T, _, entry *clustertest.Node) {
				const load, response = 2 * time.Second, 5100 * time.Millisecond
				for _, want := range []time.Duration{load + response, response, response} {
					if took := timeOfChats(t, entry, 4); took > want {
						t.Errorf("four requests took %v, want at most %v", took, want)
					}
				}
			})
		})
	}
}

func TestAChatBehindEightJobsBeginsWithinASecond(t *testing.T) {
	// Each of these prompts takes most of the window, so the free slots are of no use.
	fillsCache := func(s *clustertest.Setup) { s.Engine.Context = 1024 }
	for name, tc := range map[string]struct {
		pc    []clustertest.Option
		words int
	}{
		"four slots":      {pc: []clustertest.Option{sharedSlots}},
		"a full KV cache": {pc: []clustertest.Option{sharedSlots, fillsCache}, words: 600},
		"one slot":        {pc: []clustertest.Option{plainOllama}},
	} {
		t.Run(name, func(t *testing.T) {
			atPCAndLaptop(t, tc.pc, func(t *testing.T, pc, entry *clustertest.Node) {
				var jobs sync.WaitGroup
				defer jobs.Wait()
				for i := range 8 {
					jobs.Go(func() {
						runJob(t.Context(), t, entry, clienttest.NewPrompt(fmt.Sprint("job", i), "/api/chat", "m", words(tc.words), 300, true))
					})
				}

				question := clienttest.NewPrompt("question", "/api/chat", "m", words(tc.words), 1, true)
				for _, at := range []*clustertest.Node{entry, pc, entry} {
					time.Sleep(12 * time.Second)
					began := time.Now()
					got := question.Ask(t.Context(), at.HTTP(), at.URL())
					if took := time.Since(began); took > time.Second || got.Incomplete() != "" {
						t.Errorf("the first token took %v at %s, want at most a second %s", took, at.Name, got.Incomplete())
					}
				}
			})
		})
	}
}

func words(count int) string { return strings.Repeat("word ", count) + "end" }

func TestSlotsAreFoundAfterOllamaIsDowngradedAndUpdated(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		var readings atomic.Int64
		countsReadings := inFrontOfEngine(func(engine http.Handler, w http.ResponseWriter, r *http.Request, _ []byte) {
			if r.URL.Path == "/metrics" {
				readings.Add(1)
			}
			engine.ServeHTTP(w, r)
		})
		n := c.Start(1, plainOllama, countsReadings, func(s *clustertest.Setup) { s.Engine.Slots = 3 })[0]

		for _, version := range []string{enginetest.NewestVersion, enginetest.PreviousVersion, enginetest.NewestVersion} {
			n.StopEngine()
			n.Engine.SetVersion(version)
			n.StartEngine()
			time.Sleep(time.Minute)

			readings.Store(0)
			time.Sleep(10 * time.Minute)
			if got := readings.Load(); got > 0 {
				t.Errorf("Ollama %s: got %d requests for /metrics from an idle node, want none", version, got)
			}

			timeOfChats(t, n, 12)
			if took := timeOfChats(t, n, 3); took > 6*time.Second {
				t.Errorf("Ollama %s: three requests took %v, want them to run at once", version, took)
			}
			if got, want := readings.Load() > 0, version == enginetest.NewestVersion; got != want {
				t.Errorf("Ollama %s: got %d requests for /metrics, want some: %t", version, readings.Load(), want)
			}
		}
	})
}

func TestAWaitForASlotInsideOllamaIsQueueTime(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		a := c.Start(1, onGPU(12), tokenGap(time.Second), func(s *clustertest.Setup) { s.Engine.Length = 40 })[0]
		long := send(t, a, "long", "/api/generate", `{"model":"m","prompt":"a"}`)
		time.Sleep(10 * time.Second)
		expect(t, 200, a.Ask("POST", "/api/generate", `{"model":"m","prompt":"b","options":{"num_predict":2}}`))
		long.wait()
		time.Sleep(news)

		history := expect(t, 200, a.Ask("GET", "/api/v1/history", "")).Body
		question := gjson.Get(history, "entries.#(output_tokens==2)")
		if question.Get("queue_ms").Int() < 30_000 {
			t.Errorf("got %s, want the rest of the long response as queue time", question)
		}
	})
}
