package window

import (
	"cmp"
	"math/rand/v2"
	"testing"
)

func TestGrowthNeverGivesLessThanTheDefaultWindow(t *testing.T) {
	for others := int64(8 * gib); others < 16*gib; others += gib / 8 {
		f := factsWith(dedicated, unloaded, func(f *Facts) {
			f.Default, f.LastDefault, f.Samples = 32768, 32768, nil
			f.Cost = Cost{Fixed: 3 * gib, PerToken: 128 << 10}
			f.Memory.Others = others
		})
		if p := Decide(f, Need{Freedom: MayGrow, Prompt: 29_000}, now); p.Tokens < f.Default {
			t.Errorf("got %d tokens beside %d MiB, want at least Ollama's %d", p.Tokens, others>>20, f.Default)
		}
	}
}

func TestTheChosenWindowStaysOnTheGPUIfTheNeededOneDoes(t *testing.T) {
	for seed := range uint64(5000) {
		random := rand.New(rand.NewPCG(seed, 2))
		f := factsWith(dedicated, noMax, restarted, vram(8+random.Int64N(40)))
		truth := Cost{Fixed: dense.Fixed, PerToken: dense.PerToken * (1 + 7*random.Float64()*random.Float64())}
		need := Need{Freedom: MayGrow, Prompt: random.IntN(100_000), Counted: true, HasTools: seed%2 == 0}
		onGPU := truth.tokensIn(float64(f.Memory.usableVRAM()))
		if max(need.smallest(), f.LastDefault) > onGPU {
			continue
		}

		var loads []int
		p := Decide(f, need, now)
		for ; p.Load && len(loads) < 10; p = Decide(f, need, now) {
			if p.Tokens == 0 {
				f.Default, p.Tokens = f.LastDefault, f.LastDefault
			}
			s := Sample{Tokens: p.Tokens, Size: int64(truth.bytesFor(p.Tokens)), At: now, Available: f.Memory.VRAM}
			s.VRAM = min(s.Size, f.Memory.usableVRAM())
			if s.VRAM < s.Size {
				s.Result = Spilled
				need.Misses++
			}
			f.Loaded, f.Samples, need.HasGrown = p.Tokens, Record(f.Samples, s), p.NumCtx > 0
			loads = append(loads, p.Tokens)
		}

		if got := cmp.Or(p.Tokens, f.LastDefault); got > onGPU || got <= need.Prompt || len(loads) > 3 {
			t.Fatalf("seed %d: got a window of %d after loading %v, want one for %+v within %d", seed, got, loads, need, onGPU)
		}
	}
}
