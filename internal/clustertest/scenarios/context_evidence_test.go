package scenarios

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/clustertest"
	"github.com/ollamamax/ollamamax/internal/engine/enginetest"
)

func TestAClientThatEchoesTheAdvertisedLengthEndsUpOnTheGPU(t *testing.T) {
	machines := map[string]clustertest.Option{
		"a good estimate":  func(*clustertest.Setup) {},
		"a large KV cache": func(s *clustertest.Setup) { s.Engine.Models[0].PerToken = 192 << 10 },
		"unknown VRAM":     unknownVRAM,
	}
	for name, machine := range machines {
		for _, pause := range []time.Duration{10 * time.Minute, 70 * time.Minute} {
			t.Run(fmt.Sprint(name, " and pauses of ", pause), func(t *testing.T) {
				simulate(t, func(t *testing.T, c *clustertest.Cluster) {
					a := c.Start(1, onGPU(8), machine)[0]
					for start := 1; start <= 4; start++ {
						options := fmt.Sprintf(`"stream":false,"options":{"num_ctx":%d},`, advertisedBy(a))
						expect(t, 200, a.Ask("POST", "/api/chat", longChat(200, options)))
						got := residenceOf(t, a, "m")
						if start >= 3 && (got.spilled || got.window <= 4096) {
							t.Errorf("start %d: m is loaded as %+v, want more than the default on the GPU; loads: %v", start, got, windowsOf(a))
						}
						time.Sleep(pause)
					}
				})
			})
		}
	}
}

func TestTheAdvertisedLengthOfAUsedModelStaysSettledAfterARestart(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		a := c.Start(1, onGPU(8))[0]
		expect(t, 200, a.Ask("POST", "/api/chat", longChat(200, `"stream":false,"options":{"num_ctx":8192},`)))
		time.Sleep(10 * time.Minute)
		a.Restart()
		time.Sleep(time.Minute)
		if got := advertisedBy(a); got < 8192 || got > 18432 {
			t.Errorf("%d tokens are advertised, want 8192 to the 18432 that fit", got)
		}
	})
}

func TestAWindowThatHasWorkedBesideAModelIsGrantedAgain(t *testing.T) {
	for name, tc := range map[string]struct {
		pause      time.Duration
		keepAlive  string
		shortFirst bool
	}{
		"after both have expired":         {pause: 10 * time.Minute, keepAlive: "300"},
		"after two hours":                 {pause: 2 * time.Hour, keepAlive: "300"},
		"after a prompt in the default":   {pause: 10 * time.Minute, keepAlive: "300", shortFirst: true},
		"after the other model is pinned": {pause: 10 * time.Minute, keepAlive: "-1"},
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T, c *clustertest.Cluster) {
				a := c.Start(1, onGPU(8), func(s *clustertest.Setup) {
					s.Engine.Models[1] = enginetest.Model{Name: "other", Size: 600 << 20, PerToken: 1 << 10}
				})[0]
				question := func(keepAlive string, tokens int) {
					expect(t, 200, a.Ask("POST", "/api/generate", `{"model":"other","prompt":"a","keep_alive":`+keepAlive+`}`))
					expectReadWhole(t, a, tokens)
				}
				question("300", 7500)
				question("300", 7500)
				expectResidence(t, a, "other", residence{window: 4096})

				for range 2 {
					time.Sleep(tc.pause)
					if tc.shortFirst {
						question(tc.keepAlive, 100)
					}
					question(tc.keepAlive, 7500)
					question(tc.keepAlive, 7500)
					expectResidence(t, a, "other", residence{window: 4096, pinned: tc.keepAlive == "-1"})
				}
			})
		})
	}
}

func TestAPromptThatIsTruncatedAtTheClientsNumCtxIsAFault(t *testing.T) {
	for choice, want := range map[string][]string{
		`"options":{"num_ctx":8192},`:                 {"num_ctx to 8192", "Raise num_ctx"},
		`"options":{"num_ctx":8192},"truncate":true,`: nil,
		`"options":{"num_ctx":16384},`:                nil,
	} {
		t.Run(choice, func(t *testing.T) {
			simulate(t, func(t *testing.T, c *clustertest.Cluster) {
				nodes := c.Start(2, onGPU(12), clustertest.Only("b", clustertest.Models("other")))
				prompt := strings.Repeat(" the", 10_000)
				expect(t, 200, nodes[1].Ask("POST", "/api/generate", `{"model":"m",`+choice+`"prompt":"`+prompt+`"}`))
				time.Sleep(time.Minute)

				faults := expect(t, 200, nodes[0].Ask("GET", "/api/v1/faults", "")).Body
				got := gjson.Get(faults, `faults.#(class=="prompt_cut").[cause,person]`).Raw
				if want == nil && got != "" {
					t.Errorf("got %s, want no fault", got)
				}
				for _, text := range want {
					if !strings.Contains(got, text) {
						t.Errorf("got %q, want a fault with %q", got, text)
					}
				}
			})
		})
	}
}

func TestATruncatedPromptNamesItsLimitOnAnyNodeAndSoonNeedsNoAttention(t *testing.T) {
	for want, limit := range map[string]clustertest.Option{
		"The Modelfile of m": func(s *clustertest.Setup) { s.Engine.Models[0].NumCtx = 8192 },
		"m was trained":      func(s *clustertest.Setup) { s.Engine.Models[0].ContextLength = 8192 },
	} {
		t.Run(want, func(t *testing.T) {
			simulate(t, func(t *testing.T, c *clustertest.Cluster) {
				entry := c.Start(2, onGPU(12), clustertest.Only("a", limit), clustertest.Only("b", clustertest.Models("other")))[1]
				expect(t, 200, entry.Ask("POST", "/api/generate", `{"model":"m","prompt":"`+strings.Repeat(" the", 10_000)+`"}`))

				time.Sleep(time.Minute)
				faults := expect(t, 200, entry.Ask("GET", "/api/v1/faults", "")).Body
				if got := gjson.Get(faults, `faults.#(class=="prompt_cut").cause`).Str; !strings.Contains(got, want) {
					t.Errorf("got the cause %q, want %q", got, want)
				}
				if got := entry.Status().Problems; got != 1 {
					t.Errorf("after a minute, got %d faults that need attention, want 1", got)
				}

				time.Sleep(5 * time.Minute)
				if got := entry.Status().Problems; got != 0 {
					t.Errorf("after six minutes, got %d faults that need attention, want none", got)
				}
			})
		})
	}
}
