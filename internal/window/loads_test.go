package window

import "testing"

// loadsFor plays one prompt, which comes back if it is refused. Windows above onGPU spill, and those above inRAM fail to load.
func loadsFor(f *Facts, need Need, onGPU, inRAM int) (loads []int) {
	for len(loads) < 100 {
		p := Decide(*f, need, now)
		switch {
		case p.Refuse:
			need = prompt(need.Prompt)
		case p.Load:
			result := Fitted
			if p.Tokens > inRAM {
				result = Failed
			} else if p.Tokens > onGPU {
				result = Spilled
			}
			if result == Failed || result == Spilled && p.Why != Promised && !f.Has(p.Tokens, Spilled) {
				need.Misses++
			}
			loaded(p.Tokens, result)(f)
			loads = append(loads, p.Tokens)
		case !need.Counted && need.Prompt >= p.Tokens:
			need.Counted = true
		default:
			return loads
		}
	}
	return loads
}

func TestARefusedPromptGetsNoNewTriesWhenItComesBack(t *testing.T) {
	var worst []int
	for _, advertised := range []int{0, 65536} {
		for onGPU := 4096; onGPU < 65536; onGPU += 3 * step {
			for _, spill := range []int{0, 2048, 8192, unbounded} {
				for tokens := 5000; tokens < 80000; tokens += 1501 {
					f := factsWith()
					f.Promised = advertised
					need := Need{Freedom: MayGrow, Prompt: tokens, Counted: tokens%2 == 0, MayRefuse: true}
					if loads := loadsFor(&f, need, onGPU, onGPU+spill); len(loads) > len(worst) {
						worst = loads
					}
				}
			}
		}
	}
	if len(worst) > maxMisses+1 {
		t.Errorf("one prompt has loaded the windows %v, want at most %d misses and one that works", worst, maxMisses)
	}
}

func TestAPromptDoesNotTryEveryWindowThatFittedBeforeAGame(t *testing.T) {
	for _, tokens := range []int{9000, 20000, 70000} {
		for _, inRAM := range []int{4096, 12288, unbounded} {
			f := factsWith()
			for fitted := 6144; fitted <= 32768; fitted += 2048 {
				loaded(fitted, Fitted)(&f)
			}
			unloaded(&f)

			need := Need{Freedom: MayGrow, Prompt: tokens, MayRefuse: true}
			if loads := loadsFor(&f, need, 4096, inRAM); len(loads) > maxMisses+2 {
				t.Errorf("%d tokens have loaded %v, want at most %d misses, a proven window and the default", tokens, loads, maxMisses)
			}
		}
	}
}
