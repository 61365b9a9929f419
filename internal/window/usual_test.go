package window

import (
	"math/rand/v2"
	"testing"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

func TestTheUsualWindowOnlyJoinsALoadThatHappensAnyway(t *testing.T) {
	t.Parallel()
	taken := 0
	for seed := range uint64(20_000) {
		r := rand.New(rand.NewPCG(seed, 0))
		f := factsWith(vram(6+r.Int64N(18)), loaded(4096<<r.IntN(3), Result(r.IntN(2))))
		f.Setting = 8192 << r.IntN(4)
		f.Memory.Others = r.Int64N(3) * 2 * gib
		if r.IntN(2) == 0 {
			f.Loaded, f.Default, f.Samples = 0, 0, nil // as on the next morning
		}
		need := []Need{prompt(r.IntN(3000)), prompt(r.IntN(40_000)), numCtx(2048 << r.IntN(4)), {Freedom: Fixed}}[r.IntN(4)]

		without := Decide(f, need, now)
		f.Usual = 8192 << r.IntN(4)
		with := Decide(f, need, now)

		if keepsLoaded := f.Loaded > 0 && without.Tokens == f.Loaded; keepsLoaded && with.Tokens != f.Loaded {
			t.Fatalf("seed %d: got %+v, which reloads the window %d", seed, with, f.Loaded)
		}
		if need.Freedom != MayGrow && with != without {
			t.Fatalf("seed %d: got %+v for a request that chooses its window, want %+v", seed, with, without)
		}
		if with.Why != AsUsual {
			continue
		}

		taken++
		others := float64(f.Memory.Others)
		if defaultEvicts := f.Loaded == 0 && dense.bytesFor(4096) > 0.8*(float64(f.Memory.VRAM)-others); defaultEvicts {
			others = 0
		}
		fits := dense.bytesFor(with.Tokens)+others <= float64(f.Memory.VRAM-oneReserve)
		isProven := f.Has(with.Tokens, Fitted)
		if with.Tokens > min(f.Usual, f.Setting) || (!fits && !isProven) || cluster.Outgrows(need.Prompt, 0, with.Tokens) || !with.Load {
			t.Fatalf("seed %d: got %+v for %+v with %+v", seed, with, need, f)
		}
	}
	if taken < 1000 {
		t.Errorf("only %d requests took the usual window", taken)
	}
}

func TestAPromptThatOutgrowsTheUsualWindowAndMayNotGrowGetsARaisedDefault(t *testing.T) {
	t.Parallel()
	for _, loadedTokens := range []int{0, 8192} {
		f := factsWith(vram(24))
		f.Usual, f.Loaded, f.Default, f.LastDefault = 8192, loadedTokens, 0, 4096

		if p := Decide(f, Need{Prompt: 8000, Freedom: MayShare}, now); p.NumCtx != 0 {
			t.Errorf("with %d tokens loaded, got %+v, want Ollama's default", loadedTokens, p)
		}
	}
}

func TestAUsualWindowThatCannotGrowIsNotReloadedToSeeTheDefault(t *testing.T) {
	t.Parallel()
	f := factsWith(vram(24), loaded(11264, Fitted))
	f.Usual, f.Setting, f.Default, f.LastDefault = 11264, 11264, 0, 4096

	if p := Decide(f, prompt(9000), now); p.Tokens != f.Loaded || p.Load {
		t.Errorf("got %+v, want the loaded window", p)
	}
}

func TestAUsualWindowGivesWayOnlyIfThatHelps(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		vram, others  int64
		longest, want int
	}{
		"short chats beside a small model": {12, 1, 100, 20480},
		"a prompt has needed the window":   {12, 1, 30_000, 0},
		"the default leaves no room":       {12, 6, 100, 0},
		"both fit":                         {16, 1, 100, 0},
		"unknown VRAM":                     {0, 1, 100, 4096},
		"a long chat in unknown VRAM":      {0, 1, 9000, 0},
	} {
		f := factsWith(vram(tc.vram))
		if got := f.GivesWay(46080, tc.longest, tc.others*gib); got != tc.want {
			t.Errorf("%s: got a window of %d, want %d", name, got, tc.want)
		}
	}
}
