package scenarios

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/clustertest"
	"github.com/ollamamax/ollamamax/internal/engine/enginetest"
	"github.com/ollamamax/ollamamax/internal/machine/machinetest"
)

// onGPU gives a node a GPU of so many GiB. The model m takes 4.4 GiB, and 1 GiB for each 8,192 tokens. So 8 GiB hold 18,432 tokens.
func onGPU(gib int64) clustertest.Option {
	return func(s *clustertest.Setup) {
		truncating(s)
		clustertest.GPU(gib)(s)
		s.Engine.Models = []enginetest.Model{{Name: "m", Size: 4418 << 20}, {Name: "other", Size: 3 << 30, PerToken: 16 << 10}}
	}
}

// unknownVRAM hides the size of the GPU from its node.
func unknownVRAM(s *clustertest.Setup) {
	s.Machine = machinetest.New(s.Config.Node.Name, "linux", "amd64", 32).Disk(500).PCI("0000:01:00.0", "0x8086", "xe").System()
}

// longChat returns a body for /api/chat and /v1/chat/completions with about so many tokens, in messages of 100.
func longChat(tokens int, fields string) string {
	var messages []string
	for i := range tokens/100 | 1 {
		role := []string{"user", "assistant"}[i%2]
		messages = append(messages, fmt.Sprintf(`{"role":%q,"content":" %d%s"}`, role, i, strings.Repeat(" the", 98)))
	}
	return `{"model":"m",` + fields + `"messages":[` + strings.Join(messages, ",") + `]}`
}

// chatOf sends a longChat. It returns how many tokens the model has read, and checks that a truncation is reported.
func chatOf(t *testing.T, n *clustertest.Node, tokens int) int {
	t.Helper()
	r := expect(t, 200, n.Ask("POST", "/api/chat", longChat(tokens, `"stream":false,`)))
	read, cut := int(gjson.Get(r.Body, "prompt_eval_count").Int()), r.Header.Get("X-Ollamamax-Cut")
	if (read < tokens) != (cut != "") {
		t.Errorf("%d of %d tokens were read, and the header says %q", read, tokens, cut)
	}
	time.Sleep(news)
	return read
}

func expectReadWhole(t *testing.T, n *clustertest.Node, tokens int) {
	t.Helper()
	if read := chatOf(t, n, tokens); read < tokens {
		t.Errorf("%d of %d tokens were read; loads: %v", read, tokens, windowsOf(n))
	}
}

// windowsOf returns the windows with which the engine has tried to load the model m.
func windowsOf(n *clustertest.Node) (windows []int) {
	for _, l := range n.Engine.Loads() {
		if l.Model == "m:latest" {
			windows = append(windows, l.Context)
		}
	}
	return windows
}

func expectFewLoads(t *testing.T, n *clustertest.Node, most int) {
	t.Helper()
	if windows := windowsOf(n); len(windows) > most {
		t.Errorf("more than %d loads: %v", most, windows)
	}
}

// residence is how a model is loaded. It is zero if the model is not.
type residence struct {
	window          int
	spilled, pinned bool
}

func residenceOf(t *testing.T, n *clustertest.Node, model string) residence {
	l := gjson.Get(askDirectly(t, n, "/api/ps", ""), `models.#(name=="`+model+`:latest")`)
	return residence{
		window: int(l.Get("context_length").Int()), spilled: l.Get("size_vram").Int() < l.Get("size").Int(),
		pinned: time.Until(l.Get("expires_at").Time()) > 24*time.Hour,
	}
}

func expectResidence(t *testing.T, n *clustertest.Node, model string, want residence) {
	t.Helper()
	if got := residenceOf(t, n, model); got != want {
		t.Errorf("%s is loaded as %+v, want %+v; loads of m: %v", model, got, want, windowsOf(n))
	}
}

func expectSpill(t *testing.T, n *clustertest.Node, want bool) {
	t.Helper()
	if got := residenceOf(t, n, "m"); got.window == 0 || got.spilled != want {
		t.Errorf("m is loaded as %+v; loads: %v", got, windowsOf(n))
	}
}

func advertisedBy(n *clustertest.Node) int {
	return int(gjson.Get(n.Ask("GET", "/api/tags", "").Body, `models.#(name=="m:latest").details.context_length`).Int())
}

func TestAGameThatStartsDuringALoadCostsFewLoads(t *testing.T) {
	for name, tc := range map[string]struct {
		game, ram int64 // GiB
		least     int   // tokens that are read
		spills    bool
	}{
		"a smaller window fits":  {3, 28, 17_000, false},
		"only the default fits":  {5, 28, 17_000, true},
		"nothing fits":           {11, 28, 17_000, true},
		"a smaller window loads": {3, 0, 17_000, false},
		"no such window loads":   {5, 0, 5000, false},
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T, c *clustertest.Cluster) {
				a := c.Start(1, onGPU(12), func(s *clustertest.Setup) { s.Engine.GPU.RAM = tc.ram << 30 })[0]
				expectReadWhole(t, a, 100)
				time.AfterFunc(2*time.Second, func() { a.Engine.TakeVRAM(tc.game << 30) })
				for range 6 {
					if read := chatOf(t, a, 17_000); read < tc.least {
						t.Errorf("%d tokens were read; loads: %v", read, windowsOf(a))
					}
					expectReadWhole(t, a, 100)
				}
				expectSpill(t, a, tc.spills)
				expectFewLoads(t, a, 5)
			})
		})
	}
}

// listing replaces the sizes in /api/ps.
func listing(sizes string) clustertest.Option {
	size := regexp.MustCompile(`"size(_vram)?":\d+,`)
	return func(s *clustertest.Setup) {
		s.WrapEngine = func(next http.Handler) http.Handler {
			mux := http.NewServeMux()
			mux.Handle("/", next)
			mux.HandleFunc("/api/ps", func(w http.ResponseWriter, r *http.Request) {
				list := httptest.NewRecorder()
				next.ServeHTTP(list, r)
				fmt.Fprint(w, strings.ReplaceAll(size.ReplaceAllString(list.Body.String(), ""), `"digest"`, sizes+`"digest"`))
			})
			return mux
		}
	}
}

func TestAWindowGrowsWhateverSizesTheEngineLists(t *testing.T) {
	for name, sizes := range map[string]string{
		"none":            ``,
		"no size":         `"size_vram":5000000000,`,
		"no VRAM":         `"size":5000000000,`,
		"text":            `"size":"large","size_vram":null,`,
		"negative":        `"size":-1,"size_vram":-5,`,
		"tiny":            `"size":1,"size_vram":1,`,
		"constant":        `"size":5000000000,"size_vram":5000000000,`,
		"a byte is short": `"size":5000000001,"size_vram":5000000000,`,
		"too large":       `"size":90000000000,"size_vram":5000000000,`,
		"absurd":          `"size":9223372036854775807,"size_vram":9223372036854775807,`,
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T, c *clustertest.Cluster) {
				a := c.Start(1, onGPU(12), listing(sizes))[0]
				for tokens := 1000; tokens < 28_000; tokens += 2000 {
					expectReadWhole(t, a, tokens)
					expectReadWhole(t, a, 100)
				}
				expectFewLoads(t, a, 5)
			})
		})
	}
}

func TestASpillDuringAGameIsForgottenAfterIt(t *testing.T) {
	for name, tokens := range map[string]int{"a prompt of the same length": 17_000, "a longer one": 36_000} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T, c *clustertest.Cluster) {
				a := c.Start(1, onGPU(12))[0]
				expectReadWhole(t, a, 100)
				before := advertisedBy(a)
				a.Engine.TakeVRAM(5 << 30)
				time.Sleep(time.Minute)
				expectReadWhole(t, a, 17_000)
				expectSpill(t, a, true)
				time.Sleep(time.Minute)
				a.Engine.TakeVRAM(0)
				time.Sleep(time.Minute)
				if after := advertisedBy(a); after < before*9/10 {
					t.Errorf("clients were told of %d tokens before the game, and of %d after it", before, after)
				}
				expectReadWhole(t, a, tokens)
				expectSpill(t, a, false)
				expectFewLoads(t, a, 4)
			})
		})
	}
}

func TestWithUnknownVRAMOneTryMayEvictAPinnedModelWhichThenReturns(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		a := c.Start(1, onGPU(12), unknownVRAM)[0]
		expectReadWhole(t, a, 100)
		for range 4 {
			pinOther(t, a)
			chatOf(t, a, 30_000)
			time.Sleep(20 * time.Second)
			expectResidence(t, a, "other", residence{window: 4096, pinned: true})
		}

		// The default, the smallest window that holds the prompt, and one that leaves room.
		if w := windowsOf(a); len(w) != 3 || w[1] > 34_000 || w[2] <= 4096 {
			t.Errorf("loads: %v", w)
		}
	})
}

func TestWithUnknownVRAMABusyModelTakesTurnsWithALongChat(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		a := c.Start(1, onGPU(12), unknownVRAM)[0]
		expectReadWhole(t, a, 100)
		for range 4 {
			expect(t, 200, a.Generate("other", "a"))
			time.Sleep(news)
			expectReadWhole(t, a, 30_000)
		}

		// Ollama alone, with a window that holds the prompt, loads the model as often.
		expectFewLoads(t, a, 5)
	})
}

// howeverKept runs a test with a model m that is loaded as usual, pinned by a client, and preloaded.
func howeverKept(t *testing.T, gpu clustertest.Option, test func(t *testing.T, a *clustertest.Node, pinned bool)) {
	for _, how := range []string{"as usual", "pinned", "preloaded"} {
		t.Run(how, func(t *testing.T) {
			simulate(t, func(t *testing.T, c *clustertest.Cluster) {
				a := c.Start(1, gpu, func(s *clustertest.Setup) {
					if how == "preloaded" {
						s.Config.Models.Preload = []string{"m"}
					}
				})[0]
				if how == "pinned" {
					expect(t, 200, a.Ask("POST", "/api/generate", `{"model":"m","keep_alive":-1}`))
				}
				time.Sleep(20 * time.Second)
				expectReadWhole(t, a, 100)
				test(t, a, how != "as usual")
			})
		})
	}
}

func TestASlowWindowIsGivenUpOnceNobodyNeedsIt(t *testing.T) {
	for _, gib := range []int64{4, 8} { // 4 GiB do not even hold the default
		t.Run(fmt.Sprint(gib, " GiB"), func(t *testing.T) {
			howeverKept(t, onGPU(gib), func(t *testing.T, a *clustertest.Node, pinned bool) {
				expectReadWhole(t, a, 25_000)
				slow := residenceOf(t, a, "m").window
				expectReadWhole(t, a, 100)
				expectResidence(t, a, "m", residence{slow, true, pinned})
				for range 4 {
					time.Sleep(20 * time.Second)
					expectReadWhole(t, a, 100)
				}
				expectResidence(t, a, "m", residence{4096, gib == 4, pinned})
				expectFewLoads(t, a, 3)
			})
		})
	}
}

func TestAWindowThatKeepsAnotherModelOutIsGivenUp(t *testing.T) {
	howeverKept(t, onGPU(12), func(t *testing.T, a *clustertest.Node, pinned bool) {
		expectReadWhole(t, a, 25_000)
		time.Sleep(2 * time.Minute)
		for range 3 {
			expect(t, 200, a.Generate("other", "a"))
			time.Sleep(20 * time.Second)
			if !pinned {
				expectReadWhole(t, a, 100)
			}
			if got := residenceOf(t, a, "m"); got.window == 0 || got.spilled || got.pinned != pinned {
				t.Errorf("m is loaded as %+v, want it on the GPU with its keep-alive; loads: %v", got, windowsOf(a))
			}
			expectResidence(t, a, "other", residence{window: 4096})
		}
		expectFewLoads(t, a, 3)
	})
}

func TestAPinnedModelReturnsAfterAReloadThatWasNotCompleted(t *testing.T) {
	for name, patience := range map[string]time.Duration{"the client leaves": time.Second, "another node takes the prompt": time.Hour} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T, c *clustertest.Cluster) {
				a := c.Start(1, onGPU(12), func(s *clustertest.Setup) { s.Engine.GPU = &enginetest.GPU{VRAM: 7 << 30} })[0]
				expect(t, 200, a.Ask("POST", "/api/generate", `{"model":"m","prompt":"a","keep_alive":-1}`))
				time.Sleep(news)
				ctx, leave := context.WithTimeout(t.Context(), patience)
				defer leave()
				var asking sync.WaitGroup
				asking.Go(func() { a.AskContext(ctx, "POST", "/api/chat", longChat(20_000, "")) })
				time.Sleep(time.Second)
				c.New(onGPU(12)).Start()
				asking.Wait()
				time.Sleep(time.Minute)
				if !residenceOf(t, a, "m").pinned || len(windowsOf(a)) < 3 {
					t.Errorf("m is loaded as %+v; loads: %v", residenceOf(t, a, "m"), windowsOf(a))
				}
			})
		})
	}
}

func TestAPreloadKeepsTheWindowOfAPromptWhoseModelWasJustEvicted(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		a := c.Start(1, onGPU(12), slots(2), func(s *clustertest.Setup) { s.Engine.LoadTime = 8 * time.Second })[0]
		expectReadWhole(t, a, 9000)
		var asking sync.WaitGroup
		asking.Go(func() { askDirectly(t, a, "/api/generate", `{"model":"other"}`) })
		time.Sleep(atOnce)
		asking.Go(func() { askLong(a, 0, 9000) })
		time.Sleep(atOnce)
		expect(t, 200, a.Ask("POST", "/api/generate", `{"model":"m","keep_alive":0}`)) // it overtakes the prompt
		time.Sleep(2 * news)
		expect(t, 200, a.Ask("POST", "/api/generate", `{"model":"m"}`))
		asking.Wait()
		if got := fmt.Sprint(windowsOf(a)); got != "[4096 16384 16384]" {
			t.Errorf("loads: %s", got)
		}
	})
}

func TestTheAdvertisedLengthIsReadWholeAndThenCorrected(t *testing.T) {
	for name, mistake := range map[string]clustertest.Option{
		"a large KV cache": func(s *clustertest.Setup) { s.Engine.Models[0].PerToken = 256 << 10 },
		"unknown VRAM":     unknownVRAM,
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T, c *clustertest.Cluster) {
				a := c.Start(1, onGPU(12), mistake)[0]
				expectReadWhole(t, a, 100)
				before := advertisedBy(a)
				for _, percent := range []int{85, 90, 95} {
					expectReadWhole(t, a, before*percent/100/200*200)
				}
				expectSpill(t, a, true)
				expectFewLoads(t, a, 4)
				after := advertisedBy(a)
				if after < before/2 {
					t.Errorf("%d tokens were corrected to %d", before, after)
				}
				askDirectly(t, a, "/api/generate", fmt.Sprintf(`{"model":"m","options":{"num_ctx":%d}}`, after))
				expectSpill(t, a, false)
			})
		})
	}
}

func TestOnlyTheEngineTruncatesIfTheClientOrTheOwnerHasChosen(t *testing.T) {
	for name, tc := range map[string]struct {
		fields string
		option clustertest.Option
	}{
		"truncate":      {`"truncate":true,`, truncating},
		"no truncation": {`"truncate":false,`, func(s *clustertest.Setup) { s.Engine.Context = 4096 }},
		"num_ctx":       {`"options":{"num_ctx":6000},`, truncating},
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T, c *clustertest.Cluster) {
				nodes := c.Start(2, onGPU(12), tc.option, clustertest.Only("b", clustertest.Models("other")))
				body, outcome := longChat(9000, `"stream":false,`+tc.fields), "[message.content,prompt_eval_count,error]"
				want := gjson.Get(askDirectly(t, nodes[0], "/api/chat", body), outcome).Raw
				for _, n := range nodes {
					if got := gjson.Get(n.Ask("POST", "/api/chat", body).Body, outcome).Raw; got != want {
						t.Errorf("%s returns %s, and Ollama alone %s", n.Name, got, want)
					}
				}
			})
		})
	}
}

func TestATrimmedConversationIsResumedOnAnotherNode(t *testing.T) {
	content := regexp.MustCompile(`"content":"([^"]*)"`)
	textOf := func(r clustertest.Response) (text string) {
		for _, match := range content.FindAllStringSubmatch(r.Body, -1) {
			text += match[1]
		}
		return text
	}
	for _, route := range []string{"/api/chat", "/v1/chat/completions"} {
		for _, closes := range []bool{false, true} {
			t.Run(fmt.Sprint(route, " closed template ", closes), func(t *testing.T) {
				simulate(t, func(t *testing.T, c *clustertest.Cluster) {
					nodes := c.Start(2, onGPU(12), tokenGap(tokenTime), func(s *clustertest.Setup) {
						s.Engine.Context, s.Engine.Length, s.Engine.ClosesAssistant = 8192, 40, closes
					})
					body := longChat(12_000, `"stream":true,`)
					want := expect(t, 200, nodes[0].Ask("POST", route, body))
					time.Sleep(news)
					time.AfterFunc(20*tokenTime, nodes[want.Node[0]-'a'].StopEngine)
					got := expect(t, 200, nodes[0].Ask("POST", route, body))
					if textOf(got) != textOf(want) || got.Header.Get("X-Ollamamax-Cut") != "8192" {
						t.Errorf("got %q with %v, want %q\n%s", textOf(got), got.Header, textOf(want), nodes[0].Log())
					}
					cut := nodes[0].Engine.Stats().Truncated + nodes[1].Engine.Stats().Truncated
					if resumes := nodes[0].Metric("ollamamax_resumes_total"); resumes != 1 || cut > 0 {
						t.Errorf("%v resumes, and the engines have truncated %d prompts", resumes, cut)
					}
				})
			})
		}
	}
}

// Ollama loads a second model only into four fifths of the free VRAM, so models that fit in one order do not fit in another.
func TestAPinnedModelOutlastsTheReturnOfOneThatAWindowHasEvicted(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		a := c.Start(1, onGPU(20), func(s *clustertest.Setup) {
			s.Engine.Models = []enginetest.Model{
				{Name: "m", Size: 600 << 20, PerToken: 128 << 10},
				{Name: "large", Size: 14_700 << 20, PerToken: 1 << 10},
				{Name: "kept", Size: 2 << 30, PerToken: 1 << 10},
			}
		})[0]
		askDirectly(t, a, "/api/generate", `{"model":"large","keep_alive":"1h"}`)
		askDirectly(t, a, "/api/generate", `{"model":"kept","keep_alive":-1}`)
		expectReadWhole(t, a, 100)
		time.Sleep(2 * time.Minute)
		expectResidence(t, a, "large", residence{window: 4096})
		expectReadWhole(t, a, 25_000)
		expectResidence(t, a, "large", residence{})

		for range 2 {
			expect(t, 200, a.Generate("large", "a"))
			time.Sleep(20 * time.Second)
			expectResidence(t, a, "large", residence{window: 4096})
			expectResidence(t, a, "kept", residence{window: 4096, pinned: true})
		}
	})
}
