package window

import "testing"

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
