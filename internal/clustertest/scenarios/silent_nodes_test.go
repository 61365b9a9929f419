package scenarios

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/clustertest"
)

// The laptop has the model only on its disk, so it is the last choice until all others are known to be gone.
func TestALaptopThatLeavesTheNetworkWaitsOnlyOnce(t *testing.T) {
	t.Parallel()
	for _, leavesAfter := range []time.Duration{0, time.Second} {
		for phase := range 3 {
			t.Run(fmt.Sprintf("%v into the request, phase %d", leavesAfter, phase), func(t *testing.T) {
				simulate(t, func(t *testing.T, c *clustertest.Cluster) {
					nodes := c.Start(4, tokenGap(20*time.Millisecond), weighted(map[string]float64{"a": 1e-9}))
					laptop := nodes[0]
					c.Load("m", nodes[1:]...)
					time.Sleep(time.Duration(phase) * 330 * time.Millisecond)

					if leavesAfter == 0 {
						laptop.Isolate()
					}
					response := order(t, laptop, "prompt", 100)
					time.Sleep(leavesAfter)
					laptop.Isolate()

					const generating, oneSilence = 2 * time.Second, 6 * time.Second
					r := response.wait()
					expect(t, 200, r)
					if r.Took > generating+oneSilence {
						t.Errorf("the response took %v, want at most %v", r.Took, generating+oneSilence)
					}
					t.Log(r.Took)
				})
			})
		}
	}
}

func TestTheHistoryGivesEachNodeItsOwnWorkAndNobodyTheWait(t *testing.T) {
	t.Parallel()
	for path, body := range map[string]string{
		"/api/generate":   `{"model":"m","prompt":"x","options":{"num_predict":100}}`,
		"/v1/messages":    `{"model":"m","messages":[{"role":"user","content":"x"}],"max_tokens":100,"stream":true}`,
		"/v1/completions": `{"model":"m","prompt":"x","max_tokens":100,"stream":true}`,
	} {
		t.Run(path, func(t *testing.T) {
			simulate(t, func(t *testing.T, c *clustertest.Cluster) {
				entry, silent := startWithAFavourite(c)
				time.AfterFunc(1500*time.Millisecond, silent.PowerOff)
				expect(t, 200, entry.Ask("POST", path, body))

				h := getAsOwner[api.History](t, entry, "/api/v1/history?node=b&by=node&limit=1")
				if e := h.Entries[0]; !slices.Equal(e.Nodes(), []string{"b", "a"}) || e.GenerateMS < 1900 || e.GenerateMS > 2100 {
					t.Errorf("got %+v, want the nodes b and a, which generate for 2 s in all", e)
				}
				if first := h.Entries[0].FirstTokenMS; first > 500 {
					t.Errorf("got the first token after %d ms, want the time of the first node's", first)
				}
				var tokens int64
				for _, p := range h.Points {
					tokens += p.OutputTokens
					if speed := 1000 * p.TimedTokens / max(p.GenerateMS, 1); speed < 47 || speed > 53 {
						t.Errorf("%s is charted at %d tokens/s, want 50: %+v", p.Group, speed, h.Entries[0].Work)
					}
				}
				if len(h.Points) != 2 || tokens != 100 {
					t.Errorf("got %+v, want 100 tokens on two nodes", h.Points)
				}
			})
		})
	}
}
