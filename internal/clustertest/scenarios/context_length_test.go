package scenarios

import (
	"fmt"
	"net/http"
	"reflect"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/clustertest"
	"github.com/ollamamax/ollamamax/internal/engine/enginetest"
)

// A request reaches Ollama as it came, and Ollama says whether its prompt fits.

// recording notes the route and the body of each request that reaches the engine for a client.
func recording(got *[]string) clustertest.Option {
	record := inFrontOfEngine(func(engine http.Handler, w http.ResponseWriter, r *http.Request, body []byte) {
		if r.Header.Get("X-Request-Id") != "" && r.URL.Path != "/api/show" {
			*got = append(*got, r.URL.Path+string(body))
		}
		engine.ServeHTTP(w, r)
	})
	return func(s *clustertest.Setup) {
		record(s)
		s.Config.Gateway.Resume.Attempts = 0 // no seed is added
	}
}

func TestARequestArrivesAsItCame(t *testing.T) {
	onEachRoute(t, func(t *testing.T, c *clustertest.Cluster, route chatRoute) {
		var got []string
		nodes := c.Start(2, desktop(12), onlyAnEntry, recording(&got))
		route = route.with(`"keep_alive":"7m",`)
		for i, tokens := range []int{20, 10_000, 10_000} {
			got = nil
			expect(t, 200, route.ask(nodes[i%2], tokens))
			if want := route.path + route.bodyOf(tokens); !slices.Equal(got, []string{want}) {
				t.Errorf("the engine got %.100q, want only %.100q", got, want)
			}
		}
	})
}

func TestACheckAddsOnlyTruncateOrACount(t *testing.T) {
	onEachRoute(t, func(t *testing.T, c *clustertest.Cluster, route chatRoute) {
		var got []string
		a := c.Start(1, desktop(12), recording(&got))[0]
		expect(t, 200, nativeChat.ask(a, 10))
		got = nil
		route.expectWhole(t, a, a, 30_000)

		want := route.path + route.bodyOf(30_000)
		if strings.HasPrefix(route.path, "/api/") {
			want = strings.TrimSuffix(want, "}") + `,"truncate":false}`
		}
		counts := 0
		if strings.HasSuffix(route.path, "/completions") {
			counts = 1
		}
		if len(got) != 1+counts || got[counts] != want || a.Engine.Stats().Counts != int64(counts) {
			t.Errorf("the engine got %.100q, want %d counts and %.100q", got, counts, want)
		}
	})
}

func TestALongPromptCostsNoLoadWhetherItFitsOrNot(t *testing.T) {
	onEachRoute(t, func(t *testing.T, c *clustertest.Cluster, route chatRoute) {
		a := c.Start(1, desktop(8))[0]
		for _, expectOutcome := range []func(){
			func() { route.expectTooLong(t, a, a, 25_000) },
			func() { route.expectWhole(t, a, a, 15_000) },
		} {
			expectOutcome() // the model is not loaded
			expectOutcome()
			time.Sleep(10 * time.Minute)
		}
		expectLoads(t, a, "m m")
	})
}

// On 7 GiB, Ollama fits fewer tokens than it gives a request with tools.
func TestALoadAheadOfAPromptWithToolsIsNotRepeated(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		a := c.Start(1, desktop(7))[0]
		for range 2 {
			chatCompletions.with(withTools).expectWhole(t, a, a, 14_000)
		}
		expectLoads(t, a, "m:16384")
	})
}

func TestARescueKeepsTheWindowThatToolsHaveGot(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		a := c.Start(1, desktop(7))[0]
		a.Engine.TakeVRAM(2 << 30)
		expect(t, 200, nativeChat.with(withTools).ask(a, 100))
		time.Sleep(time.Minute)
		a.Engine.TakeVRAM(0)

		nativeChat.expectTooLong(t, a, a, 17_000)
		expectLoads(t, a, "m:16384 m:16384")
	})
}

// The game leaves room for as many tokens as tools would get.
func TestAModelWithoutToolsIsRescuedFromTheWindowOfTools(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		refusesTools := inFrontOfEngine(func(engine http.Handler, w http.ResponseWriter, r *http.Request, body []byte) {
			if gjson.GetBytes(body, "tools").Exists() {
				http.Error(w, `{"error":"m does not support tools"}`, http.StatusBadRequest)
				return
			}
			engine.ServeHTTP(w, r)
		})
		a := c.Start(1, desktop(12), refusesTools)[0]
		a.Engine.TakeVRAM(4480 << 20)
		expect(t, 200, nativeChat.ask(a, 100))
		time.Sleep(time.Minute)
		a.Engine.TakeVRAM(0)

		nativeChat.expectWhole(t, a, a, 30_000)
		expectLoads(t, a, "m:16384 m")
	})
}

func TestChecksCostNoLoadsIfTwoModelsEvictEachOther(t *testing.T) {
	onEachRoute(t, func(t *testing.T, c *clustertest.Cluster, route chatRoute) {
		a := c.Start(1, desktop(12), func(s *clustertest.Setup) { s.Engine.MaxLoadedModels = 1 })[0]
		for range 3 {
			long := send(t, a, "long", route.path, route.bodyOf(30_000))
			time.Sleep(time.Second)
			expect(t, 200, a.Generate("other", "a"))
			expect(t, 200, long.wait())
		}
		expectLoads(t, a, "m other m other m other")
	})
}

func TestAnOllamaThatKeepsNoModelLoadsOnceForEachLongPrompt(t *testing.T) {
	onEachRoute(t, func(t *testing.T, c *clustertest.Cluster, route chatRoute) {
		a := c.Start(1, desktop(8), tokenGap(time.Second), func(s *clustertest.Setup) { s.Engine.Unloads = true })[0]

		// Only a load shows OLLAMA_KEEP_ALIVE=0.
		route.ask(a, 25_000)
		expectFewLoads(t, a, 2)

		before := len(loadsOf(a))
		for range 2 {
			route.expectWhole(t, a, a, 15_000)
			route.expectTooLong(t, a, a, 25_000)
		}
		expectFewLoads(t, a, before+4)
	})
}

func TestALongPromptLoadsOnceIfItsReloadEndsAnEarlierKeepAlive(t *testing.T) {
	onEachRoute(t, func(t *testing.T, c *clustertest.Cluster, route chatRoute) {
		a := c.Start(1, desktop(8), tokenGap(time.Second), func(s *clustertest.Setup) { s.Engine.Unloads = true })[0]
		expect(t, 200, nativeChat.ask(a, 10))
		expect(t, 200, nativeChat.with(`"keep_alive":"1h","options":{"num_ctx":2048},`).ask(a, 10))

		route.expectTooLong(t, a, a, 25_000)
		expectLoads(t, a, "m m:2048 m")
	})
}

// The node cannot know of OLLAMA_KEEP_ALIVE=0 before the first load.
func TestTheFirstLongChatCostsOneLoadWhateverTheKeepAlive(t *testing.T) {
	cannotCount := func(r chatRoute) bool { return r.path == "/api/generate" }
	for _, route := range slices.DeleteFunc(slices.Clone(chatRoutes), cannotCount) {
		for _, unloads := range []bool{false, true} {
			t.Run(fmt.Sprintf("%s, unloads=%t", route.path, unloads), func(t *testing.T) {
				simulate(t, func(t *testing.T, c *clustertest.Cluster) {
					keepAlive := func(s *clustertest.Setup) { s.Engine.Unloads = unloads }
					nodes := c.Start(2, desktop(8), tokenGap(time.Second), keepAlive, onlyAnEntry)
					route.expectTooLong(t, nodes[1], nodes[0], 25_000)
					expectLoads(t, nodes[0], "m")
				})
			})
		}
	}
}

// The engine counts three tokens for each word, so neither the words nor the size of the prompt show that it is too long.
func TestTheTruncationOfTheFirstChatIsReportedByItsCount(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		countsMore := inFrontOfEngine(func(engine http.Handler, w http.ResponseWriter, r *http.Request, body []byte) {
			if gjson.GetBytes(body, "_count_only").Bool() {
				fmt.Fprint(w, `{"_debug_info":{"prompt_limit":{"n_prompt_tokens":9000,"n_ctx":8192}}}`)
				return
			}
			engine.ServeHTTP(w, r)
		})
		nodes := c.Start(2, desktop(8), countsMore, onlyAnEntry)
		got := expect(t, 200, nativeChat.with(`"options":{"num_ctx":8192},`).ask(nodes[1], 3000))
		if window := truncationOf(got); window != "8192" {
			t.Errorf("got the truncation %q, want 8192", window)
		}
	})
}

func TestAPromptThatIsTooLongGetsOllamasOwnResponse(t *testing.T) {
	for name, tc := range map[string]struct{ path, fields string }{
		"a chat":            {"/api/chat", ``},
		"truncate":          {"/api/chat", `"truncate":true,`},
		"no truncation":     {"/api/chat", `"truncate":false,`},
		"no shift":          {"/api/chat", `"truncate":false,"shift":false,`},
		"num_ctx":           {"/api/chat", `"options":{"num_ctx":6000},`},
		"a chat completion": {"/v1/chat/completions", ``},
		"an agent":          {"/v1/messages", `"max_tokens":2,`},
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T, c *clustertest.Cluster) {
				nodes := c.Start(2, desktop(8), onlyAnEntry)
				const outcome = "[message,prompt_eval_count,choices,usage.prompt_tokens,error]"
				body := longChat(25_000, `"stream":false,`+tc.fields)
				want := gjson.Get(askDirectly(t, nodes[0], tc.path, body), outcome).Raw
				for _, n := range nodes {
					if got := gjson.Get(n.Ask("POST", tc.path, body).Body, outcome).Raw; got != want {
						t.Errorf("%s returns %s, want %s", n.Name, got, want)
					}
				}
				expectLoads(t, nodes[0], "m")
			})
		})
	}
}

func TestTheFaultNamesWhatLimitsAPrompt(t *testing.T) {
	named := nativeChat.with(`"options":{"num_ctx":8192},`)
	for name, tc := range map[string]struct {
		route chatRoute
		limit clustertest.Option
		want  string // "" for no fault
	}{
		"the memory":          {nativeChat, desktop(8), "OLLAMA_CONTEXT_LENGTH"},
		"an agent's memory":   {agentMessages, desktop(8), "OLLAMA_CONTEXT_LENGTH"},
		"the Modelfile":       {nativeChat, func(s *clustertest.Setup) { s.Engine.Models[0].NumCtx = 8192 }, "The Modelfile of m"},
		"the training":        {nativeChat, func(s *clustertest.Setup) { s.Engine.Models[0].ContextLength = 8192 }, "m was trained"},
		"an old Ollama":       {nativeChat, oldOllama, "Update Ollama"},
		"num_ctx":             {named, desktop(12), "Raise num_ctx"},
		"a wanted truncation": {named.with(`"truncate":true,`), desktop(12), ""},
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T, c *clustertest.Cluster) {
				nodes := c.Start(2, desktop(12), tc.limit, onlyAnEntry)
				tc.route.expectTooLong(t, nodes[1], nodes[0], 25_000)
				time.Sleep(time.Minute)
				if got := truncationFault(t, nodes[0]); !strings.Contains(got, tc.want) || (tc.want == "" && got != "") {
					t.Errorf("got the fault %q, want %q", got, tc.want)
				}

				time.Sleep(5 * time.Minute)
				if got := nodes[1].Status().Problems; got != 0 && name != "an old Ollama" {
					t.Errorf("after six minutes, got %d faults that need attention, want none", got)
				}
			})
		})
	}
}

func TestATruncationAfterTheFirstKeepAliveIsReportedInATrailer(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		a := c.Start(1, truncating, slowLoads, contextLength(8192))[0]
		r := chatCompletions.with(`"stream":true,`).ask(a, 12_000)
		if got := r.Trailer.Get("X-Ollamamax-Cut"); got != "8192" {
			t.Errorf("got the trailer %q after the header %v, want 8192", got, r.Header)
		}
	})
}

func TestTheBytesOfAnImageDoNotMakeAPromptTooLong(t *testing.T) {
	image := strings.Repeat("AAAA", 40_000)
	for path, conversation := range map[string]string{
		"/v1/messages": `"max_tokens":2,"messages":[{"role":"user","content":[{"type":"tool_result","tool_use_id":"1","content":[` +
			`{"type":"image","source":{"type":"base64","media_type":"image/png","data":"` + image + `"}}]}]}]`,
		"/v1/responses": `"input":[{"type":"function_call_output","call_id":"1","output":[` +
			`{"type":"input_image","image_url":"data:image/png;base64,` + image + `"}]}]`,
		"/v1/chat/completions": `"messages":[{"role":"user","content":[` +
			`{"type":"input_audio","input_audio":{"format":"wav","data":"` + image + `"}}]}]`,
	} {
		t.Run(path, func(t *testing.T) {
			simulate(t, func(t *testing.T, c *clustertest.Cluster) {
				a := c.Start(1, truncating)[0]
				c.Load("m", a)
				r := expect(t, 200, a.Ask("POST", path, `{"model":"m",`+conversation+`}`))
				if got := truncationOf(r); got != "" {
					t.Errorf("got the truncation %q, want none", got)
				}
			})
		})
	}
}

func TestAStreamHasAUsageChunkOnlyIfItsClientAsksForOne(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		a := c.Start(1, onGPU(24))[0]
		for options, want := range map[string]int{``: 0, `"stream_options":{"include_usage":true},`: 1} {
			r := expect(t, 200, a.Ask("POST", "/v1/chat/completions", longChat(9000, `"stream":true,`+options)))
			if strings.Count(r.Body, `"usage":{`) != want || !strings.HasSuffix(r.Body, "}\n\ndata: [DONE]\n\n") {
				t.Errorf("want %d usage chunks: %v", want, r)
			}
		}
	})
}

// Ollama embeds the other texts of a batch before it refuses one.
func TestABatchWithAnOverLongTextIsEmbeddedOnceIfNoNodeHasMoreRoom(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		var calls atomic.Int64
		a := c.Start(1, truncating, countingCalls(&calls, "a short text"), func(s *clustertest.Setup) {
			s.Engine.Models = []enginetest.Model{{Name: "m", Embedding: true, ContextLength: 512}} // a longer batch would be split
		})[0]
		body := fmt.Sprintf(`{"model":"m","input":["a short text",%q]}`, strings.Repeat("and ", 600))
		r := expect(t, 200, a.Ask("POST", "/api/embed", body))
		if calls.Load() != 1 {
			t.Errorf("the engine got the batch %d times", calls.Load())
		}
		if cut := r.Header.Get("X-Ollamamax-Cut"); cut != "512" {
			t.Errorf("the truncation is reported as %q", cut)
		}
	})
}

func TestALongPromptGetsTheSameErrorFromABusyEngineAsAShortOne(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		a := c.Start(1, truncating)[0]
		expect(t, 200, askLong(a, 0, 20))
		a.Engine.SetFault(enginetest.Fault{Kind: enginetest.FaultBusy})

		const fields = "[type,error]"
		for i, route := range chatRoutes {
			time.Sleep(news)
			want := askLong(a, i, 20)
			time.Sleep(news)
			got := askLong(a, i, 9000)
			if got.Status != want.Status || !reflect.DeepEqual(gjson.Get(got.Body, fields).Value(), gjson.Get(want.Body, fields).Value()) {
				t.Errorf("%s: got %v, want %v", route.path, got, want)
			}
		}
	})
}

func TestAnErrorThatQuotesTheClientSaysNothingAboutTheWindow(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		const refusal = "request (9000 tokens) exceeds the available context size (600 tokens)"
		a := c.Start(1, desktop(12), inFrontOfEngine(func(engine http.Handler, w http.ResponseWriter, r *http.Request, body []byte) {
			if format := gjson.GetBytes(body, "format").Str; format != "" {
				http.Error(w, `{"error":"invalid format: \"`+format+`\""}`, http.StatusInternalServerError)
				return
			}
			engine.ServeHTTP(w, r)
		}))[0]
		expect(t, 500, nativeChat.with(`"format":"`+refusal+`",`).ask(a, 30_000))
		nativeChat.expectWhole(t, a, a, 30_000)
		expectLoads(t, a, "m")
	})
}

func TestAWindowThatAnotherClientHasNamedDoesNotVouchForAPrompt(t *testing.T) {
	onEachRoute(t, func(t *testing.T, c *clustertest.Cluster, route chatRoute) {
		a := c.Start(1, desktop(8))[0]
		expect(t, 200, nativeChat.with(`"options":{"num_ctx":120000},`).ask(a, 10))
		route.expectTooLong(t, a, a, 25_000)
	})
}

func TestAGuestsReloadForToolsKeepsThePin(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		a := c.Start(1, desktop(7))[0]
		expect(t, 200, a.Ask("POST", "/api/generate", `{"model":"m","keep_alive":-1}`))
		time.Sleep(time.Minute)
		withKey(t, a, "ann", "user").call("POST", "/api/chat", nativeChat.with(withTools).bodyOf(10))
		time.Sleep(time.Minute)
		expectLoads(t, a, "m m:16384")
		expectPinned(t, a, "m")
	})
}
