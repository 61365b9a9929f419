package scenarios

import (
	"fmt"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/clustertest"
)

func tailOf(r clustertest.Response) string { return r.Body[max(len(r.Body)-400, 0):] }

func TestASmallerWindowResumesAChatOnlyIfItHoldsWhatTheFirstOneHasRead(t *testing.T) {
	for name, tc := range map[string]struct {
		route, body string
		isCold      bool // the successor has not loaded the model, and its last window was small
		viaThird    bool // a node without the model is the entry node
		resumes     bool
	}{
		"it fits":               {route: "/api/chat", body: longChat(12_000, ""), resumes: true},
		"it fits on /v1":        {route: "/v1/chat/completions", body: longChat(12_000, `"stream":true,`), resumes: true},
		"an agent fits":         {route: "/v1/messages", body: longChat(12_000, `"stream":true,"max_tokens":40,`), resumes: true},
		"it fits a new load":    {route: "/api/chat", body: longChat(12_000, ""), isCold: true, resumes: true},
		"a new load on /v1":     {route: "/v1/chat/completions", body: longChat(12_000, `"stream":true,`), isCold: true, resumes: true},
		"it is too long":        {route: "/api/chat", body: longChat(25_000, "")},
		"a third node asks":     {route: "/api/chat", body: longChat(25_000, ""), viaThird: true},
		"a third node on /v1":   {route: "/v1/chat/completions", body: longChat(25_000, `"stream":true,`), viaThird: true},
		"it is too long on /v1": {route: "/v1/chat/completions", body: longChat(25_000, `"stream":true,`)},
		"too long for a load":   {route: "/api/chat", body: longChat(25_000, ""), isCold: true},
		"one byte a token":      {route: "/api/chat", body: strings.ReplaceAll(longChat(22_000, ""), " the", " ")},
		"truncated on either":   {route: "/api/chat", body: longChat(60_000, ""), resumes: true},
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T, c *clustertest.Cluster) {
				long := func(s *clustertest.Setup) { s.Engine.Length = 40 }
				nodes := c.Start(2, desktop(12), clustertest.Only("b", desktop(8)), tokenGap(time.Second), long)
				a, b := nodes[0], nodes[1]
				entry := a
				if tc.viaThird {
					entry = c.Add(clustertest.Models("other"))
				}

				// Only b is there for the first prompt, and only a for the second.
				a.StopEngine()
				if tc.isCold {
					b.Engine.TakeVRAM(2 << 30)
				}
				servedBy(t, "b", b.Generate("m", "a"))
				b.Engine.TakeVRAM(0)
				if tc.isCold {
					time.Sleep(10 * time.Minute)
				}
				a.StartEngine()
				b.StopEngine()
				time.Sleep(time.Minute)

				response := send(t, entry, "long", tc.route, tc.body)
				time.Sleep(10 * time.Second)
				b.StartEngine()
				time.Sleep(20 * time.Second)
				a.StopEngine()

				got := response.wait()
				if resumed := !strings.Contains(got.Body, `"error"`); resumed != tc.resumes {
					t.Errorf("the response ends in %s, want it resumed: %t", tailOf(got), tc.resumes)
				}
			})
		})
	}
}

func TestATruncatedConversationIsResumedOnAnotherNode(t *testing.T) {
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
					if resumes := nodes[0].Metric("ollamamax_resumes_total"); resumes != 1 {
						t.Errorf("got %v resumes, want 1", resumes)
					}
				})
			})
		}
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
				resumes, got.Header, tailOf(got))
		}
	})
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
			t.Errorf("got the truncation %q, want 4096; the response ends in %s", truncationOf(got), tailOf(got))
		}
	})
}
