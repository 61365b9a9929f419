package scenarios

import (
	"bytes"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/clustertest"
)

// A prompt that no window holds gets one rescue, if a new load could have a larger window.

// askForTitle sends a short prompt to the model "title".
func askForTitle(t *testing.T, n *clustertest.Node) {
	t.Helper()
	expect(t, 200, n.Generate("title", "a title"))
	time.Sleep(news)
}

// startCrowded returns a node on which the model m has been fitted beside the model "title".
func startCrowded(t *testing.T, c *clustertest.Cluster, options ...clustertest.Option) *clustertest.Node {
	t.Helper()
	a := c.Add(append([]clustertest.Option{desktop(12)}, options...)...)
	c.AwaitSettled()
	askForTitle(t, a)
	expect(t, 200, nativeChat.ask(a, 100))
	return a
}

// rescued are the loads of startCrowded and of a rescue that shrinks the model "title".
const rescued = "title:131072 m title:16384 m"

func TestAChatBesideATitleModelIsRescuedOnce(t *testing.T) {
	for _, entry := range []string{"a", "b"} {
		t.Run(entry, func(t *testing.T) {
			onEachRoute(t, func(t *testing.T, c *clustertest.Cluster, route chatRoute) {
				a := c.Start(2, desktop(12), onlyAnEntry)[0]
				for turn := range 6 {
					askForTitle(t, c.Node(entry))
					route.expectWhole(t, c.Node(entry), a, 20_000+100*turn)
				}
				expectLoads(t, a, rescued+" title")

				// The next morning, the last window of m says nothing about its next one.
				time.Sleep(time.Hour)
				askForTitle(t, c.Node(entry))
				route.expectWhole(t, c.Node(entry), a, 20_000)
			})
		})
	}
}

func TestAWindowFromDuringAGameIsRescuedAfterIt(t *testing.T) {
	onEachRoute(t, func(t *testing.T, c *clustertest.Cluster, route chatRoute) {
		a := c.Start(1, desktop(12))[0]
		a.Engine.TakeVRAM(4 << 30)
		route.expectTooLong(t, a, a, 30_000)
		time.Sleep(time.Minute)
		a.Engine.TakeVRAM(0)
		route.expectWhole(t, a, a, 30_000)
		expectLoads(t, a, "m m")
	})
}

func TestAChatBesideAnEmbedderNeedsNoRescue(t *testing.T) {
	onEachRoute(t, func(t *testing.T, c *clustertest.Cluster, route chatRoute) {
		a := c.Start(1, desktop(12))[0]
		for turn := range 6 {
			expect(t, 200, a.Ask("POST", "/api/embed", `{"model":"embedder","input":"a note"}`))
			route.expectWhole(t, a, a, 20_000+100*turn)
		}
		expectLoads(t, a, "embedder m")
	})
}

func TestAPromptThatNoWindowHoldsReloadsNothingInALoop(t *testing.T) {
	for name, tc := range map[string]struct {
		machine clustertest.Option
		tokens  int
		want    string
	}{
		"beyond the training":      {desktop(12), 140_000, "title m"},
		"beyond the GPU":           {desktop(12), 60_000, rescued + " m title m"},
		"without readings of VRAM": {unknownVRAM, 60_000, rescued + " m title m"},
	} {
		t.Run(name, func(t *testing.T) {
			onEachRoute(t, func(t *testing.T, c *clustertest.Cluster, route chatRoute) {
				a := startCrowded(t, c, tc.machine)
				for range 5 {
					route.expectTooLong(t, a, a, tc.tokens)
					askForTitle(t, a)
				}
				expectLoads(t, a, tc.want)
			})
		})
	}
}

func TestARescueUnloadsWhatItCannotShrink(t *testing.T) {
	for name, tc := range map[string]struct {
		option clustertest.Option
		tokens int
		want   string
	}{
		"shrinking is enough":      {desktop(12), 30_000, rescued},
		"without readings of VRAM": {unknownVRAM, 30_000, rescued},
		"shrinking is not enough":  {desktop(12), 45_000, rescued + " m"},
		"a large neighbor":         {func(s *clustertest.Setup) { s.Engine.Models[2].Size, s.Engine.Models[2].PerToken = 3<<30, 16<<10 }, 30_000, "title m m"},
		"a neighbor's Modelfile":   {func(s *clustertest.Setup) { s.Engine.Models[2].NumCtx = 131072 }, 30_000, "title m m"},
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T, c *clustertest.Cluster) {
				a := startCrowded(t, c, tc.option)
				for range 2 {
					nativeChat.expectWhole(t, a, a, tc.tokens)
				}
				expectLoads(t, a, tc.want)
			})
		})
	}
}

func TestARescueLeavesAPinnedNeighborAlone(t *testing.T) {
	const pin = `{"model":"title","keep_alive":-1}`
	for name, pins := range map[string]func(*testing.T, *clustertest.Node){
		"through the node": func(t *testing.T, a *clustertest.Node) { expect(t, 200, a.Ask("POST", "/api/generate", pin)) },
		"directly":         func(t *testing.T, a *clustertest.Node) { askDirectly(t, a, "/api/generate", pin) },
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T, c *clustertest.Cluster) {
				a := startCrowded(t, c)
				pins(t, a)
				nativeChat.expectTooLong(t, a, a, 20_000)
				expectLoads(t, a, "title m")
				expectPinned(t, a, "title")
			})
		})
	}
}

func TestAServerWideKeepAliveDoesNotPreventARescue(t *testing.T) {
	keepsForever := inFrontOfEngine(func(engine http.Handler, w http.ResponseWriter, r *http.Request, body []byte) {
		r.Body = io.NopCloser(bytes.NewReader(bytes.Replace(body, []byte("{"), []byte(`{"keep_alive":-1,`), 1)))
		engine.ServeHTTP(w, r)
	})
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		a := startCrowded(t, c, keepsForever)
		nativeChat.expectWhole(t, a, a, 20_000)
		expectLoads(t, a, rescued)
	})
}

func TestARescueKeepsTheKeepAlives(t *testing.T) {
	onEachRoute(t, func(t *testing.T, c *clustertest.Cluster, route chatRoute) {
		a := startCrowded(t, c)
		expect(t, 200, a.Ask("POST", "/api/generate", `{"model":"m","keep_alive":-1}`))
		expect(t, 200, a.Ask("POST", "/api/generate", `{"model":"title","keep_alive":"1h"}`))
		route.expectWhole(t, a, a, 20_000)
		time.Sleep(50 * time.Minute)
		expectPinned(t, a, "m")
		expectInMemory(t, a, "title", true)
		expectLoads(t, a, rescued)
	})
}

func TestAPreloadedModelIsRescuedWithoutAnotherLoad(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		a := c.New(desktop(12), preloadsM, slowLoads)
		askDirectly(t, a, "/api/generate", `{"model":"title"}`)
		a.Start()
		time.Sleep(2 * time.Minute)
		nativeChat.expectWhole(t, a, a, 20_000)
		time.Sleep(10 * time.Minute)
		expectLoads(t, a, rescued)
		expectPinned(t, a, "m")
	})
}

func TestARescueInterruptsNoResponse(t *testing.T) {
	const body = `{"model":%q,"prompt":"a","options":{"num_predict":60}}`
	for _, model := range []string{"title", "m"} {
		for _, isDirect := range []bool{false, true} {
			t.Run(fmt.Sprint(model, ", directly: ", isDirect), func(t *testing.T) {
				simulate(t, func(t *testing.T, c *clustertest.Cluster) {
					a := startCrowded(t, c, tokenGap(time.Second))
					var busy sync.WaitGroup
					busy.Go(func() {
						if isDirect {
							askDirectly(t, a, "/api/generate", fmt.Sprintf(body, model))
						} else {
							expect(t, 200, a.Ask("POST", "/api/generate", fmt.Sprintf(body, model)))
						}
					})
					time.Sleep(time.Second)
					nativeChat.expectTooLong(t, a, a, 20_000)
					busy.Wait()
					expectLoads(t, a, "title m")

					nativeChat.expectWhole(t, a, a, 20_000)
					expectLoads(t, a, rescued)
				})
			})
		}
	}
}

func TestARescueMakesRoomBesideTheModelsOfADirectClient(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		a := c.Start(1, desktop(12))[0]
		for range 4 {
			askDirectly(t, a, "/api/generate", `{"model":"title","prompt":"a"}`)
			askDirectly(t, a, "/api/generate", `{"model":"m","prompt":"a"}`)
			nativeChat.expectWhole(t, a, a, 20_000)
		}
		expectLoads(t, a, rescued+" title")
	})
}

func TestAWindowThatSomebodyHasSetIsNotRescued(t *testing.T) {
	for name, tc := range map[string]struct {
		option clustertest.Option
		route  chatRoute
	}{
		"OLLAMA_CONTEXT_LENGTH": {contextLength(8192), nativeChat},
		"the Modelfile":         {func(s *clustertest.Setup) { s.Engine.Models[0].NumCtx = 4096 }, nativeChat},
		"num_ctx":               {desktop(12), naming(4096)},
		"truncate":              {desktop(12), nativeChat.with(`"truncate":true,`)},
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T, c *clustertest.Cluster) {
				a := c.Start(1, desktop(12), tc.option)[0]
				for range 3 {
					askForTitle(t, a)
					tc.route.expectTooLong(t, a, a, 20_000)
				}
				expectLoads(t, a, "title m")
			})
		})
	}
}

// takesItsTime makes the engine need 0.4 s to tokenize 20,000 tokens, and 0.5 s for an unload.
var takesItsTime = inFrontOfEngine(func(engine http.Handler, w http.ResponseWriter, r *http.Request, body []byte) {
	time.Sleep(time.Duration(len(body)) * 5 * time.Microsecond)
	if gjson.GetBytes(body, "keep_alive").Raw == "0" {
		time.Sleep(500 * time.Millisecond)
	}
	engine.ServeHTTP(w, r)
})

func TestLongPromptsAtOnceShareOneRescue(t *testing.T) {
	for _, gap := range []time.Duration{0, time.Millisecond, 100 * time.Millisecond, 300 * time.Millisecond, 3 * time.Second, 8 * time.Second} {
		t.Run(gap.String(), func(t *testing.T) {
			simulate(t, func(t *testing.T, c *clustertest.Cluster) {
				a := startCrowded(t, c, takesItsTime)
				var clients sync.WaitGroup
				for _, route := range slices.Backward(chatRoutes) {
					clients.Go(func() {
						if r := route.ask(a, 20_000); r.Status != 200 || truncationOf(r) != "" {
							t.Errorf("%s: got %v with the truncation %q, want the prompt whole", route.path, r, truncationOf(r))
						}
					})
					time.Sleep(gap)
				}
				clients.Wait()
				expectLoads(t, a, rescued)
			})
		})
	}
}

func TestATitleDuringARescueDoesNotTakeTheRoom(t *testing.T) {
	for _, after := range []time.Duration{100 * time.Millisecond, 700 * time.Millisecond, 3 * time.Second, 8 * time.Second} {
		t.Run(after.String(), func(t *testing.T) {
			simulate(t, func(t *testing.T, c *clustertest.Cluster) {
				a := startCrowded(t, c, takesItsTime, tokenGap(200*time.Millisecond))
				var title sync.WaitGroup
				title.Go(func() {
					time.Sleep(after)
					askForTitle(t, a)
				})
				nativeChat.expectWhole(t, a, a, 20_000)
				title.Wait()
				askForTitle(t, a)
				expectLoads(t, a, rescued+" title")
			})
		})
	}
}

func TestARescueIsCompletedIfItsClientLeaves(t *testing.T) {
	for _, patience := range []time.Duration{400 * time.Millisecond, 3 * time.Second, 8 * time.Second} {
		t.Run(patience.String(), func(t *testing.T) {
			simulate(t, func(t *testing.T, c *clustertest.Cluster) {
				a := startCrowded(t, c)
				expect(t, 200, a.Ask("POST", "/api/generate", `{"model":"m","keep_alive":-1}`))
				before := goroutines()
				long := send(t, a, "long", nativeChat.path, nativeChat.bodyOf(20_000))
				time.Sleep(patience)
				long.leave()
				time.Sleep(time.Minute)
				expectPinned(t, a, "m")
				awaitNothingLeft(t, c, before)

				nativeChat.expectWhole(t, a, a, 20_000)
				expectLoads(t, a, rescued)
			})
		})
	}
}

func TestARescueIsTriedAgainIfOllamaHasDiedDuringIt(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		a := startCrowded(t, c)
		time.AfterFunc(3*time.Second, a.StopEngine)
		nativeChat.ask(a, 20_000) // it fails, because there is no other engine
		a.StartEngine()
		time.Sleep(10 * time.Minute)

		askForTitle(t, a)
		nativeChat.expectWhole(t, a, a, 20_000)
	})
}

func TestAWindowIsRescuedAfterARestartOfTheNode(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		a := startCrowded(t, c)
		a.Restart()
		c.AwaitSettled()
		nativeChat.expectWhole(t, a, a, 20_000)
		expectLoads(t, a, rescued)
	})
}

func TestARescueThatAGameHasSpoiledIsTriedAgainAnotherDay(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		a := startCrowded(t, c, func(s *clustertest.Setup) { s.Engine.Models[2].NumCtx = 131072 })
		a.Engine.TakeVRAM(4 << 30)
		nativeChat.expectTooLong(t, a, a, 30_000)

		a.Engine.TakeVRAM(0)
		time.Sleep(24 * time.Hour)
		askForTitle(t, a)
		nativeChat.expectWhole(t, a, a, 30_000)
	})
}

func TestAGuestsRescueLeavesALongKeepAliveAlone(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		a := startCrowded(t, c)
		expect(t, 200, a.Ask("POST", "/api/generate", `{"model":"title","keep_alive":"24h"}`))
		if status, body := withKey(t, a, "ann", "user").call("POST", "/api/chat", nativeChat.bodyOf(45_000)); status != 200 {
			t.Errorf("got status %d and %.200s, want a response", status, body)
		}
		expectLoads(t, a, "title m")
	})
}

func TestAnOverlongChatCostsNoLoadBesideAJobThatEvictsIt(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		a := c.Start(1, desktop(8), slowLoads, func(s *clustertest.Setup) { s.Engine.Models[1].Size = 5 << 30 })[0]
		var job sync.WaitGroup
		job.Go(func() {
			for range 6 {
				expect(t, 200, a.Generate("other", "a"))
			}
		})
		time.Sleep(time.Second)
		expect(t, 200, nativeChat.ask(a, 30_000))
		job.Wait()
		expectLoads(t, a, "other m other")
	})
}

func TestAModelThatARescueHasShrunkIsRescuedInItsTurn(t *testing.T) {
	for _, keepAlive := range []string{"5m", "-1s"} {
		t.Run(keepAlive, func(t *testing.T) {
			simulate(t, func(t *testing.T, c *clustertest.Cluster) {
				a := startCrowded(t, c)
				expect(t, 200, a.Ask("POST", "/api/generate", fmt.Sprintf(`{"model":"m","keep_alive":%q}`, keepAlive)))
				nativeChat.expectWhole(t, a, a, 20_000)

				long := nativeChat
				long.body = strings.Replace(long.body, `"m"`, `"title"`, 1)
				long.expectWhole(t, a, a, 40_000)

				time.Sleep(time.Hour)
				isLoaded := strings.Contains(a.Ask("GET", "/api/ps", "").Body, `"m:latest"`)
				if isPinned := keepAlive == "-1s"; isLoaded != isPinned {
					t.Errorf("got m loaded after an hour: %t, want %t", isLoaded, isPinned)
				}
			})
		})
	}
}

func TestAGuestsShrunkModelEndsNobodysKeepAlive(t *testing.T) {
	for _, keepAlive := range []string{"24h", "-1s"} {
		t.Run(keepAlive, func(t *testing.T) {
			simulate(t, func(t *testing.T, c *clustertest.Cluster) {
				a := startCrowded(t, c)
				expect(t, 200, a.Ask("POST", "/api/generate", fmt.Sprintf(`{"model":"m","keep_alive":%q}`, keepAlive)))
				nativeChat.expectWhole(t, a, a, 20_000)

				long := strings.Replace(nativeChat.bodyOf(40_000), `"m"`, `"title"`, 1)
				if status, body := withKey(t, a, "ann", "user").call("POST", "/api/chat", long); status != 200 {
					t.Errorf("got status %d and %.200s, want a response", status, body)
				}
				time.Sleep(time.Hour)
				expectLoads(t, a, rescued+" title")
				expectInMemory(t, a, "m", true)
			})
		})
	}
}

// The stop must not be taken for OLLAMA_KEEP_ALIVE=0, with which no prompt is counted.
func TestAStopDuringTheFirstRequestLeavesLaterPromptsChecked(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		a := c.Start(1, desktop(12), func(s *clustertest.Setup) { s.Engine.FirstToken = 20 * time.Second })[0]
		first := send(t, a, "first", agentMessages.path, agentMessages.bodyOf(10))
		time.Sleep(15 * time.Second)
		expect(t, 200, a.Ask("POST", "/api/generate", `{"model":"m","keep_alive":0}`))
		expect(t, 200, first.wait())

		askDirectly(t, a, "/api/generate", `{"model":"title"}`)
		time.Sleep(news)
		chatCompletions.expectWhole(t, a, a, 20_000)
	})
}
