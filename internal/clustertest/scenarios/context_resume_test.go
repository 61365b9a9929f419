package scenarios

import (
	"cmp"
	"strings"
	"testing"
	"time"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/clustertest"
)

func TestAWholePromptIsNotResumedInAWindowThatTruncatesIt(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		failsToLoad := clustertest.Only("b", func(s *clustertest.Setup) { s.Engine.MaxLoadableContext = 16384 })
		nodes := c.Start(2, onGPU(12), tokenGap(tokenTime), failsToLoad, func(s *clustertest.Setup) { s.Engine.Length = 40 })
		a, body := nodes[0], longChat(25_000, "")
		askDirectly(t, a, "/api/generate", `{"model":"m","options":{"num_ctx":32768}}`)
		time.Sleep(news)
		servedBy(t, "a", a.Ask("POST", "/api/chat", body))
		c.Load("m", nodes[1])
		time.AfterFunc(20*tokenTime, a.StopEngine)
		got := a.Ask("POST", "/api/chat", body)
		if !strings.Contains(got.Body, `"error"`) || len(windowsOf(nodes[1])) < 2 {
			t.Errorf("b has loaded %v, and the response ends in %s", windowsOf(nodes[1]), got.Body[max(len(got.Body)-400, 0):])
		}
	})
}

// truncationOf returns what a header or trailer says about a truncated prompt.
func truncationOf(r clustertest.Response) string {
	return cmp.Or(r.Trailer.Get("X-Ollamamax-Cut"), r.Header.Get("X-Ollamamax-Cut"))
}

func TestASmallerWindowResumesAChatOnlyIfItsNodeConfirmsTheWholePrompt(t *testing.T) {
	grows := func(s *clustertest.Setup) { s.Engine.Context = 16384 }
	cannotConfirm := func(s *clustertest.Setup) {
		s.Engine.Context = 16384
	}
	for name, tc := range map[string]struct {
		route, body string
		successor   clustertest.Option
		resumes     bool
	}{
		"it fits":             {"/api/chat", longChat(12_000, ""), grows, true},
		"it fits on /v1":      {"/v1/chat/completions", longChat(12_000, `"stream":true,`), grows, true},
		"it is too long":      {"/api/chat", longChat(20_000, ""), grows, false},
		"one byte a token":    {"/api/chat", strings.ReplaceAll(longChat(17_000, ""), " the", " "), grows, false},
		"nobody can confirm":  {"/api/chat", longChat(12_000, ""), cannotConfirm, false},
		"truncated on either": {"/api/chat", longChat(40_000, ""), grows, true},
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T, c *clustertest.Cluster) {
				a := c.Start(1, onGPU(12), tokenGap(time.Second), func(s *clustertest.Setup) {
					s.Engine.Length = 40
					s.Engine.Context = 32768
					s.Engine.Context = 32768
				})[0]

				// The successor joins when the response has begun.
				response := make(chan clustertest.Response, 1)
				go func() { response <- a.Ask("POST", tc.route, tc.body) }()
				time.Sleep(5 * time.Second)
				b := c.New(onGPU(12), tc.successor, func(s *clustertest.Setup) { s.Engine.Length = 40 })
				b.Start()
				c.Load("m", b)
				time.Sleep(10 * time.Second)
				a.StopEngine()

				got := <-response
				if resumed := !strings.Contains(got.Body, `"error"`); resumed != tc.resumes || a.Metric("ollamamax_resumes_total") != 1 {
					t.Errorf("the response ends in %s, want it resumed: %t", got.Body[max(len(got.Body)-400, 0):], tc.resumes)
				}
			})
		})
	}
}

func TestATruncatedChatSurvivesTwoFailures(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		small := func(s *clustertest.Setup) {
			s.Engine.Length = 100
			s.Engine.Context = map[string]int{"a": 16384, "b": 12288, "c": 8192}[s.Config.Node.Name]
		}
		nodes := c.Start(3, onGPU(12), tokenGap(time.Second), small)
		c.Load("m", nodes...)
		time.AfterFunc(30*time.Second, nodes[0].StopEngine)
		time.AfterFunc(70*time.Second, nodes[1].StopEngine)

		got := nodes[0].Ask("POST", "/api/chat", longChat(20_000, ""), "X-Request-Id", "job")
		if told, listed := truncationOf(got), finishedJob(t, nodes[0]).Truncated; told != "8192" || listed != 8192 {
			t.Errorf("X-Ollamamax-Cut is %q and the history has %d, want the last window of 8192", told, listed)
		}
		resumes := nodes[0].Metric("ollamamax_resumes_total")
		if strings.Contains(got.Body, `"error"`) || resumes != 2 || truncationOf(got) == "" {
			t.Errorf("got %v resumes, %v and the end %s; want two, X-Ollamamax-Cut and no error",
				resumes, got.Header, got.Body[max(len(got.Body)-400, 0):])
		}
	})
}

func TestASuccessorLeavesRoomForTheResponseAfterAnUnderestimatedPrompt(t *testing.T) {
	for name, tc := range map[string]struct {
		vram   int64
		loaded string
	}{
		"the count needs a slow load":     {8, "4096"},
		"the loaded window just holds it": {12, "25600"},
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T, c *clustertest.Cluster) {
				a := c.Start(1, onGPU(12), tokenGap(time.Second), func(s *clustertest.Setup) {
					s.Engine.Length = 100
					s.Engine.Context = 32768
				})[0]
				body := strings.Replace(longChat(24_800, ""), " the", " a", 6000)
				response := make(chan clustertest.Response, 1)
				go func() { response <- a.Ask("POST", "/api/chat", body) }()
				time.Sleep(5 * time.Second)

				b := c.New(onGPU(tc.vram), func(s *clustertest.Setup) {
					s.Config.Node.Labels = map[string]string{"role": "spare"}
					s.Engine.Context = 28672
					s.Engine.Length = 100
					s.Engine.LoadTime = 3 * time.Second
					s.Engine.GPU.RAM = 28 << 30
				})
				b.Start()
				for _, options := range []string{`{}`, `{"num_ctx":` + tc.loaded + `}`} {
					short := `{"model":"m","prompt":"hi","options":` + options + `}`
					expect(t, 200, b.Ask("POST", "/api/generate", short, "X-Require-Label", "role=spare"))
					time.Sleep(news)
				}
				time.Sleep(10 * time.Second)
				a.StopEngine()

				got := <-response
				read := int(gjson.Get(got.Body, "..#(done==true).prompt_eval_count").Int())
				windows := windowsOf(b)
				if read < 24_800 || windows[len(windows)-1] < read+1024 {
					t.Errorf("%d tokens were read after the loads %v, want all, and room for 1,024 more", read, windows)
				}
			})
		})
	}
}

func TestASuccessorThatTruncatesAtTheClientsNumCtxIsReported(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		a := c.Start(2, onGPU(12), tokenGap(tokenTime), func(s *clustertest.Setup) { s.Engine.Length = 40 })[0]
		body := longChat(6000, `"options":{"num_ctx":4096},`)
		askDirectly(t, a, "/api/generate", `{"model":"m","options":{"num_ctx":16384}}`)
		time.Sleep(news)
		first := a.Ask("POST", "/api/chat", body)
		if truncationOf(first) != "4096" {
			t.Fatalf("got the truncation %q beside a larger window, want 4096", truncationOf(first))
		}

		time.AfterFunc(20*tokenTime, a.StopEngine)
		got := a.Ask("POST", "/api/chat", body)
		if truncationOf(got) != "4096" {
			t.Errorf("got the truncation %q, want 4096; the response ends in %s", truncationOf(got), got.Body[max(len(got.Body)-300, 0):])
		}
	})
}
