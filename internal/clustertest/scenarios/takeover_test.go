package scenarios

import (
	"fmt"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/clustertest"
	"github.com/ollamamax/ollamamax/internal/engine/enginetest"
)

// beginnings records which requests engines have begun to stream, in that order. Each is named by the word "story" or "script" in its body.
type beginnings struct {
	mu    sync.Mutex
	names []string
}

func (b *beginnings) record() clustertest.Option {
	return inFrontOfEngine(func(engine http.Handler, w http.ResponseWriter, r *http.Request, body []byte) {
		for _, name := range []string{"story", "script"} {
			if strings.Contains(string(body), name) {
				w = &firstWord{ResponseWriter: w, then: sync.OnceFunc(func() { b.add(name) })}
			}
		}
		engine.ServeHTTP(w, r)
	})
}

func (b *beginnings) add(name string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.names = append(b.names, name)
}

// take returns the names so far, and forgets them.
func (b *beginnings) take() (names []string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	names, b.names = b.names, nil
	return names
}

type firstWord struct {
	http.ResponseWriter
	then func()
}

func (w *firstWord) Write(p []byte) (int, error) {
	if strings.Contains(string(p), `"done":false`) && !strings.Contains(string(p), "_debug_info") {
		w.then()
	}
	return w.ResponseWriter.Write(p)
}

func (w *firstWord) Flush() { w.ResponseWriter.(http.Flusher).Flush() }

func (w *firstWord) Unwrap() http.ResponseWriter { return w.ResponseWriter }

func generate(prompt string, tokens int) string {
	return fmt.Sprintf(`{"model":"m","prompt":%q,"options":{"num_predict":%d}}`, prompt, tokens)
}

func longResponses(s *clustertest.Setup) { s.Engine.Length = 10_000 }

func TestBrokenStreamsGoBeforeRequestsThatHaveNotBegun(t *testing.T) {
	t.Parallel()
	for name, breaks := range map[string]func(*clustertest.Node){
		"the runner crashes": func(n *clustertest.Node) {
			n.Engine.SetFault(enginetest.Fault{Kind: enginetest.FaultError500})
			time.Sleep(100 * time.Millisecond)
			n.Engine.SetFault(enginetest.Fault{})
		},
		"the engine stops": func(n *clustertest.Node) {
			n.StopEngine()
			time.Sleep(atOnce) // its own waiting request gets a slot while it stops
		},
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T, c *clustertest.Cluster) {
				var began beginnings
				nodes := c.Start(3, onGPU(16), fourSharedSlots, longResponses, tokenGap(20*time.Millisecond), began.record(),
					weighted(map[string]float64{"b": 1e9}))
				c.Load("m", nodes...)
				entry := nodes[0]

				var stories []pending
				for i := range 4 {
					stories = append(stories, send(t, entry, fmt.Sprint("story-", i), "/api/generate", generate(fmt.Sprint(i, " story"), 1500)))
				}
				time.Sleep(time.Second)
				for i := range 24 {
					defer send(t, entry, fmt.Sprint("script-", i), "/api/generate", generate(fmt.Sprint(i, " script"), 400+70*i)).leave()
				}
				time.Sleep(3 * time.Second)

				breaks(nodes[1])
				began.take()
				for _, story := range stories {
					if got := story.wait(); !lastRecord(got, "done").Bool() {
						t.Errorf("got %v, want the whole response", got)
					}
				}
				if got := strings.Join(began.take(), " "); !strings.HasPrefix(got, "story story story story") {
					t.Errorf("after the break, these began: %s; want the four stories first", got)
				}
			})
		})
	}
}

func TestABrokenStreamGetsASlotBesideAnotherGatewaysQueue(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		nodes := c.Start(2, slots(1), longResponses, tokenGap(20*time.Millisecond), weighted(map[string]float64{"a": 1e9}))
		c.Load("m", nodes...)
		story := send(t, nodes[0], "story", "/api/generate", generate("story", 500))
		time.Sleep(time.Second)
		defer runEndlessJob(t, nodes[1], jobChat("m", ""))()
		time.Sleep(news)

		nodes[0].StopEngine()
		if got := story.wait(); !lastRecord(got, "done").Bool() || got.Took > 12*time.Second {
			t.Errorf("got %v after %v, want the whole response within 12 s", got, got.Took)
		}
	})
}

func TestAWaitingTakeoverLeavesNothingBehind(t *testing.T) {
	t.Parallel()
	for name, ends := range map[string]func(*testing.T, pending, *clustertest.Node){
		"its client leaves": func(_ *testing.T, story pending, _ *clustertest.Node) { story.leave() },
		"the stall ends": func(t *testing.T, story pending, n *clustertest.Node) {
			n.Engine.SetFault(enginetest.Fault{})
			if got := story.wait(); strings.Count(got.Body, `"done":false`) != 100 || !lastRecord(got, "done").Bool() {
				t.Errorf("got %v, want one response of 100 tokens", got)
			}
		},
		"the stalled stream breaks": func(t *testing.T, story pending, n *clustertest.Node) {
			n.Engine.SetFault(enginetest.Fault{Kind: enginetest.FaultReset})
			time.Sleep(100 * time.Millisecond)
			n.Engine.SetFault(enginetest.Fault{})
			if got := story.wait(); !lastRecord(got, "done").Bool() || got.Took > 20*time.Second {
				t.Errorf("got %v after %v, want the rest from the same engine", got, got.Took)
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T, c *clustertest.Cluster) {
				nodes := c.Start(2, slots(1), longResponses, tokenGap(20*time.Millisecond), weighted(map[string]float64{"b": 1e9}))
				c.Load("m", nodes...)
				before := goroutines()
				story := send(t, nodes[0], "story", "/api/generate", generate("story", 100))
				time.Sleep(time.Second / 2)
				long := order(t, nodes[0], "long", 2000)
				nodes[1].Engine.SetFault(enginetest.Fault{Kind: enginetest.FaultFreeze})
				time.Sleep(15 * time.Second)

				ends(t, story, nodes[1])
				servedBy(t, nodes[0].Name, long.wait())
				awaitNothingLeft(t, c, before)
			})
		})
	}
}

func TestAStallEvictsAModelElsewhereOnlyAfterAMinute(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		nodes := c.Start(2, onGPU(8), longResponses, tokenGap(20*time.Millisecond), weighted(map[string]float64{"b": 1e9}))
		c.Load("other", nodes[0])
		c.Load("m", nodes[1])
		loads := nodes[0].Engine.Stats().Loads

		story := send(t, nodes[0], "story", "/api/generate", generate("story", 200))
		time.Sleep(time.Second)
		nodes[1].Engine.SetFault(enginetest.Fault{Kind: enginetest.FaultFreeze})
		time.Sleep(55 * time.Second)
		if got := nodes[0].Engine.Stats().Loads - loads; got != 0 {
			t.Errorf("got %d loads beside an engine that may only be slow, want none", got)
		}
		if got := story.wait(); !lastRecord(got, "done").Bool() || got.Took > 80*time.Second {
			t.Errorf("got %v after %v, want the whole response", got, got.Took)
		}
	})
}

func TestAnAgentsFrozenStreamPassesTheQueue(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		machine clustertest.Option
		within  time.Duration
	}{
		"the other node sees its runner": {onGPU(16), 40 * time.Second},
		"it does not":                    {func(*clustertest.Setup) {}, 130 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T, c *clustertest.Cluster) {
				nodes := c.Start(2, tc.machine, slots(1), longResponses, tokenGap(20*time.Millisecond),
					weighted(map[string]float64{"b": 1e9}))
				c.Load("m", nodes...)
				const body = `{"model":"m","tools":[{"type":"function","function":{"name":"f"}}],"options":{"num_predict":100},` +
					`"messages":[{"role":"user","content":"story"}]}`
				chat := send(t, nodes[0], "chat", "/api/chat", body)
				time.Sleep(time.Second / 2)
				defer runEndlessJob(t, nodes[0], jobChat("m", ""))()

				nodes[1].Engine.SetFault(enginetest.Fault{Kind: enginetest.FaultFreeze})
				defer time.AfterFunc(tc.within, chat.leave).Stop()
				if got := chat.wait(); !lastRecord(got, "done").Bool() {
					t.Errorf("got %v, want the whole response within %v", got, tc.within)
				}
			})
		})
	}
}
