package scenarios

import (
	"strings"
	"testing"
	"time"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/clustertest"
)

// expectSpillAdvice checks what a node's doctor says about the model that runs partly on the CPU.
func expectSpillAdvice(t *testing.T, n *clustertest.Node, want ...string) {
	t.Helper()
	time.Sleep(30 * time.Second)
	got := gjson.Get(n.Ask("GET", "/api/v1/doctor", "").Body, `findings.#(topic=="offload")`).Raw
	for _, text := range want {
		if !strings.Contains(got, text) {
			t.Errorf("%s: got the finding %s, want %q in it", n.Name, got, text)
		}
	}
}

func TestEveryNodeSaysThatAGrownWindowHasMovedAModelToTheCPU(t *testing.T) {
	simulate(t, func(t *testing.T, c *clustertest.Cluster) {
		nodes := c.Start(2, onGPU(8), clustertest.Only("b", clustertest.Models()))
		a, b := nodes[0], nodes[1]
		want := []string{"OllamaMax raised its context window", "`ollamamax config set context.max 18432`"}

		expectReadWhole(t, a, 25_000)
		expectSpillAdvice(t, a, want...)
		expectSpillAdvice(t, b, want...)

		a.Restart()
		expectSpillAdvice(t, b, want[0])
	})
}

func TestTheAdviceForASpillFollowsItsCause(t *testing.T) {
	const usual = "choose a smaller model"
	for name, tc := range map[string]struct {
		vram, game int64 // GiB
		gameEnds   bool
		ownMax     map[string]int
		fields     string
		want       string
	}{
		"the client's window":        {vram: 8, fields: `"options":{"num_ctx":32768},`, want: usual},
		"the default spills too":     {vram: 4, want: usual},
		"a game leaves no room":      {vram: 12, game: 8, want: usual},
		"a game has ended":           {vram: 12, game: 5, gameEnds: true, want: usual},
		"the model has a max itself": {vram: 8, ownMax: map[string]int{"m": 65536}, want: "its entry in context.models"},
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T, c *clustertest.Cluster) {
				a := c.Start(1, onGPU(tc.vram), func(s *clustertest.Setup) { s.Config.Context.Models = tc.ownMax })[0]
				expectReadWhole(t, a, 100)
				a.Engine.TakeVRAM(tc.game << 30)
				time.Sleep(time.Minute)

				expect(t, 200, a.Ask("POST", "/api/chat", longChat(25_000, tc.fields)))
				if tc.gameEnds {
					a.Engine.TakeVRAM(0)
				}
				expectSpillAdvice(t, a, tc.want)
			})
		})
	}
}
