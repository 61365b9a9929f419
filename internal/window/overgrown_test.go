package window

import (
	"testing"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

func TestGrowthIsTheCauseOfASpillOnlyIfTheAskedWindowFits(t *testing.T) {
	fitted := []Sample{{Tokens: 4096, Size: 4608 << 20, VRAM: 4608 << 20}}
	spilled := []Sample{{Tokens: 4096, Result: Spilled}}
	for name, tc := range map[string]struct {
		facts       Facts
		onGPU       int64 // MiB
		asked, want int
	}{
		"the default fits":             {onGPU: 6144, want: 16384},
		"the default barely fits":      {facts: Facts{Runner: Runner{Samples: fitted}}, onGPU: 4500, want: 4096},
		"the VRAM allows less":         {facts: Facts{Memory: Memory{VRAM: 7 << 30, Reserve: oneReserve}}, onGPU: 6144, want: 14336},
		"it fitted before a game":      {facts: Facts{Runner: Runner{Samples: fitted}}, onGPU: 3000},
		"the default has spilled":      {facts: Facts{Runner: Runner{Samples: spilled}}, onGPU: 6144},
		"a Modelfile's window spills":  {facts: Facts{Default: 20480}, onGPU: 6144},
		"a client's window spills":     {onGPU: 6144, asked: 20480},
		"num_gpu leaves the VRAM free": {facts: Facts{Memory: Memory{VRAM: 24 << 30, Reserve: oneReserve}}, onGPU: 6144},
	} {
		tc.facts.Cost = Cost{Fixed: 4 << 30, PerToken: 128 << 10}
		loaded := cluster.Loaded{ContextLength: 32768, Size: 8 << 30, VRAM: tc.onGPU << 20}
		if got := tc.facts.FitsInstead(loaded, tc.asked); got != tc.want {
			t.Errorf("%s: got %d tokens, want %d", name, got, tc.want)
		}
	}
}
